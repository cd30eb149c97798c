//! Closes the records of an earlier run in the folder of an embedded runtime's control store.
//!
//! Only one process at a time can open the folder. So at the start every node, job, actor and placement group that is recorded as
//! alive has ended. Users' values, functions and events remain. The states of detached actors were lost with their process.
//!
//! Of the dead actors and removed placement groups of all earlier runs, only the latest [`DEAD_LEN_MAX`] remain, as in a running
//! process.

use std::time::{SystemTime, UNIX_EPOCH};

use actinic_actors_base::sorted::OrderBy;
use actinic_gcs::{
    replica::{ReplicaFailed, SingleReplica},
    shard::{ClientId, RequestError, ShardLimits},
    spec::{
        ActorDeath, ActorInfo, ActorState, JobInfo, JobOutcome, JobState, NodeDeath, NodeInfo, PlacementGroupInfo,
        PlacementGroupState,
    },
    store::Store,
    tables::{
        ActorRead, ActorStep, ActorWrite, GroupRead, GroupWrite, HistoryWrite, JobRead, JobWrite, NodeRead, NodeWrite,
        Page, PageRequest, Reply, Write,
    },
    ActorId, JobId, Millis,
};
use bytes::Bytes;

use super::actor_states::DEAD_LEN_MAX;

/// Why the folder of a control store cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FolderError {
    /// The store cannot be opened, read or written.
    #[error(transparent)]
    Failed(#[from] ReplicaFailed),
    /// A temporary folder cannot be created.
    #[error("cannot create a temporary folder in {}: {source}; set TMPDIR to another one, or name a folder", base.display())]
    Temporary {
        /// The parent folder.
        base: std::path::PathBuf,
        /// The system's error.
        source: std::io::Error,
    },
    /// The store refuses a write that closes the records of the earlier run.
    #[error("the control store refuses to close the records of the program's earlier run: {0}")]
    Refused(#[from] RequestError),
    /// The store gives an unexpected answer.
    #[error("the control store gives unexpected answers: was it written by another program?")]
    Unexpected,
}

struct PreviousRun<S> {
    store: SingleReplica<S>,
    now: Millis,
}

impl<S: Store> PreviousRun<S> {
    fn ask(&mut self, what: impl Into<actinic_gcs::shard::Request>) -> Result<Reply, FolderError> {
        let outcome = self.store.ask(self.now, what)?;
        Ok(outcome?)
    }

    fn ask_all(&mut self, writes: Vec<Write>) -> Result<Vec<Reply>, FolderError> {
        let outcomes = self.store.ask_all(self.now, writes)?;
        let replies: Result<Vec<Reply>, _> = outcomes.into_iter().collect();
        Ok(replies?)
    }

    /// All items of a listing.
    fn list_all<T>(
        &mut self,
        list: impl Fn(PageRequest) -> actinic_gcs::tables::Read,
        page_of: impl Fn(Reply) -> Option<Page<T>>,
    ) -> Result<Vec<T>, FolderError> {
        let mut items: Vec<T> = Vec::new();
        let mut after: Option<Bytes> = None;
        loop {
            let asked = list(PageRequest { after, ..PageRequest::default() });
            let reply = self.ask(asked)?;
            let page = page_of(reply).ok_or(FolderError::Unexpected)?;
            items.extend(page.items);
            after = page.next;
            if after.is_none() {
                return Ok(items);
            }
        }
    }

    fn close(&mut self) -> Result<(), FolderError> {
        let nodes = self.list_all(
            |page| NodeRead::List(page).into(),
            |reply| match reply {
                Reply::Nodes(page) => Some(page),
                _ => None,
            },
        )?;
        let jobs = self.list_all(
            |page| JobRead::List(page).into(),
            |reply| match reply {
                Reply::Jobs(page) => Some(page),
                _ => None,
            },
        )?;
        let finish = |job: &JobInfo| JobWrite::Finish { job: job.spec.id, outcome: JobOutcome::DriverLost }.into();
        let mark_dead = |node: &NodeInfo| {
            NodeWrite::MarkDead { node: node.spec.id, cause: NodeDeath::ConnectionLost, lease_until: None }.into()
        };
        // Jobs are finished before nodes, since the jobs of a dead node are listed as finished even if their rows say otherwise.
        self.ask_all(jobs.iter().filter(|job| job.state == JobState::Running).map(finish).collect())?;
        self.ask_all(nodes.iter().filter(|node| node.is_alive()).map(mark_dead).collect())?;
        self.close_actors()?;
        self.close_groups()
    }

    fn close_actors(&mut self) -> Result<(), FolderError> {
        let mut actors = self.list_all(
            |page| ActorRead::List(page).into(),
            |reply| match reply {
                Reply::Actors(page) => Some(page),
                _ => None,
            },
        )?;
        let was_alive = |actor: &ActorInfo| actor.state != ActorState::Dead;
        let mark_dead = |actor: &ActorInfo| {
            let step = ActorStep::Dead(ActorDeath::JobFinished);
            ActorWrite::Step { actor: actor.spec.id, incarnation: actor.incarnation, step }.into()
        };
        self.ask_all(actors.iter().filter(|actor| was_alive(actor)).map(mark_dead).collect())?;
        // The actors that were alive have died just now, so they come last.
        actors.order_by_key(|actor| (was_alive(actor), actor.since));
        let old = &actors[..actors.len().saturating_sub(DEAD_LEN_MAX)];
        self.ask_all(old.iter().map(|actor| ActorWrite::Delete(actor.spec.id).into()).collect())?;
        let mut may_have_history: Vec<ActorId> = old.iter().map(|actor| actor.spec.id).collect();
        while !may_have_history.is_empty() {
            // Each of these writes drops a limited number of calls.
            let drops = may_have_history.iter().map(|actor| HistoryWrite::Drop(*actor).into()).collect();
            let replies = self.ask_all(drops)?;
            for (actor, reply) in std::mem::take(&mut may_have_history).into_iter().zip(replies) {
                if let Reply::CallLogHead(head) = reply
                    && head.first < head.next
                {
                    may_have_history.push(actor);
                }
            }
        }
        Ok(())
    }

    fn close_groups(&mut self) -> Result<(), FolderError> {
        let mut groups = self.list_all(
            |page| GroupRead::List(page).into(),
            |reply| match reply {
                Reply::PlacementGroups(page) => Some(page),
                _ => None,
            },
        )?;
        let existed = |group: &PlacementGroupInfo| group.state != PlacementGroupState::Removed;
        let remove = |group: &PlacementGroupInfo| GroupWrite::Remove(group.spec.id).into();
        self.ask_all(groups.iter().filter(|group| existed(group)).map(remove).collect())?;
        // The groups that existed were removed just now, so they come last.
        groups.order_by_key(|group| (existed(group), group.since));
        let old = &groups[..groups.len().saturating_sub(DEAD_LEN_MAX)];
        self.ask_all(old.iter().map(|group| GroupWrite::Delete(group.spec.id).into()).collect())?;
        Ok(())
    }
}

/// Closes the records of all earlier runs in `store`. Returns the id of the new job.
///
/// # Errors
/// [`FolderError`].
pub fn close_previous_run<S: Store>(store: S, client: ClientId) -> Result<JobId, FolderError> {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let now = Millis(u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX));
    let store = SingleReplica::open(store, client, ShardLimits::default())?;
    let mut previous_run = PreviousRun { store, now };
    previous_run.close()?;
    match previous_run.ask(JobWrite::NextId)? {
        Reply::JobId(job) => Ok(job),
        _ => Err(FolderError::Unexpected),
    }
}

