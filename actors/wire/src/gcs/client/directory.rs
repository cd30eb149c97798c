//! Typed requests of the port about the node, its jobs, actors and placement groups.
//!
//! Only the registration of a named actor waits for an answer, since the name may be taken. Callers report what happens to an
//! actor; the [pending actor states](super::actor_states) count its incarnations.

use std::sync::Arc;

use actinic_actors_base::{event_queue::Due, format::FormatVersion, sorted::SortedMap};
use actinic_gcs::{
    spec::{ActorDeath, ActorInfo, ActorSpec, JobInfo, JobOutcome, NodeInfo, PlacementGroupInfo, PlacementGroupSpec},
    tables::{
        limits, ActorRead, DetachedActor, GroupRead, GroupWrite, IfExists, JobRead, JobWrite, NodeRead, Page,
        PageRequest, Read, Reply,
    },
    ActorId, JobId, NodeId, PlacementGroupId,
};
use bytes::Bytes;

use super::{actor_states::ActorTransition, port::GcsEvent, GcsError, GcsPort};

/// The format version of a detached actor's record, with its checkpoint, logged calls and answers. It is stored in the record's root.
pub const DETACHED_FORMAT: FormatVersion = FormatVersion(2);

pub fn hostname() -> String {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    match name.trim() {
        "" => "localhost".to_owned(),
        name => name.to_owned(),
    }
}

/// Extracts the value from the expected kind of reply.
macro_rules! expect_reply {
    ($reply:expr, $asked:literal, $pattern:pat => $value:expr) => {
        match $reply {
            $pattern => Ok($value),
            _ => Err(GcsError::UnexpectedReply { asked: $asked }),
        }
    };
}
pub(super) use expect_reply;

impl GcsPort {
    /// Registers an actor. An actor without a name is always new, and the call does not wait. For a named actor the call waits. If a
    /// living actor has the name and `if_exists` allows it, that actor is returned.
    ///
    /// Returns the actor's id and whether it is new. If `max_restarts` applies to a time window, it does not limit the total: pass
    /// [`Unlimited`].
    ///
    /// # Errors
    /// [`TableError::NameTaken`](actinic_gcs::tables::TableError::NameTaken) and others of [`GcsError`], for a named actor.
    ///
    /// [`Unlimited`]: actinic_gcs::spec::Limit::Unlimited
    pub fn register_actor(&self, spec: ActorSpec, if_exists: IfExists) -> Result<(ActorId, bool), GcsError> {
        if spec.name.is_none() {
            let actor = spec.id;
            self.actor_created(spec, Due::Now);
            return Ok((actor, true));
        }
        let reply = self.wait(|answer| GcsEvent::NamedActor(Box::new(spec), if_exists, answer))?;
        expect_reply!(reply, "register an actor", Reply::Registered { actor, created } => (actor, created))
    }

    /// Records that the arguments of an actor's constructor are available.
    pub fn actor_pending(&self, actor: ActorId) {
        self.push(GcsEvent::Happened(actor, ActorTransition::Pending));
    }

    /// Records that an actor's state is built.
    pub fn actor_alive(&self, actor: ActorId) {
        self.actor_built(actor, Due::Now);
    }

    /// Records that an actor's state is built. `due` tells when the event is passed on to the client.
    pub fn actor_built(&self, actor: ActorId, due: Due) {
        self.push_due(GcsEvent::Happened(actor, ActorTransition::Alive), due);
    }

    /// Registers an actor without a name.
    pub fn actor_created(&self, spec: ActorSpec, due: Due) {
        self.push_due(GcsEvent::Actor(Box::new(spec)), due);
    }

    /// Records that an actor was lost and is being restarted: its next incarnation begins.
    pub fn actor_restarting(&self, actor: ActorId) {
        self.push(GcsEvent::Happened(actor, ActorTransition::Restarting));
    }

    /// Records that an actor has failed for good, which frees its name.
    pub fn actor_dead(&self, actor: ActorId, reason: &str) {
        self.actor_died(actor, ActorDeath::RestartsSpent { message: reason.to_owned() });
    }

    /// Records the death of an actor, which frees its name.
    pub fn actor_died(&self, actor: ActorId, cause: ActorDeath) {
        self.push(GcsEvent::Happened(actor, ActorTransition::Dead(cause)));
    }

    /// Stores a checkpoint that was taken after `calls` calls. It is skipped if it is larger than [`limits::CHECKPOINT_BYTES_MAX`].
    pub fn checkpoint(&self, actor: ActorId, calls: u64, state: &[u8]) {
        if state.len() > limits::CHECKPOINT_BYTES_MAX {
            let bytes = state.len();
            let max = limits::CHECKPOINT_BYTES_MAX;
            tracing::warn!(%actor, calls, bytes, max, "a checkpoint is too large for the control store and was skipped");
            return;
        }
        let state = Bytes::copy_from_slice(state);
        self.push(GcsEvent::Happened(actor, ActorTransition::Checkpoint(calls, state)));
    }

    /// Looks up an actor. A dead actor is found as long as it is still listed.
    ///
    /// # Errors
    /// [`GcsError`].
    pub fn actor(&self, actor: ActorId) -> Result<Option<ActorInfo>, GcsError> {
        let reply = self.read(ActorRead::Get(actor))?;
        expect_reply!(reply, "get an actor", Reply::Actor(info) => info.map(|info| *info))
    }

