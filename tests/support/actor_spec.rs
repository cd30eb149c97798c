//! The specification of an actor, for unit tests of the control store and its clients.

use actinic_gcs::{
    spec::{ActorSpec, Lifetime, Limit},
    ActorId, FunctionId, JobId, ResourceSet, TaskId,
};

pub(crate) fn spec(number: u64, name: Option<&str>) -> ActorSpec {
    let creation_task = TaskId::driver(JobId(1)).child(number);
    ActorSpec {
        id: ActorId::of_creation(creation_task),
        class: FunctionId(1),
        class_name: "Counter".into(),
        creation_task,
        name: name.map(Into::into),
        namespace: "default".into(),
        lifetime: Lifetime::Job(JobId(1)),
        max_restarts: Limit::Unlimited,
        max_task_retries: Limit::NEVER,
        max_concurrency: 1,
        max_pending_calls: Limit::Unlimited,
        overflow: Default::default(),
        checkpoint_every: None,
        resources: ResourceSet::new(),
        owner: None,
    }
}