#[cfg(test)]
mod tests {
    use actinic_gcs::{
        spec::{CheckpointState, PlacementGroupSpec, PlacementStrategy},
        store::MemoryStore,
        tables::{HistoryRead, Read},
        PlacementGroupId,
    };

    use super::*;
    use crate::gcs::client::tests::spec;

    /// Writes a run of a program that created `count` actors and groups and was killed.
    fn run(previous: &mut PreviousRun<MemoryStore>, first: u64, count: u64) {
        previous.now = previous.now.after(1_000);
        for n in first..first + count {
            let spec = Box::new(spec(n, None));
            let state = CheckpointState::Inline(Bytes::from_static(b"state"));
            let checkpoint = HistoryWrite::Checkpoint { actor: spec.id, incarnation: 0, through: 0, state };
            let group = PlacementGroupSpec {
                id: PlacementGroupId(n.into()),
                name: None,
                strategy: PlacementStrategy::Pack,
                bundles: Vec::new(),
                lifetime: spec.lifetime,
            };
            let register = ActorWrite::Register { spec, if_exists: Default::default() };
            let writes = vec![register.into(), checkpoint.into(), GroupWrite::Create(Box::new(group)).into()];
            previous.ask_all(writes).unwrap();
        }
    }

    // Guarantee of an embedded control store on disk: Of earlier runs, the latest 1,024 actors and placement groups remain listed.
    // Older ones are deleted with their checkpoints.
    #[test]
    fn a_folder_does_not_grow_with_each_run() {
        let store = SingleReplica::open(MemoryStore::new(), ClientId(1), ShardLimits::default()).unwrap();
        let mut previous = PreviousRun { store, now: Millis(0) };
        let len = DEAD_LEN_MAX as u64;
        run(&mut previous, 0, len);
        previous.close().unwrap();
        run(&mut previous, len, 100);
        previous.close().unwrap();
        let actors = |page| ActorRead::List(page).into();
        let listed = previous.list_all(actors, |reply| match reply {
            Reply::Actors(page) => Some(page),
            _ => None,
        });
        assert_eq!(listed.unwrap().len(), DEAD_LEN_MAX);
        let groups = |page| GroupRead::List(page).into();
        let listed = previous.list_all(groups, |reply| match reply {
            Reply::PlacementGroups(page) => Some(page),
            _ => None,
        });
        assert_eq!(listed.unwrap().len(), DEAD_LEN_MAX);
        let mut has_history = |n: u64| {
            let read = Read::from(HistoryRead::Checkpoint(spec(n, None).id));
            previous.ask(read).unwrap() != Reply::Checkpoint(None)
        };
        assert_eq!((0..len).filter(|n| has_history(*n)).count(), DEAD_LEN_MAX - 100, "the oldest are deleted");
        assert!((len..len + 100).all(has_history));
    }
}
