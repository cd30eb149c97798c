//! Replaces the core worker in builds without the feature `cluster`.
//!
//! This module lists what the API needs of a core worker, on uninhabited types. [`CoreWorker::of`] always returns `None`, so the
//! compiler removes the branches for a cluster, and those branches need no `cfg`.

use std::{any::Any, io, num::NonZeroU64, sync::Arc, time::Duration};

use actinic_gcs::{spec, ActorId, NodeId, ObjectId, PlacementGroupId, ResourceSet, TaskId};

use crate::{
    data::codec::{AnyRef, Encoded},
    error::TaskError,
    placement::GroupRequest,
    protocol::{ClusterStatus, ExecutableHash, HostActor, LinkedActor, ProcessId, Query, QueryResult, WireActor},
    runtime::{
        actor::{timer::Tick, TimerHandle},
        cluster_port::ClusterPort,
        engine::Engine,
        remote_object::RemoteObject,
        task::{Object, Task, TaskHead},
        WireForm,
    },
    store::draft::Draft,
};

/// Implements the given methods for an uninhabited type.
macro_rules! unreachable_methods {
    ($name:ident { $(fn $method:ident($($parameter:ty),*) $(-> $result:ty)?;)* }) => {
        #[allow(clippy::must_use_candidate, clippy::missing_errors_doc)]
        impl $name {
            $(pub fn $method(&self, $(_: $parameter),*) $(-> $result)? {
                match *self {}
            })*
        }
    };
}

pub type ActorImporter = fn(&Arc<CoreWorker>, HostActor) -> Result<(), TaskError>;

#[derive(Clone, Copy, Debug)]
pub struct NoAnswer;

pub struct CoreWorker {
    pub link: Part,
    pub peers: Part,
    pub values: Part,
    pub queries: Part,
    pub groups: Part,
    pub lineage: Part,
    pub children: Part,
    pub submitter: Part,
    pub actors: Part,
    pub host: Part,
    pub idle: Part,
}

impl CoreWorker {
    #[inline]
    pub fn of(_: &Engine) -> Option<Arc<Self>> {
        None
    }

    #[inline]
    pub fn from_port(_: Arc<dyn ClusterPort>) -> Option<Arc<Self>> {
        None
    }

    pub fn cancel(&self, _: &TaskHead) {}

    pub fn cancel_forwarded(&self, _: &TaskHead, _: ActorId) {}

    pub fn remove_group(&self, _: PlacementGroupId) {}
}

/// Any part of the core worker.
pub enum Part {}

unreachable_methods!(Part {
    fn is_gone() -> bool;
    fn executable() -> ExecutableHash;
    fn status() -> Result<ClusterStatus, TaskError>;
    fn node_lost() -> std::future::Pending<String>;

    fn break_connections();
    fn put(&Arc<Engine>, ObjectId, Encoded) -> Result<Arc<RemoteObject>, TaskError>;
    fn draft(&Arc<Engine>, usize) -> Option<Draft>;
    fn query(&[(ProcessId, Query)]) -> Vec<Option<QueryResult>>;

    fn create(spec::PlacementGroupSpec, GroupRequest, Box<dyn FnOnce(Result<(), TaskError>)>);
    fn detach(PlacementGroupId);
    fn owns_group(PlacementGroupId) -> bool;

    fn bytes() -> u64;
    fn cancel_origin(ObjectId);
    fn inherit(&WireForm);
    fn cancel_children_of(TaskId);
    fn force_at_worker(TaskId);

    fn has_ended(ActorId) -> bool;
    fn is_watched_unheld(ActorId) -> bool;
    fn link_actors([LinkedActor; 2], bool) -> Result<(), NoAnswer>;
    fn on_supervisor_stopped(ActorId);
    fn withdraw_call(&TaskHead, ActorId);

    fn confirms_end(&actor_client::RemoteActor) -> bool;
    fn end_task_if_stuck(&Arc<dyn Task>);
    fn linked_hosted(ActorId) -> Option<LinkedActor>;
    fn owner_of_hosted(ActorId) -> Option<ProcessId>;
    fn share_hosted(ActorId) -> Option<Result<Arc<actor_client::RemoteActor>, TaskError>>;

    fn has_cpu() -> bool;
    fn hosts_actors() -> bool;
});

