//! Writes the name of the current task or actor to the worker's [label page](actinic_actors_base::label_page).

use std::{
    fs::{self, OpenOptions},
    io,
    os::fd::AsFd,
    path::Path,
    sync::{
        atomic::{fence, AtomicBool, AtomicU64, Ordering},
        OnceLock,
    },
    time::{Duration, Instant},
};

use actinic_actors_base::{
    label_page::{path_of, LENGTH, NAME, NAME_BYTES_MAX, PRINTED, VERSION},
    sorted::SortedMap,
    store::page::Page,
};
use actinic_gcs::{ActorId, WorkerId};
use parking_lot::Mutex;

use crate::runtime::{context::Frame, task::TaskKind};

/// The maximum time that a worker waits until its node has read the output under the previous name.
const DRAIN_MAX: Duration = Duration::from_millis(200);
/// The interval between two checks for unread output.
const DRAIN_LOOK: Duration = Duration::from_micros(50);
/// The number of name changes after which a worker that has printed nothing stops checking its pipes.
const PIPE_CHECKS_MAX: u64 = 4_096;

/// The name without its module path.
fn short(name: &str) -> &str {
    name.rsplit_once("::").map_or(name, |(_, last)| last)
}

/// Whether this process has a page.
static HAS_PAGE: AtomicBool = AtomicBool::new(false);
static CURRENT_LABEL: OnceLock<Mutex<CurrentLabel>> = OnceLock::new();
static NEXT_THREAD: AtomicU64 = AtomicU64::new(0);

thread_local! {
    static THREAD: u64 = NEXT_THREAD.fetch_add(1, Ordering::Relaxed);
}

/// The source of a name.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LabelSource {
    Function(&'static str),
    /// The text is the name of the method, as in `Class.method`.
    Actor(ActorId, &'static str),
    /// An entity runs beside another task, so the writer of a line is unknown.
    Unknown,
}

impl LabelSource {
    fn is(self, other: Self) -> bool {
        match (self, other) {
            // Functions are compared by the address of their name.
            (Self::Function(own), Self::Function(other)) => std::ptr::eq(own, other),
            (Self::Actor(own, _), Self::Actor(other, _)) => own == other,
            (Self::Unknown, Self::Unknown) => true,
            _ => false,
        }
    }
}

/// What runs in this process.
struct CurrentLabel {
    page: Page,
    /// The running tasks with their threads, in the order of their start.
    running: Vec<(u64, LabelSource)>,
    shown: Option<LabelSource>,
    actors: SortedMap<ActorId, String>,
    pipe_checks: u64,
    process_name: String,
}

/// Maps the page that the node has created for this worker.
///
/// # Errors
/// If the page cannot be mapped. Log lines then have only the worker's name.
pub fn take_up(socket: &Path, worker: WorkerId) -> io::Result<()> {
    let file = OpenOptions::new().read(true).write(true).open(path_of(socket, worker))?;
    let page = Page::of(&file)?;
    let actors = SortedMap::new();
    let current_label =
        CurrentLabel { page, running: Vec::new(), shown: None, actors, pipe_checks: 0, process_name: String::new() };
    let is_first_page = CURRENT_LABEL.set(Mutex::new(current_label)).is_ok();
    HAS_PAGE.store(is_first_page, Ordering::Release);
    Ok(())
}

#[inline]
fn current_label() -> Option<&'static Mutex<CurrentLabel>> {
    if HAS_PAGE.load(Ordering::Relaxed) {
        CURRENT_LABEL.get()
    } else {
        None
    }
}

/// Shows the name of a task that starts or continues on this thread.
#[inline]
pub(crate) fn begins(frame: &Frame) {
    if let Some(label) = current_label() {
        push_label(label, frame);
    }
}

#[inline(never)] // Kept out of the hot path, since an embedded runtime has no label.
fn push_label(current_label: &Mutex<CurrentLabel>, frame: &Frame) {
    let kind = frame.task.as_ref().map(|task| task.head().kind());
    let source = match kind {
        Some(TaskKind::Method(actor) | TaskKind::Creation(actor)) => LabelSource::Actor(actor, frame.name),
        _ => LabelSource::Function(frame.name),
    };
    let mut current_label = current_label.lock();
    current_label.running.push((THREAD.with(|thread| *thread), source));
    current_label.show_running();
}

