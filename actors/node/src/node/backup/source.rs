//! Sends a backup from the node that leads the first shard. It reads views, so writes go on meanwhile.

use std::{
    io,
    sync::Arc,
    thread,
    time::{Duration, Instant, UNIX_EPOCH},
};

use actinic_actors_base::sorted::SortedSet;
use actinic_actors_wire::{
    net::{blocking::BlockingStream, stream::Stream},
    protocol::ExecutableHash,
};
use actinic_gcs::Millis;
use tokio::sync::Semaphore;

use super::{
    cut::{Cut, LedShard},
    file::{BackupPart, BackupWriter},
};
use crate::node::{takeover, NodeShared};

/// Limits the concurrent backups, since each has a thread and keeps the files of its view.
static PERMITS: Semaphore = Semaphore::const_new(4);

/// How long a backup waits for executables that the node is still fetching.
const FETCH_WAIT_MAX: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Answers a tool that has requested a backup.
pub(in crate::node) fn serve(shared: Arc<NodeShared>, stream: Stream) {
    let answer = move || {
        let stream = BlockingStream::accept(stream)?;
        let mut writer = BackupWriter::new(stream)?;
        send(&shared, &mut writer).or_else(|error| writer.part(&BackupPart::Failed(error.to_string())))
    };
    if let Err(error) = thread::Builder::new().name("actinic-backup".to_owned()).spawn(answer) {
        tracing::warn!(%error, "cannot start the thread of a backup");
    }
}

fn send(shared: &NodeShared, writer: &mut BackupWriter<BlockingStream>) -> io::Result<()> {
    let _permit = PERMITS.try_acquire().map_err(|_| io::Error::other("it sends four other backups"))?;
    let first_shard = LedShard::of(shared, 0)?;
    let taken_at = UNIX_EPOCH.elapsed().ok().map(|since| Millis(since.as_millis() as u64));
    // The executables are listed before and after the view, since actors can be created and ended in between.
    let mut exes = executables(shared)?;
    let cut = Cut::take(shared, &first_shard)?;
    let later_exes = executables(shared)?;
    exes.extend(later_exes);
    writer.part(&BackupPart::Origin { cluster: shared.card.cluster.clone(), taken_at })?;
    cut.write(writer)?;
    let began = Instant::now();
    while exes.iter().any(|exe| !shared.exes.has(*exe)) && began.elapsed() < FETCH_WAIT_MAX {
        thread::sleep(POLL_INTERVAL);
    }
    for exe in exes {
        writer.executable(exe, &shared.exes.path(exe))?;
    }
    writer.finish()?;
    tracing::info!("sent a backup of the control store");
    Ok(())
}

fn executables(shared: &NodeShared) -> io::Result<SortedSet<ExecutableHash>> {
    let actors = takeover::list(shared).map_err(io::Error::other)?;
    Ok(actors.into_iter().map(|actor| actor.code.exe).collect())
}
