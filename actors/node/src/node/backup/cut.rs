//! Views of all shards that together show one moment.
//!
//! The shards have no common log. If the views were taken one after another, one view could have a write while another view lacks an
//! earlier write that it depends on. So the leader of each further shard holds its answers back, and then takes its view. The view of the
//! first shard is taken last, and only then do the other leaders answer again. So the views have everything that a client has seen by
//! then. The first shard, with the leases, is never held.
//!
//! The node that leads the first shard has a connection to each other leader. The two ends exchange the three [`Step`]s, each as one byte
//! and its echo. Then the other leader sends its rows in the format of a backup. After a failure, it closes the connection.
//!
//! Invariant: a shard is held for less than twice [`HOLD_MAX`], whatever happens to the other nodes.

use std::{
    io::{self, Read, Write},
    sync::{mpsc, Arc},
    thread,
    time::{Duration, Instant},
};

use actinic_actors_base::error::sentence;
use actinic_actors_wire::{
    gcs::{GcsShard, HoldAnswers, TakeView},
    net::{
        blocking::{BlockingStream, STALL_MAX},
        frame::Purpose,
        stream::Stream,
    },
};
use actinic_gcs::{
    replica::ReplicaStatus,
    shard::shard_of,
    store::View,
    tables::{self, HistoryWrite},
    ActorId,
};
use actix::Addr;
use futures::channel::oneshot;
use parking_lot::Mutex;

use super::file::{self, BackupPart, BackupWriter};
use crate::node::NodeShared;

/// The time limit for each part of a hold: taking the shard's own view, and waiting for the other views. Clients wait for ten seconds.
const HOLD_MAX: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(1);

#[derive(Clone, Copy)]
enum Step {
    /// The replica leads, and has every write that was acknowledged before.
    Lead,
    /// The replica holds its answers back, and has taken its view.
    Hold,
    /// The replica answers again, and no other replica has led meanwhile.
    Release,
}

impl Step {
    fn send(self, stream: &mut BlockingStream) -> io::Result<()> {
        stream.write_all(&[self as u8])?;
        stream.flush()
    }

    fn receive(self, stream: &mut BlockingStream) -> io::Result<()> {
        let mut byte = [0];
        stream.read_exact(&mut byte)?;
        if byte != [self as u8] {
            return Err(io::ErrorKind::InvalidData.into());
        }
        Ok(())
    }
}

fn not_leading() -> io::Error {
    io::Error::other("it does not lead")
}

/// A replica of this node, for the term in which it leads.
pub(super) struct LedShard<'a> {
    shared: &'a NodeShared,
    shard: usize,
    term: u64,
}

impl<'a> LedShard<'a> {
    pub(super) fn of(shared: &'a NodeShared, shard: usize) -> io::Result<Self> {
        let status = shared.replicas.server().and_then(|server| server.replica(shard));
        let status = status.filter(|status| status.leads).ok_or_else(not_leading)?;
        Ok(Self { shared, shard, term: status.term })
    }

    fn status(&self) -> io::Result<ReplicaStatus> {
        let status = self.shared.replicas.server().and_then(|server| server.replica(self.shard));
        status.filter(|status| status.leads && status.term == self.term).ok_or_else(not_leading)
    }

    fn actor(&self) -> io::Result<Addr<GcsShard>> {
        self.shared.replicas.server().and_then(|server| server.shard(self.shard)).ok_or_else(not_leading)
    }

    /// Proves that no other replica has led since the term began, and that this replica has applied all earlier writes. The proof is a new
    /// entry: if a leader applies an entry in its own term, it was still the leader when it appended that entry.
    fn confirm(&self) -> io::Result<()> {
        let last_entry = self.status()?.last;
        let shard_count = self.shared.gcs_addresses().len();
        // No actor has such a small id, so these writes change nothing. The entry is the first write that belongs to this shard.
        let mut writes = (0..1_000).map(|id| tables::Write::from(HistoryWrite::Drop(ActorId(id))));
        let entry =
            writes.find(|write| shard_of(write.key_hash(), shard_count) == self.shard).ok_or_else(not_leading)?;
        self.shared.gcs.write(entry).map_err(io::Error::other)?;
        let applied = self.status()?.applied;
        if applied <= last_entry {
            return Err(not_leading());
        }
        Ok(())
    }

    /// A view with every write that a client may have learned of.
    fn view(&self, within: Duration) -> io::Result<Box<dyn View>> {
        let too_slow = || io::Error::other(format!("it has not read its store within {within:?}"));
        let began = Instant::now();
        let committed = self.status()?.committed;
        loop {
            let applied = self.status()?.applied;
            if applied >= committed {
                break;
            }
            if began.elapsed() > within {
                return Err(too_slow());
            }
            thread::sleep(POLL_INTERVAL);
        }
        let (answer, answered) = mpsc::channel();
        self.actor()?.do_send(TakeView(answer));
        let view = answered.recv_timeout(within.saturating_sub(began.elapsed())).map_err(|_| too_slow())?;
        view.map_err(|error| io::Error::other(sentence(&error)))
    }

