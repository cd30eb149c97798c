//! Sends a backup from the node that leads the control store. It reads a view, so writes go on meanwhile.

use std::{
    io,
    sync::{mpsc, Arc},
    thread,
    time::{Duration, Instant, UNIX_EPOCH},
};

use actinic_gcs::{store::View, tables::NodeWrite, Millis};
use tokio::sync::Semaphore;

use super::file::{BackupPart, BackupWriter};
use crate::{
    error::sentence,
    gcs::TakeView,
    net::{blocking::BlockingStream, stream::Stream},
    node::{takeover, NodeShared},
    protocol::ExecutableHash,
    sorted::SortedSet,
};

/// Each backup has a thread, and keeps the files of its view.
static PLACES: Semaphore = Semaphore::const_new(4);

/// How long a backup waits for executables that the node is still fetching.
const FETCH_WAIT_MAX: Duration = Duration::from_secs(60);
const LOOK: Duration = Duration::from_millis(50);

/// Answers a tool that has requested a backup.
pub(in crate::node) fn serve(shared: Arc<NodeShared>, stream: Stream) {
    let answer = move || {
        let mut writer = BackupWriter::new(BlockingStream::accept(stream)?)?;
        send(&shared, &mut writer).or_else(|error| writer.part(&BackupPart::Failed(error.to_string())))
    };
    if let Err(error) = thread::Builder::new().name("actinic-backup".to_owned()).spawn(answer) {
        crate::log!(warn, %error, "cannot start the thread of a backup");
    }
}

fn send(shared: &NodeShared, writer: &mut BackupWriter<BlockingStream>) -> io::Result<()> {
    let _place = PLACES.try_acquire().map_err(|_| io::Error::other("it sends four other backups"))?;
    let term = led_term(shared)?;
    let taken_at = UNIX_EPOCH.elapsed().ok().map(|since| Millis(since.as_millis() as u64));
    // Before and after the view, since actors can be created and ended in between.
    let mut exes = executables(shared)?;
    let view = current_view(shared, term)?;
    exes.extend(executables(shared)?);
    writer.part(&BackupPart::Origin { cluster: shared.card.cluster.clone(), taken_at })?;
    writer.rows(&*view)?;
    drop(view);
    let began = Instant::now();
    while !exes.iter().all(|exe| shared.exes.has(*exe)) && began.elapsed() < FETCH_WAIT_MAX {
        thread::sleep(LOOK);
    }
    exes.into_iter().try_for_each(|exe| writer.executable(exe, &shared.exes.path(exe)))?;
    writer.finish()?;
    crate::log!(info, "sent a backup of the control store");
    Ok(())
}

fn executables(shared: &NodeShared) -> io::Result<SortedSet<ExecutableHash>> {
    Ok(takeover::list(shared).map_err(io::Error::other)?.into_iter().map(|actor| actor.code.exe).collect())
}

fn not_leading() -> io::Error {
    io::Error::other("it does not lead")
}

/// The term in which the replica of this node leads, and the last entry of its log.
fn led_term(shared: &NodeShared) -> io::Result<(u64, u64)> {
    let status = shared.replicas.server().and_then(|server| server.replica(0)).filter(|status| status.leads);
    status.map(|status| (status.term, status.last)).ok_or_else(not_leading)
}

/// A view with all writes that were acknowledged when the log ended at `last`. A leader that has applied a later entry in the same
/// term was not replaced before that time.
fn current_view(shared: &NodeShared, (term, last): (u64, u64)) -> io::Result<Box<dyn View>> {
    let entry = NodeWrite::Heartbeat { node: shared.spec.id, lease_ms: shared.lifecycle.options.lease_ms() };
    shared.gcs.write(entry).map_err(io::Error::other)?;
    let server = shared.replicas.server().ok_or_else(not_leading)?;
    let is_current = server.replica(0).is_some_and(|status| status.term == term && status.applied > last);
    let (answer, view) = mpsc::channel();
    server.shard(0).filter(|_| is_current).ok_or_else(not_leading)?.do_send(TakeView(answer));
    view.recv().map_err(|_| not_leading())?.map_err(|error| io::Error::other(sentence(&error)))
}
