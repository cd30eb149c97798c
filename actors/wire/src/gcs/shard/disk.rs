//! The disk part of a replica, and its thread.
//!
//! A store that can block runs on a thread of its own. Jobs that are queued during one round form the next round, and share one fsync.
//! A store in memory runs inline.
//!
//! Invariants:
//!
//! - Jobs are carried out in their order.
//! - When a [`Disk`] is dropped, its thread ends and releases the folder.
//! - A panic on the thread is reported like any other failure.

use std::{
    sync::mpsc,
    thread::{self, JoinHandle},
};

use actinic_actors_base::panics;
use actinic_gcs::{
    replica::{Bootstrap, DiskCore, DiskDone, DiskJob, Recovered, ReplicaFailed},
    shard::ShardLimits,
    store::{MemoryStore, Store},
};
use actix::{Message, Recipient};

use super::{ShardStore, TakeView};

/// The results of the disk.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct DiskReport {
    /// Which opening of the replica this report belongs to. The shard counts its openings.
    pub(super) opening: u64,
    /// The recovered state, in the first report.
    pub(super) opened: Option<Recovered>,
    /// Completed jobs, in their order.
    pub(super) done: Vec<DiskDone>,
    /// Why the disk has failed.
    pub(super) failure: Option<ReplicaFailed>,
}

impl DiskReport {
    fn new(opening: u64) -> Self {
        Self { opening, opened: None, done: Vec::new(), failure: None }
    }
}

/// The destination of a disk's reports: the number of the opening, and the shard actor.
type To = (u64, Recipient<DiskReport>);

/// A message to the thread of the disk.
enum DiskWork {
    Jobs(Vec<DiskJob>),
    View(TakeView),
}

pub(super) struct Disk {
    opening: u64,
    queue: Vec<DiskJob>,
    kind: Kind,
}

enum Kind {
    Inline { disk: Box<DiskCore<MemoryStore>>, opened: Option<Recovered> },
    Thread { jobs: Option<mpsc::Sender<DiskWork>>, thread: Option<JoinHandle<()>> },
    Failed(Option<ReplicaFailed>),
}

impl Disk {
    /// Opens a disk. The first report has the result.
    pub(super) fn open(store: ShardStore, bootstrap: Bootstrap, limits: ShardLimits, to: To) -> Self {
        let (opening, _) = to;
        let kind = match store {
            ShardStore::Memory => match DiskCore::open(MemoryStore::new(), &bootstrap, limits) {
                Ok((disk, opened)) => Kind::Inline { disk: Box::new(disk), opened: Some(opened) },
                Err(failure) => Kind::Failed(Some(failure)),
            },
            #[cfg(feature = "rocksdb")]
            ShardStore::Rocks { path, identity, options } => threaded(
                move || {
                    let store = actinic_gcs::store::RocksStore::open(&path, identity, options)?;
                    DiskCore::open(store, &bootstrap, limits)
                },
                to,
            ),
        };
        Self { opening, queue: Vec::new(), kind }
    }

    /// Queues a job for [`Disk::work`].
    pub(super) fn push(&mut self, job: DiskJob) {
        self.queue.push(job);
    }

    pub(super) fn take_view(&self, request: TakeView) {
        match &self.kind {
            Kind::Inline { disk, .. } => {
                let TakeView(answer) = request;
                let _ = answer.send(disk.shard().store().view());
            }
            Kind::Thread { jobs: Some(jobs), .. } => {
                let _ = jobs.send(DiskWork::View(request));
            }
            Kind::Thread { jobs: None, .. } | Kind::Failed(_) => {}
        }
    }

    /// Starts the queued jobs on the thread, or carries them out now. Returns a report if there is one.
    pub(super) fn work(&mut self) -> Option<DiskReport> {
        match &mut self.kind {
            Kind::Failed(failure) => {
                let failure = failure.take()?;
                Some(DiskReport { failure: Some(failure), ..DiskReport::new(self.opening) })
            }
            Kind::Thread { jobs, .. } => {
                if !self.queue.is_empty()
                    && let Some(jobs) = jobs
                {
                    let queued = std::mem::take(&mut self.queue);
                    // The error is ignored: a thread that has ended has already reported why.
                    let _ = jobs.send(DiskWork::Jobs(queued));
                }
                None
            }
            Kind::Inline { disk, opened } => {
                if opened.is_none() && self.queue.is_empty() {
                    return None;
                }
                let mut report = DiskReport { opened: opened.take(), ..DiskReport::new(self.opening) };
                let ran = disk.run(self.queue.drain(..), &mut report.done);
                let flushed = ran.and_then(|()| disk.flush(&mut report.done));
                report.failure = flushed.err();
                Some(report)
            }
        }
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        if let Kind::Thread { jobs, thread } = &mut self.kind {
            drop(jobs.take());
            // The folder can be opened again once the thread has ended.
            let Some(thread) = thread.take() else { return };
            if thread.join().is_err() {
                tracing::error!("the disk thread of a replica panicked");
            }
        }
    }
}

#[cfg_attr(not(feature = "rocksdb"), allow(dead_code))]
fn threaded<S: Store>(
    open: impl FnOnce() -> Result<(DiskCore<S>, Recovered), ReplicaFailed> + Send + 'static,
    (opening, to): To,
) -> Kind {
    let (jobs, queue) = mpsc::channel();
    let spawned = thread::Builder::new().name("actinic-gcs-disk".to_owned()).spawn(move || {
        let worked = panics::catch(|| work_until_closed(open, &queue, opening, &to));
        let failure = match worked {
            Ok(Ok(())) => return,
            Ok(Err(failure)) => failure,
            Err(panic) => ReplicaFailed::Log(format!("its thread panicked: {}", panic.message)),
        };
        to.do_send(DiskReport { failure: Some(failure), ..DiskReport::new(opening) });
    });
    match spawned {
        Ok(thread) => Kind::Thread { jobs: Some(jobs), thread: Some(thread) },
        Err(error) => Kind::Failed(Some(ReplicaFailed::Thread(error))),
    }
}

fn work_until_closed<S: Store>(
    open: impl FnOnce() -> Result<(DiskCore<S>, Recovered), ReplicaFailed>,
    queue: &mpsc::Receiver<DiskWork>,
    opening: u64,
    to: &Recipient<DiskReport>,
) -> Result<(), ReplicaFailed> {
    let (mut disk, recovered) = open()?;
    to.do_send(DiskReport { opened: Some(recovered), ..DiskReport::new(opening) });
    while let Ok(first) = queue.recv() {
        let mut views = Vec::new();
        let mut done = Vec::new();
        let mut ran = Ok(());
        // Jobs that arrive during this loop share its flush. Requests for views are answered after the flush.
        for work in std::iter::once(first).chain(queue.try_iter()) {
            match work {
                DiskWork::Jobs(jobs) => ran = disk.run(jobs, &mut done),
                DiskWork::View(view) => views.push(view),
            }
            if ran.is_err() {
                break;
            }
        }
        // These results depend only on entries that a majority has stored, so they need not wait for the fsync.
        notify(std::mem::take(&mut done), opening, to);
        ran?;
        disk.flush(&mut done)?;
        notify(done, opening, to);
        for TakeView(answer) in views {
            let _ = answer.send(disk.shard().store().view());
        }
    }
    Ok(())
}

fn notify(done: Vec<DiskDone>, opening: u64, to: &Recipient<DiskReport>) {
    if !done.is_empty() {
        to.do_send(DiskReport { done, ..DiskReport::new(opening) });
    }
}
