//! Prints the output of a driver's workers, and waits for the rest of it when the driver exits. The events of `tracing` in that output go
//! to the driver's subscriber.
//!
//! Results arrive over direct connections, and can overtake output, which the nodes forward. So before a driver exits, it asks all
//! nodes to forward the complete lines that its workers have written.
//!
//! A driver continues if its own outputs are closed or not read. If its nodes do not answer, it exits after a time limit.
//! Each loss of output is stated on the error output.

use std::{
    collections::VecDeque,
    io::Write as _,
    sync::{
        atomic::{AtomicBool, Ordering},
        Arc,
    },
    time::{Duration, Instant},
};

use actinic_actors_base::{
    panics,
    sorted::SortedSet,
    tracing_copies::{EventCopy, EVENT_MARK},
};
use actinic_actors_wire::protocol::{WorkerOutput, WorkerToNode};
use actinic_gcs::NodeId;
use parking_lot::{Condvar, Mutex, MutexGuard};

use super::node_link::NodeLink;

/// Limit of the unprinted text, in bytes. Lines beyond it are counted and dropped.
const WAITING_BYTES_MAX: usize = 64 << 20;

/// The output of a driver's workers.
#[derive(Default)]
pub(super) struct LogOutput {
    printer: LogPrinter,
    flush: LogFlush,
}

impl LogOutput {
    /// Sets whether output of workers is printed.
    pub(super) fn turn(&self, prints: bool) {
        self.printer.turn(prints);
    }

    /// Prints lines, each with the label of its worker.
    pub(super) fn print(&self, output: &WorkerOutput) {
        self.printer.print(output);
    }

    /// Prints a message for the user of the program.
    pub(super) fn say(&self, text: String) {
        self.printer.say(text);
    }

    /// Records that the node `by` has forwarded everything, or was lost. The driver's own node also names the `others` that will answer.
    pub(super) fn on_flushed(&self, by: NodeId, others: Option<Vec<NodeId>>) {
        self.flush.on_flushed(by, others);
    }

    /// This process's node has ended: no node can answer any more.
    pub(super) fn on_node_died(&self) {
        self.flush.on_node_died();
    }

    /// Waits until the output of all workers is printed. Does nothing the second time.
    pub(super) fn finish(&self, node: &NodeLink) {
        if !self.flush.begin() {
            return;
        }
        if !node.is_gone() {
            node.send(&WorkerToNode::FlushLogs);
            let is_complete = self.flush.wait();
            if !is_complete {
                self.printer.state_loss("the last output of workers may be missing: it did not arrive in time");
            }
        }
        self.printer.wait();
    }
}

/// Prints on a separate thread: a slow or blocked reader of this process's outputs must not delay messages from the node.
struct LogPrinter {
    muted: AtomicBool,
    queue: Arc<Queue>,
}

#[derive(Default)]
struct Queue {
    state: Mutex<Waiting>,
    changed: Condvar,
    /// The subscriber of the thread that has started the runtime.
    subscriber: tracing::Dispatch,
}

#[derive(Default)]
struct Waiting {
    texts: VecDeque<QueuedText>,
    /// The size of the texts that are not printed yet.
    bytes: usize,
    /// Lines that were dropped since the last printed text.
    left_out: usize,
    /// The number of printed texts.
    printed: u64,
    is_printing: bool,
    has_thread: bool,
}

struct QueuedText {
    to: Destination,
    text: String,
}

enum Destination {
    Stdout,
    Stderr,
    /// The text is the line of this event.
    Subscriber(Box<EventCopy>),
}

impl Default for LogPrinter {
    fn default() -> Self {
        Self { muted: AtomicBool::new(false), queue: Arc::default() }
    }
}

impl LogPrinter {
    /// Sets whether output of workers is printed.
    fn turn(&self, prints: bool) {
        self.muted.store(!prints, Ordering::Relaxed);
    }

    /// Prints lines, each with the label of its worker.
    fn print(&self, output: &WorkerOutput) {
        if output.worker.is_manager() {
            self.state_loss(&output.text);
            return;
        }
        if !output.stderr || !output.text.contains(EVENT_MARK) {
            self.print_text(output);
            return;
        }
        let WorkerOutput { worker, name, stderr, text } = output;
        let part =
            |text: &str| WorkerOutput { worker: *worker, name: name.clone(), stderr: *stderr, text: text.to_owned() };
        for line in text.split('\n') {
            let Some((before, event)) = EventCopy::in_line(line) else {
                self.print_text(&part(line));
                continue;
            };
            if !before.is_empty() {
                self.print_text(&part(before));
            }
            self.add(
                QueuedText { to: Destination::Subscriber(Box::new(event)), text: line.to_owned() },
                WAITING_BYTES_MAX,
            );
        }
    }

    fn print_text(&self, output: &WorkerOutput) {
        if !self.muted.load(Ordering::Relaxed) {
            let to = if output.stderr { Destination::Stderr } else { Destination::Stdout };
            self.add(QueuedText { to, text: output.printed() }, WAITING_BYTES_MAX);
        }
    }

