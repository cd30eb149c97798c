//! Ends a process when the one that started it has ended.
//!
//! The standard input of an attached node closes when its driver ends, and that of a worker when its node ends, however they end.
//! The process may then be starting, out of memory, or busy with user code. So it is killed if it does not end by itself in time.

use std::{
    io::{self, Read},
    sync::{
        mpsc::{self, RecvTimeoutError},
        Arc,
    },
    thread,
    time::Duration,
};

use rustix::process::{getpid, kill_process, Signal};
use tokio::sync::Notify;

/// Time for a process to end by itself after its input was closed.
const END_MAX: Duration = Duration::from_secs(5);

/// Watches the input of this process. The process is not killed if this is dropped in time.
pub struct InputMonitor {
    closed: Arc<Notify>,
    _running: mpsc::Sender<()>,
}

impl InputMonitor {
    /// Reads `input` until it closes. If the process has not ended [`END_MAX`] later, `before_kill` runs, and the process is killed.
    ///
    /// # Errors
    /// If no thread can be started.
    pub fn start(mut input: impl Read + Send + 'static, before_kill: fn()) -> io::Result<Self> {
        let closed = Arc::new(Notify::new());
        let (running, ended) = mpsc::channel();
        let on_closed = closed.clone();
        let watch = move || {
            let _ = io::copy(&mut input, &mut io::sink());
            on_closed.notify_one();
            if ended.recv_timeout(END_MAX) == Err(RecvTimeoutError::Timeout) {
                before_kill();
                let _ = kill_process(getpid(), Signal::KILL);
            }
        };
        thread::Builder::new().name("actinic-input".to_owned()).spawn(watch)?;
        Ok(Self { closed, _running: running })
    }

    /// Waits until the input is closed. Call it once.
    pub async fn closed(&self) {
        self.closed.notified().await;
    }

    /// Like [`InputMonitor::closed`], but blocks the thread.
    pub fn wait(&self) {
        futures::executor::block_on(self.closed());
    }
}