/// Records that the task that started last on this thread has ended or was suspended.
#[inline]
pub fn ends() {
    if let Some(label) = current_label() {
        pop_label(label);
    }
}

#[inline(never)]
fn pop_label(current_label: &Mutex<CurrentLabel>) {
    let this_thread = THREAD.with(|thread| *thread);
    let mut current_label = current_label.lock();
    if let Some(at) = current_label.running.iter().rposition(|(thread, _)| *thread == this_thread) {
        current_label.running.remove(at);
    }
    current_label.show_running();
}

/// Shows the current name in `ps` and `top`. The kernel keeps 15 bytes (proc(5), `/proc/PID/comm`).
pub(crate) fn name_process() {
    let Some(label) = current_label() else { return };
    let mut label = label.lock();
    let name = match label.running.last() {
        Some((_, source)) => label.name_of(*source),
        None => label.actors.values().next().map_or("idle", String::as_str),
    };
    let name = format!("ac:{name}");
    if label.process_name != name {
        let _ = fs::write("/proc/self/comm", &name);
        label.process_name = name;
    }
}

/// Records the name to show for an actor that this process hosts from now on.
pub fn hosts(actor: ActorId, class: &str, name: Option<&str>) {
    let Some(current_label) = current_label() else { return };
    let class = short(class);
    let shown = match name {
        Some(name) => format!("{class}:{name}"),
        None => class.to_owned(),
    };
    current_label.lock().actors.insert(actor, shown);
}

/// Forgets the name of an actor that this process no longer hosts.
pub fn hosts_no_more(actor: ActorId) {
    if let Some(current_label) = current_label() {
        current_label.lock().actors.remove(&actor);
    }
}

impl CurrentLabel {
    fn name_of(&self, source: LabelSource) -> &str {
        match source {
            LabelSource::Function(name) => short(name),
            LabelSource::Actor(actor, method) => match self.actors.get(&actor) {
                Some(name) => name,
                None => short(method.rsplit_once('.').map_or(method, |(class, _)| class)),
            },
            LabelSource::Unknown => "",
        }
    }

    fn show_running(&mut self) {
        // Threads that an ended task has started still write under its name, until another task starts.
        let Some(&(last_thread, last)) = self.running.last() else { return };
        let is_entity = |source| matches!(source, LabelSource::Actor(actor, _) if !self.actors.contains_key(&actor));
        let runs_beside_entity =
            self.running.iter().any(|&(thread, source)| thread != last_thread && !source.is(last) && is_entity(source));
        self.show(if runs_beside_entity { LabelSource::Unknown } else { last });
    }

    fn show(&mut self, source: LabelSource) {
        if self.shown.is_some_and(|shown| shown.is(source)) {
            return;
        }
        let words = self.page.words();
        let has_printed = words[PRINTED].load(Ordering::Relaxed) != 0;
        if has_printed || self.pipe_checks < PIPE_CHECKS_MAX {
            self.pipe_checks += 1;
            wait_until_all_is_read();
        }
        self.shown = Some(source);
        let name = self.name_of(source);
        let bytes = &name.as_bytes()[..name.len().min(NAME_BYTES_MAX)];
        let version = words[VERSION].load(Ordering::Relaxed);
        // The version is odd while the name is being written.
        words[VERSION].store(version + 1, Ordering::Relaxed);
        fence(Ordering::Release);
        words[LENGTH].store(bytes.len() as u64, Ordering::Relaxed);
        for (part, word) in bytes.chunks(8).zip(&words[NAME..]) {
            let mut padded = [0; 8];
            padded[..part.len()].copy_from_slice(part);
            word.store(u64::from_ne_bytes(padded), Ordering::Relaxed);
        }
        words[VERSION].store(version + 2, Ordering::Release);
    }
}

/// Waits until the node has read all output of this process, up to the maximum time.
fn wait_until_all_is_read() {
    if !has_unread_output() {
        return;
    }
    let until = Instant::now() + DRAIN_MAX;
    while has_unread_output() && Instant::now() < until {
        std::thread::sleep(DRAIN_LOOK);
    }
}

fn has_unread_output() -> bool {
    has_unread_bytes(&io::stdout()) || has_unread_bytes(&io::stderr())
}

fn has_unread_bytes(pipe: &dyn AsFd) -> bool {
    rustix::io::ioctl_fionread(pipe.as_fd()).is_ok_and(|bytes| bytes > 0)
}

#[cfg(test)]
mod tests;