pub mod actor_client {
    use super::*;

    pub enum RemoteActor {}

    impl RemoteActor {
        #[inline]
        pub fn of_ref(_: &AnyRef) -> Option<Arc<Self>> {
            None
        }
    }

    unreachable_methods!(RemoteActor {
        fn id() -> ActorId;
        fn wire() -> &WireActor;
        fn linked() -> LinkedActor;
        fn engine() -> Option<Arc<Engine>>;
        fn engine_other_than(&Engine) -> Option<Arc<Engine>>;

        fn add_handle();
        fn remove_handle();
        fn downgrade() -> WeakRemoteActor;
        fn into_ref() -> AnyRef;

        fn call(Arc<dyn Task>, TaskId, bool);
        fn call_ready(&TaskHead, TaskId);
        fn forward(Arc<dyn Task>, TaskId);
        fn on_cancelled_call(&TaskHead);
        fn take_refusal(&TaskHead) -> Option<TaskError>;
        fn start_timer((Duration, bool), Tick) -> TimerHandle;

        fn end(&str, bool);
        fn free_name();
        fn on_death(Box<dyn FnOnce(Result<crate::supervision::Exit, TaskError>)>);
        fn on_stop();
        fn restart(&str);

        fn delays_drain() -> bool;
        fn demand() -> ResourceSet;
        fn gpus() -> Vec<u32>;
        fn has_status() -> bool;
        fn is_alive() -> bool;
        fn is_ended() -> bool;
        fn is_granted() -> bool;
        fn is_pending() -> bool;
        fn is_restarting() -> bool;
        fn is_stopping() -> bool;
        fn is_unavailable() -> bool;
        fn load() -> (usize, usize);
        fn node() -> Option<NodeId>;
    });

    #[derive(Clone)]
    pub struct WeakRemoteActor(std::convert::Infallible);

    impl WeakRemoteActor {
        pub fn upgrade(&self) -> Result<Option<Arc<RemoteActor>>, NoAnswer> {
            match self.0 {}
        }
    }
}

pub mod neighbours {
    use super::*;

    pub enum Neighbours {}

    unreachable_methods!(Neighbours {
        fn send(&[u8]) -> usize;
        fn flush() -> bool;
        fn receive(&mut [u8]) -> io::Result<usize>;
        fn watch(bool, bool, Box<dyn Send>) -> io::Result<Box<dyn Any>>;
    });

    pub struct RingListener {
        pub address: String,
        _never: Part,
    }

    impl RingListener {
        pub fn bind(link: &Part, _peers: &Part) -> Option<Self> {
            match *link {}
        }

        pub fn connect(self, _: String, _: usize, _: Box<dyn FnOnce(io::Result<Neighbours>)>) {}
    }
}

/// Without a cluster, no object is computed again, so no object has a fingerprint.
#[derive(Default)]
pub struct FingerprintHasher(std::hash::DefaultHasher);

impl std::hash::Hasher for FingerprintHasher {
    fn write(&mut self, bytes: &[u8]) {
        self.0.write(bytes);
    }

    fn finish(&self) -> u64 {
        self.0.finish()
    }
}

impl FingerprintHasher {
    #[inline]
    pub fn is_needed(_: &Engine) -> bool {
        false
    }

    #[inline]
    pub fn of_result(_: &TaskHead, _: u32) -> Option<NonZeroU64> {
        None
    }

    pub fn add_value(&mut self, _: &WireForm) -> Option<()> {
        None
    }

    pub fn add_object(&mut self, _: &Arc<dyn Object>) -> Option<()> {
        None
    }

    pub fn into_hash(self) -> NonZeroU64 {
        NonZeroU64::MIN
    }
}

/// Without a cluster, no thread reads from a node.
pub mod user_code {
    #[inline]
    pub fn is_node_reader() -> bool {
        false
    }

    pub fn drop_elsewhere(_values: Box<dyn Send>) {}
}