    /// Prints a notice of lost output, even if the queue is full.
    fn state_loss(&self, notice: &str) {
        if !self.muted.load(Ordering::Relaxed) {
            self.add(QueuedText { to: Destination::Stderr, text: format!("(actinic) {notice}\n") }, usize::MAX);
        }
    }

    /// Prints a message for the user of the program.
    fn say(&self, text: String) {
        self.add(QueuedText { to: Destination::Stderr, text }, WAITING_BYTES_MAX);
    }

    fn add(&self, queued: QueuedText, bytes_max: usize) {
        let mut state = self.queue.state.lock();
        if state.bytes + queued.text.len() > bytes_max {
            state.left_out += queued.text.lines().count();
            return;
        }
        state.bytes += queued.text.len();
        state.texts.push_back(queued);
        if !state.has_thread {
            state.has_thread = true;
            let queue = self.queue.clone();
            let started = std::thread::Builder::new().name("actinic-print".to_owned()).spawn(move || queue.print_all());
            if let Err(error) = started {
                tracing::error!(%error, "cannot start the thread that prints the output of workers");
                state.has_thread = false;
            }
        }
        self.queue.changed.notify_all();
    }

    /// Waits until everything is printed, as long as the printer makes progress.
    fn wait(&self) {
        let mut state = self.queue.state.lock();
        let mut printed_before = state.printed;
        while state.has_thread && (state.is_printing || !state.texts.is_empty()) {
            let has_timed_out = self.queue.changed.wait_for(&mut state, PARTING_MAX).timed_out();
            if has_timed_out && state.printed == printed_before {
                return;
            }
            printed_before = state.printed;
        }
    }
}

impl Queue {
    /// Prints the queued texts. Returns when none has arrived for `PARTING_MAX`.
    fn print_all(&self) {
        let mut state = self.state.lock();
        loop {
            let Some(QueuedText { to, text }) = state.texts.pop_front() else {
                let has_timed_out = self.changed.wait_for(&mut state, PARTING_MAX).timed_out();
                if has_timed_out && state.texts.is_empty() {
                    state.has_thread = false;
                    return;
                }
                continue;
            };
            let left_out = std::mem::take(&mut state.left_out);
            state.is_printing = true;
            MutexGuard::unlocked(&mut state, || {
                match to {
                    Destination::Stdout => _ = std::io::stdout().write_all(text.as_bytes()),
                    Destination::Stderr => _ = std::io::stderr().write_all(text.as_bytes()),
                    Destination::Subscriber(event) => panics::contain("the subscriber of `tracing`", || {
                        tracing::dispatcher::with_default(&self.subscriber, || event.emit());
                    }),
                }
                if left_out > 0 {
                    let notice = "lines of worker output were dropped: this process's output is not read fast enough";
                    let _ = writeln!(std::io::stderr(), "(actinic) {left_out} {notice}");
                }
            });
            state.is_printing = false;
            state.bytes -= text.len();
            state.printed += 1;
            self.changed.notify_all();
        }
    }
}

/// How long an exiting driver waits for its nodes, and for progress of the printer. An idle printer's thread also ends after this time.
const PARTING_MAX: Duration = Duration::from_secs(1);

/// Waits until the nodes have forwarded the output of a driver's workers.
#[derive(Default)]
struct LogFlush {
    answers: Mutex<FlushReplies>,
    changed: Condvar,
}

#[derive(Default)]
struct FlushReplies {
    was_asked: bool,
    answered: SortedSet<NodeId>,
    /// The nodes that will answer. Unknown until the driver's own node has answered.
    expected: Option<Vec<NodeId>>,
    is_node_gone: bool,
}

impl FlushReplies {
    fn are_complete(&self) -> bool {
        if self.is_node_gone {
            return true;
        }
        let Some(expected) = &self.expected else { return false };
        expected.iter().all(|node| self.answered.contains(node))
    }
}

impl LogFlush {
    /// Starts the flush. Returns false if it was started before.
    fn begin(&self) -> bool {
        let was_asked = std::mem::replace(&mut self.answers.lock().was_asked, true);
        !was_asked
    }

    /// Records that the node `by` has forwarded everything, or was lost. The driver's own node also names the `others` that will answer.
    fn on_flushed(&self, by: NodeId, others: Option<Vec<NodeId>>) {
        let mut answers = self.answers.lock();
        if !answers.was_asked {
            return;
        }
        answers.answered.insert(by);
        if others.is_some() {
            answers.expected = others;
        }
        self.changed.notify_all();
    }

    /// Ends the wait, since no node can answer any more.
    fn on_node_died(&self) {
        self.answers.lock().is_node_gone = true;
        self.changed.notify_all();
    }

    /// Waits for all answers, up to the time limit. Returns whether they have arrived.
    fn wait(&self) -> bool {
        let until = Instant::now() + PARTING_MAX;
        let mut answers = self.answers.lock();
        while !answers.are_complete() {
            if self.changed.wait_until(&mut answers, until).timed_out() {
                return false;
            }
        }
        true
    }
}
