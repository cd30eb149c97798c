//! The log label of a worker: the name of its current task or actor, for the prefix of its log lines.
//!
//! A worker shares one page of memory with its node, a file in the node's folder. The worker writes the current name there; that
//! costs a few stores, and no message. The node reads the name when output of the worker arrives. The file survives a crash of the
//! worker, so its last output has the right prefix, too.
//!
//! How output and name stay together:
//! - The worker does not change the name while its pipes contain output that the node has not read, for up to `DRAIN_MAX`.
//! - The node reads the name after a pipe has data, and before it reads the data.
//! - A worker without any output stops checking its pipes after `PIPE_CHECKS_MAX` names, until the node sets `PRINTED`. Tasks without
//!   output then need no system call.
//!
//! ```text
//!  word  0        1                       2                3 ..
//!        version  PRINTED: has output     length of name   name
//!        (odd during a change)
//! ```
//!
//! Invariants: the worker writes all words except `PRINTED`, which the node writes; a reader gets a complete name or none.

use std::{
    collections::BTreeMap,
    fs::{self, File, OpenOptions},
    io,
    os::{
        fd::AsFd,
        unix::fs::{FileExt, OpenOptionsExt},
    },
    path::{Path, PathBuf},
    sync::{
        atomic::{fence, AtomicBool, AtomicU64, Ordering},
        OnceLock,
    },
    time::{Duration, Instant},
};

use actinic_gcs::{ActorId, WorkerId};
use parking_lot::Mutex;

use crate::{
    runtime::{context::Frame, task::TaskKind},
    store::page::{Page, PAGE_BYTES},
};

/// The maximum length of a name in bytes. The rest is cut off.
const NAME_BYTES_MAX: usize = 256;
/// The maximum time that a worker waits until its node has read the output under the previous name.
const DRAIN_MAX: Duration = Duration::from_millis(200);
/// The interval of its checks.
const DRAIN_LOOK: Duration = Duration::from_micros(50);
/// The number of names after which a worker without output stops checking its pipes.
const PIPE_CHECKS_MAX: u64 = 4_096;
/// The number of attempts to read a name that is being changed.
const READS_MAX: usize = 8;

const VERSION: usize = 0;
const PRINTED: usize = 1;
const LENGTH: usize = 2;
const NAME: usize = 3;

fn path_of(socket: &Path, worker: WorkerId) -> PathBuf {
    socket.with_file_name(format!("w{}.name", worker.0))
}

/// The name without its module path.
fn short(name: &str) -> &str {
    name.rsplit("::").next().unwrap_or(name)
}

// --- the node's side ---------------------------------------------------------------------------------------------------

/// The page of a worker at its node. The file is removed on drop.
pub(crate) struct LogLabel {
    file: File,
    path: PathBuf,
    printed: AtomicBool,
}

impl LogLabel {
    /// Creates the page for a new worker of the node with this socket.
    pub(crate) fn make(socket: &Path, worker: WorkerId) -> io::Result<Self> {
        let path = path_of(socket, worker);
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(true).mode(0o600).open(&path)?;
        file.set_len(PAGE_BYTES as u64)?;
        Ok(Self { file, path, printed: AtomicBool::new(false) })
    }

    /// The current name. `None` before the first task.
    pub(crate) fn look(&self) -> Option<String> {
        if !self.printed.swap(true, Ordering::Relaxed) {
            // After an error the first lines may have the wrong label.
            let _ = self.file.write_at(&1_u64.to_ne_bytes(), 8 * PRINTED as u64);
        }
        let mut before = self.read()?;
        for _ in 0..READS_MAX {
            let again = self.read()?;
            if before == again && word(&again, VERSION).is_multiple_of(2) {
                return name_in(&again);
            }
            before = again;
        }
        None
    }

    fn read(&self) -> Option<[u8; PAGE_BYTES]> {
        let mut bytes = [0; PAGE_BYTES];
        self.file.read_exact_at(&mut bytes, 0).ok()?;
        Some(bytes)
    }
}

impl Drop for LogLabel {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.path);
    }
}

/// Decodes the name in a copy of the page. The content is not trusted, since the worker can write anything to it.
pub(crate) fn name_in(page: &[u8; PAGE_BYTES]) -> Option<String> {
    let length = usize::try_from(word(page, LENGTH)).unwrap_or(0).min(NAME_BYTES_MAX);
    let name = &page[8 * NAME..8 * NAME + length];
    (length > 0).then(|| String::from_utf8_lossy(name).into_owned())
}

fn word(bytes: &[u8; PAGE_BYTES], at: usize) -> u64 {
    let mut word = [0; 8];
    word.copy_from_slice(&bytes[8 * at..8 * at + 8]);
    u64::from_ne_bytes(word)
}