    fn send_rows(&self, mut stream: BlockingStream) -> io::Result<()> {
        self.confirm()?;
        Step::Lead.send(&mut stream)?;
        Step::Hold.receive(&mut stream)?;
        // The shard holds its answers back until `hold` is dropped.
        let (hold, released) = oneshot::channel();
        self.actor()?.do_send(HoldAnswers(released));
        let view = self.view(HOLD_MAX)?;
        stream.set_patience(HOLD_MAX);
        Step::Hold.send(&mut stream)?;
        Step::Release.receive(&mut stream)?;
        drop(hold);
        stream.set_patience(STALL_MAX);
        self.confirm()?;
        Step::Release.send(&mut stream)?;
        let mut writer = BackupWriter::new(stream)?;
        writer.part(&BackupPart::Origin { cluster: self.shared.card.cluster.clone(), taken_at: None })?;
        writer.rows(self.shard, &*view)?;
        writer.finish()
    }
}

/// Answers the node that writes a backup.
pub(in crate::node) fn serve_shard(shared: Arc<NodeShared>, shard: usize, stream: Stream) {
    let answer = move || {
        let Ok(led) = LedShard::of(&shared, shard) else { return };
        if let Err(error) = BlockingStream::accept(stream).and_then(|stream| led.send_rows(stream)) {
            tracing::warn!(shard, %error, "cannot send the rows of a shard for a backup");
        }
    };
    if let Err(error) = thread::Builder::new().name("actinic-backup".to_owned()).spawn(answer) {
        tracing::warn!(%error, "cannot start the thread of a backup");
    }
}

/// The view of the first shard, and connections to the nodes that have the views of the other shards.
pub(super) struct Cut {
    first_view: Box<dyn View>,
    others: Vec<(usize, BlockingStream)>,
}

fn shard_error(shard: usize, error: &dyn std::fmt::Display) -> io::Error {
    io::Error::other(format!("the leader of shard {shard} has not sent its rows ({error}); its log says why"))
}

/// Sends a step to the leaders of the other shards, and then waits for their echoes.
fn exchange(step: Step, leaders: &mut [(usize, BlockingStream)]) -> io::Result<()> {
    for (shard, to) in &mut *leaders {
        step.send(to).map_err(|error| shard_error(*shard, &error))?;
    }
    for (shard, from) in leaders {
        step.receive(from).map_err(|error| shard_error(*shard, &error))?;
    }
    Ok(())
}

/// Receives rows from the leader of a shard, and passes them to `writer`.
fn copy_rows(shard: usize, from: BlockingStream, writer: &Mutex<&mut BackupWriter<BlockingStream>>) -> io::Result<()> {
    let on_part = |part: BackupPart| {
        if matches!(part, BackupPart::Rows(_)) {
            writer.lock().part(&part)?;
        }
        Ok(())
    };
    file::read(from, io::sink(), on_part).map_err(|error| shard_error(shard, &error))?;
    Ok(())
}

impl Cut {
    pub(super) fn take(shared: &NodeShared, first_shard: &LedShard<'_>) -> io::Result<Self> {
        let other_shards = shared.gcs_addresses().into_iter().enumerate().skip(1);
        let mut others = Vec::new();
        for (shard, addresses) in other_shards {
            let stream = connect_to_leader(shared, shard, &addresses)?;
            others.push((shard, stream));
        }
        exchange(Step::Hold, &mut others)?;
        first_shard.confirm()?;
        let first_view = first_shard.view(STALL_MAX)?;
        exchange(Step::Release, &mut others)?;
        first_shard.confirm()?;
        Ok(Self { first_view, others })
    }

    /// Writes the rows of all shards. The shards take turns, so that no connection is idle for long.
    pub(super) fn write(self, writer: &mut BackupWriter<BlockingStream>) -> io::Result<()> {
        let writer = &Mutex::new(writer);
        thread::scope(|scope| {
            let mut copies = Vec::new();
            for (shard, from) in self.others {
                let copy = thread::Builder::new().spawn_scoped(scope, move || copy_rows(shard, from, writer))?;
                copies.push(copy);
            }
            file::rows_of(0, &*self.first_view, &mut |part| writer.lock().part(&part))?;
            for copy in copies {
                let copied = copy.join().map_err(|_| io::Error::other("a thread has panicked"))?;
                copied?;
            }
            Ok(())
        })
    }
}

fn connect_to_leader(shared: &NodeShared, shard: usize, addresses: &[String]) -> io::Result<BlockingStream> {
    for address in addresses {
        let Ok(mut stream) = BlockingStream::call(address, &shared.membership, Purpose::BackupShard(shard)) else {
            continue;
        };
        let leads = Step::Lead.receive(&mut stream).is_ok();
        if leads {
            return Ok(stream);
        }
    }
    Err(io::Error::other(format!("shard {shard} has no leader")))
}