    /// The living actor with this name.
    ///
    /// # Errors
    /// [`GcsError`].
    pub fn find_actor(&self, namespace: &str, name: &str) -> Result<Option<ActorInfo>, GcsError> {
        let namespace = Arc::from(namespace);
        let name = Arc::from(name);
        let reply = self.read(ActorRead::ByName { namespace, name })?;
        expect_reply!(reply, "find an actor", Reply::Actor(info) => info.map(|info| *info))
    }

    /// All living actors, and the latest dead ones.
    ///
    /// # Errors
    /// [`GcsError`].
    pub fn actors(&self) -> Result<Vec<ActorInfo>, GcsError> {
        self.all_pages(ActorRead::List, |reply| expect_reply!(reply, "list actors", Reply::Actors(page) => page))
    }

    /// The living detached actors that have a record. An actor with a record of a newer format is logged and left out, so that no node
    /// changes the record.
    pub fn detached_actors(&self) -> Result<Vec<DetachedActor>, GcsError> {
        let page_of = |reply| expect_reply!(reply, "list detached actors", Reply::DetachedActors(page) => page);
        let mut actors = self.all_pages(ActorRead::Detached, page_of)?;
        actors.retain(|actor| match DETACHED_FORMAT.split(&actor.root) {
            Ok(_) => true,
            Err(error) => {
                let id = actor.info.spec.id;
                tracing::error!(actor = %id, "cannot continue a detached actor: {error}");
                false
            }
        });
        Ok(actors)
    }

    /// The root and the parts of a detached actor's record.
    pub fn detached_record(&self, actor: ActorId) -> Result<(Option<Bytes>, SortedMap<u64, Bytes>), GcsError> {
        let reply = self.read(ActorRead::Root(actor))?;
        let root = expect_reply!(reply, "read a record", Reply::Value(root) => root)?;
        let page_of = |reply| expect_reply!(reply, "read a record", Reply::Parts(page) => page);
        let parts = self.all_pages(|page| ActorRead::Parts(actor, page), page_of)?;
        Ok((root, parts.into_iter().collect()))
    }

    /// Looks up a node, alive or dead.
    ///
    /// # Errors
    /// [`GcsError`].
    pub fn node_info(&self, node: NodeId) -> Result<Option<NodeInfo>, GcsError> {
        let reply = self.read(NodeRead::Get(node))?;
        expect_reply!(reply, "get a node", Reply::Node(info) => info.map(|info| *info))
    }

    /// All nodes, including dead ones.
    ///
    /// # Errors
    /// [`GcsError`].
    pub fn nodes(&self) -> Result<Vec<NodeInfo>, GcsError> {
        self.all_pages(NodeRead::List, |reply| expect_reply!(reply, "list nodes", Reply::Nodes(page) => page))
    }

    /// All jobs, including finished ones.
    ///
    /// # Errors
    /// [`GcsError`].
    pub fn jobs(&self) -> Result<Vec<JobInfo>, GcsError> {
        self.all_pages(JobRead::List, |reply| expect_reply!(reply, "list jobs", Reply::Jobs(page) => page))
    }

    /// Looks up a placement group. A removed group is found as long as it is still listed.
    ///
    /// # Errors
    /// [`GcsError`].
    pub fn group(&self, group: PlacementGroupId) -> Result<Option<PlacementGroupInfo>, GcsError> {
        let reply = self.read(GroupRead::Get(group))?;
        expect_reply!(reply, "get a placement group", Reply::PlacementGroup(info) => info.map(|info| *info))
    }

    /// All placement groups, including the latest removed ones.
    ///
    /// # Errors
    /// [`GcsError`].
    pub fn groups(&self) -> Result<Vec<PlacementGroupInfo>, GcsError> {
        self.all_pages(
            GroupRead::List,
            |reply| expect_reply!(reply, "list placement groups", Reply::PlacementGroups(page) => page),
        )
    }

    /// Records the end of a job. The job itself is added when the client starts.
    pub fn job_finished(&self, job: JobId, outcome: JobOutcome) {
        self.record(JobWrite::Finish { job, outcome });
    }

    /// Records a new placement group.
    pub fn group_created(&self, spec: PlacementGroupSpec) {
        self.record(GroupWrite::Create(Box::new(spec)));
    }

    /// Records the nodes of a placement group, one for each bundle.
    pub fn group_placed(&self, group: PlacementGroupId, nodes: Vec<NodeId>) {
        self.record(GroupWrite::Place { group, nodes });
    }

    /// Records that a placement group has lost its bundles on a node.
    pub fn group_lost_node(&self, group: PlacementGroupId, node: NodeId) {
        self.record(GroupWrite::LoseNode { group, node });
    }

    /// Records the removal of a placement group.
    pub fn group_removed(&self, group: PlacementGroupId) {
        self.push(GcsEvent::GroupRemoved(group));
    }

    /// All items of a listing.
    pub(super) fn all_pages<T, R: Into<Read>>(
        &self,
        read: impl Fn(PageRequest) -> R,
        page_of: impl Fn(Reply) -> Result<Page<T>, GcsError>,
    ) -> Result<Vec<T>, GcsError> {
        let mut all = Vec::new();
        let mut after = None;
        loop {
            let request = read(PageRequest { after, ..PageRequest::default() });
            let reply = self.read(request)?;
            let page = page_of(reply)?;
            all.extend(page.items);
            after = page.next;
            if after.is_none() {
                return Ok(all);
            }
        }
    }
}