// --- the worker's side -------------------------------------------------------------------------------------------------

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
    Actor(ActorId, &'static str),
}

impl LabelSource {
    fn is(self, other: Self) -> bool {
        match (self, other) {
            // Functions are compared by the address of their name.
            (Self::Function(own), Self::Function(other)) => std::ptr::eq(own, other),
            (Self::Actor(own, _), Self::Actor(other, _)) => own == other,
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
    actors: BTreeMap<ActorId, String>,
    pipe_checks: u64,
    process_name: String,
}

/// Maps the page that the node has created for this worker.
///
/// # Errors
/// If the page cannot be mapped. Log lines then have only the worker's name.
pub fn take_up(socket: &Path, worker: WorkerId) -> io::Result<()> {
    let file = OpenOptions::new().read(true).write(true).open(path_of(socket, worker))?;
    let (page, actors) = (Page::of(&file)?, BTreeMap::new());
    let current_label =
        CurrentLabel { page, running: Vec::new(), shown: None, actors, pipe_checks: 0, process_name: String::new() };
    let fresh = CURRENT_LABEL.set(Mutex::new(current_label)).is_ok();
    HAS_PAGE.store(fresh, Ordering::Release);
    Ok(())
}

#[inline]
fn current_label() -> Option<&'static Mutex<CurrentLabel>> {
    HAS_PAGE.load(Ordering::Relaxed).then(|| CURRENT_LABEL.get()).flatten()
}

/// A task starts or continues on this thread.
#[inline]
pub(crate) fn begins(frame: &Frame) {
    current_label().into_iter().for_each(|label| push_label(label, frame));
}

#[inline(never)] // An embedded runtime has no label.
fn push_label(current_label: &Mutex<CurrentLabel>, frame: &Frame) {
    let kind = frame.task.as_ref().map(|task| task.head().kind());
    let source = match kind {
        Some(TaskKind::Method(actor) | TaskKind::Creation(actor)) => LabelSource::Actor(actor, frame.name),
        _ => LabelSource::Function(frame.name),
    };
    let mut current_label = current_label.lock();
    current_label.running.push((THREAD.with(|thread| *thread), source));
    current_label.show(source);
}

/// The task that started last on this thread has ended or was suspended.
#[inline]
pub(crate) fn ends() {
    current_label().into_iter().for_each(pop_label);
}

#[inline(never)]
fn pop_label(current_label: &Mutex<CurrentLabel>) {
    let me = THREAD.with(|thread| *thread);
    let mut current_label = current_label.lock();
    if let Some(at) = current_label.running.iter().rposition(|(thread, _)| *thread == me) {
        current_label.running.remove(at);
    }
    // Threads that the task has started still write under its name, until another task starts.
    if let Some((_, source)) = current_label.running.last().copied() {
        current_label.show(source);
    }
}

/// Shows the current name in `ps` and `top`. The kernel keeps 15 bytes (proc(5), `/proc/PID/comm`).
pub(crate) fn name_process() {
    let Some(mut label) = current_label().map(Mutex::lock) else { return };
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

/// This process hosts the actor from now on.
pub(crate) fn hosts(actor: ActorId, class: &str, name: Option<&str>) {
    let Some(current_label) = current_label() else { return };
    let class = short(class);
    let shown = name.map_or_else(|| class.to_owned(), |name| format!("{class}:{name}"));
    current_label.lock().actors.insert(actor, shown);
}

/// This process no longer hosts the actor.
pub(crate) fn hosts_no_more(actor: ActorId) {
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
                None => short(method.rsplit_once("::").map_or(method, |(class, _)| class)),
            },
        }
    }

    fn show(&mut self, source: LabelSource) {
        if self.shown.is_some_and(|shown| shown.is(source)) {
            return;
        }
        let words = self.page.words();
        let printed = words[PRINTED].load(Ordering::Relaxed) != 0;
        if printed || self.pipe_checks < PIPE_CHECKS_MAX {
            self.pipe_checks += 1;
            until_all_is_read();
        }
        self.shown = Some(source);
        let name = self.name_of(source);
        let bytes = &name.as_bytes()[..name.len().min(NAME_BYTES_MAX)];
        let version = words[VERSION].load(Ordering::Relaxed);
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
fn until_all_is_read() {
    let unread = |pipe: &dyn AsFd| rustix::io::ioctl_fionread(pipe.as_fd()).is_ok_and(|bytes| bytes > 0);
    let (stdout, stderr) = (io::stdout(), io::stderr());
    let is_unread = || unread(&stdout) || unread(&stderr);
    if !is_unread() {
        return;
    }
    let until = Instant::now() + DRAIN_MAX;
    while is_unread() && Instant::now() < until {
        std::thread::sleep(DRAIN_LOOK);
    }
}

#[cfg(test)]
mod tests;
