//! Each write of the control store that 61661cfb has, with fixed ids and times. Neighbouring fields have different values.

use std::{path::Path, sync::Arc};

use actinic_gcs::{
    replica::{Bootstrap, DiskCore, DiskJob, Position},
    shard::{ClientId, ShardLimits},
    spec::*,
    store::{RocksOptions, RocksStore, StoreIdentity},
    tables::*,
    ActorId, FunctionId, JobId, Millis, NodeId, ObjectId, PlacementGroupId, ResourceSet, TaskId, WorkerId,
};
use serde_json::{from_value, json};

// Its name differs between releases.
use crate::SingleReplica;

const IDENTITY: StoreIdentity = StoreIdentity { cluster: 0, shard: 0, replica: 1 };
pub(crate) const NODE: NodeId = NodeId(1);
const JOB: JobId = JobId(1);
const OBJECT: ObjectId = ObjectId { task: TaskId(40), index: 2 };
pub(crate) const LOCATION: ActorLocation = ActorLocation { node: NODE, worker: WorkerId(9) };

/// Writes two stores: `log` has the writes only in its log, as after a crash, and `tables` has them in its tables too.
pub(crate) fn write(folder: &Path, writes: &[Write]) {
    let open = |name| RocksStore::open(&folder.join(name), IDENTITY, RocksOptions::default()).unwrap();
    for name in ["log", "tables"] {
        let mut replica = SingleReplica::open(open(name), ClientId(7), ShardLimits::default()).unwrap();
        for (at, write) in (1_000..).zip(writes) {
            replica.ask(Millis(at), write.clone()).unwrap().unwrap_or_else(|error| panic!("{write:?}: {error}"));
        }
        // Most of the repetitions are refused, and the errors are stored as replies.
        for (at, write) in (2_000..).zip(writes) {
            drop(replica.ask(Millis(at), write.clone()).unwrap());
        }
    }
    applied(open("tables")).reclaim().unwrap();
}

/// The store of a sole replica, with its whole log applied to its tables.
pub(crate) fn applied(store: RocksStore) -> RocksStore {
    let (mut disk, recovered) = DiskCore::open(store, &Bootstrap::Join, ShardLimits::default()).unwrap();
    for entry in recovered.entries {
        if entry.index > recovered.position.index && !entry.data.is_empty() {
            let position = Position { index: entry.index, term: entry.term, ..recovered.position.clone() };
            disk.run([DiskJob::Apply { entries: vec![entry], position, answer: false }], &mut Vec::new()).unwrap();
        }
    }
    disk.sanity_check().unwrap();
    disk.into_store().unwrap()
}

pub(crate) fn writes() -> Vec<Write> {
    [nodes(), jobs(), actors(), history(), tasks(), objects(), groups(), values(), events()].concat()
}

pub(crate) fn all<W: Into<Write>>(writes: impl IntoIterator<Item = W>) -> Vec<Write> {
    writes.into_iter().map(Into::into).collect()
}

fn resources() -> ResourceSet {
    ResourceSet::new().with("CPU", 1.5).with("disk", 3.0)
}

fn nodes() -> Vec<Write> {
    let spec = |id| NodeSpec {
        id: NodeId(id),
        address: "127.0.0.1:7000".into(),
        hostname: "host".into(),
        head: id == 1,
        resources: resources(),
        labels: [("zone".into(), "a".into())].into(),
        object_store_bytes: 1 << 30,
        shared_memory: Some(5),
    };
    let registered = (1..5).map(|id| NodeWrite::Register { node: Box::new(spec(id)), lease_ms: 9_000 });
    let causes = (2..).zip([NodeDeath::Left, NodeDeath::LeaseExpired, NodeDeath::ConnectionLost]);
    let dead = causes.map(|(id, cause)| NodeWrite::MarkDead { node: NodeId(id), cause, lease_until: None });
    all(registered.chain(dead).chain([NodeWrite::Heartbeat { node: NODE, lease_ms: 8_000 }]))
}

fn jobs() -> Vec<Write> {
    let spec = |id| JobSpec {
        id: JobId(id),
        driver_node: NODE,
        namespace: "shop".into(),
        entrypoint: "main".into(),
        executable: Some(Executable { content_hash: [3; 32], size_bytes: 4, object: OBJECT }),
        metadata: [("team".into(), "b".into())].into(),
    };
    let added = (1..6).flat_map(|id| [JobWrite::NextId, JobWrite::Add(Box::new(spec(id)))]);
    let failed = JobOutcome::Failed { message: "failed".into() };
    let outcomes = (2..).zip([JobOutcome::Succeeded, failed, JobOutcome::DriverLost, JobOutcome::Stopped]);
    all(added.chain(outcomes.map(|(id, outcome)| JobWrite::Finish { job: JobId(id), outcome })))
}

/// From JSON, since no struct literal fits all releases.
pub(crate) fn actor(id: u128) -> Box<ActorSpec> {
    let is_even = id.is_multiple_of(2);
    let spec = json!({
        "id": ActorId(id), "class": FunctionId(51), "class_name": "Tally", "creation_task": TaskId(41),
        "name": format!("tally-{id}"), "namespace": "shop",
        "lifetime": if is_even { Lifetime::Detached } else { Lifetime::Job(JOB) },
        "max_restarts": Limit::Unlimited, "max_task_retries": Limit::AtMost(2), "max_concurrency": 3,
        "max_pending_calls": Limit::AtMost(4), "checkpoint_every": is_even.then_some(1), "resources": resources(),
        "owner": is_even.then_some(LOCATION),
    });
    from_value(spec).unwrap()
}

pub(crate) fn step(id: u128, step: ActorStep) -> ActorWrite {
    ActorWrite::Step { actor: ActorId(id), incarnation: 0, step }
}

fn actors() -> Vec<Write> {
    let mut writes = all((10..22).map(|id| ActorWrite::Register { spec: actor(id), if_exists: IfExists::Fail }));
    writes.push(ActorWrite::Register { spec: actor(22), if_exists: IfExists::Get }.into());
    writes.extend(all((10..13).map(|id| step(id, ActorStep::PendingCreation))));
    writes.extend(all([step(10, ActorStep::Alive(LOCATION)), step(11, ActorStep::Restarting)]));
    let deaths = [
        ActorDeath::Killed,
        ActorDeath::Killed,
        ActorDeath::Exited,
        ActorDeath::OutOfScope,
        ActorDeath::JobFinished,
        ActorDeath::OwnerDied,
        ActorDeath::CreationFailed { message: "failed".into() },
        ActorDeath::RestartsSpent { message: "spent".into() },
    ];
    writes.extend(all((13..).zip(deaths).map(|(id, death)| step(id, ActorStep::Dead(death)))));
    writes.push(ActorWrite::Delete(ActorId(13)).into());
    writes
}

fn history() -> Vec<Write> {
    let incarnation = 0;
    let call = |sequence| CallEntry { task: TaskId(42), caller: TaskId(43), sequence };
    let states =
        [(ActorId(10), CheckpointState::Inline("state".into())), (ActorId(12), CheckpointState::Object(OBJECT))];
    let saved = states.into_iter().flat_map(|(actor, state)| {
        [
            HistoryWrite::Open { actor, incarnation },
            HistoryWrite::Append { actor, incarnation, at: 0, calls: (0..4).map(call).collect() },
            HistoryWrite::Checkpoint { actor, incarnation, through: 2, state },
            HistoryWrite::Trim { actor, incarnation, below: 1 },
        ]
    });
    all(saved.chain([HistoryWrite::Drop(ActorId(14))]))
}

pub(crate) fn task(id: u128, scheduling: SchedulingStrategy, kind: TaskKind) -> Arc<TaskSpec> {
    Arc::new(TaskSpec {
        id: TaskId(id),
        parent: TaskId(39),
        job: JOB,
        function: FunctionId(50),
        name: "square".into(),
        args: vec![TaskArg::Inline("arg".into()), TaskArg::Object(OBJECT), TaskArg::Objects(vec![OBJECT])].into(),
        num_returns: 3,
        demand: Arc::new(resources()),
        max_retries: Limit::AtMost(5),
        retry_exceptions: true,
        scheduling,
        kind,
    })
}

fn tasks() -> Vec<Write> {
    let actor = ActorId(10);
    let hard = json!({ "a": { "In": ["x"] }, "b": { "NotIn": ["y"] } });
    let labels = json!({ "NodeLabels": { "hard": hard, "soft": { "c": "Exists", "d": "Absent" } } });
    let specs = vec![
        task(40, from_value(labels).unwrap(), TaskKind::Plain),
        task(41, SchedulingStrategy::Spread, TaskKind::ActorCreation { actor }),
        task(42, SchedulingStrategy::Default, TaskKind::ActorCall { actor, sequence: 6, previous: Some(TaskId(41)) }),
        task(43, SchedulingStrategy::NodeAffinity { node: NODE, soft: true }, TaskKind::Plain),
        task(44, SchedulingStrategy::PlacementGroup { group: PlacementGroupId(60), bundle: Some(0) }, TaskKind::Plain),
    ];
    let kinds = (50..).zip([FunctionKind::Task, FunctionKind::ActorClass, FunctionKind::Method]);
    let function =
        |(id, kind)| FunctionInfo { id: FunctionId(id), name: "square".into(), signature: "u64".into(), kind };
    let functions = kinds.map(function).map(FunctionWrite::Put);
    [all(functions), all([TaskWrite::Put(specs), TaskWrite::Delete(vec![TaskId(43)])])].concat()
}

fn objects() -> Vec<Write> {
    let other = ObjectId { index: 1, ..OBJECT };
    all([
        ObjectWrite::AddLocation { object: OBJECT, node: NODE, size_bytes: 70 },
        ObjectWrite::SetOwner { object: OBJECT, owner: Owner::Process { node: NODE, worker: Some(WorkerId(9)) } },
        ObjectWrite::SetOwner { object: other, owner: Owner::Gcs },
        ObjectWrite::SetSize { object: other, size_bytes: 71 },
        ObjectWrite::RemoveLocation { object: other, node: NODE },
        ObjectWrite::Delete(other),
    ])
}

fn groups() -> Vec<Write> {
    use PlacementStrategy::{Pack, Spread, StrictPack, StrictSpread};
    let spec = |(id, strategy)| PlacementGroupSpec {
        id: PlacementGroupId(id),
        name: Some(format!("group-{id}").into()),
        strategy,
        bundles: vec![resources()],
        lifetime: Lifetime::Job(JOB),
    };
    let specs = (60..).zip([Pack, Spread, StrictPack, StrictSpread, Pack]).map(spec);
    all(specs.map(Box::new).map(GroupWrite::Create).chain([
        GroupWrite::Place { group: PlacementGroupId(60), nodes: vec![NODE] },
        GroupWrite::Place { group: PlacementGroupId(61), nodes: vec![NODE] },
        GroupWrite::LoseNode { group: PlacementGroupId(61), node: NODE },
        GroupWrite::Remove(PlacementGroupId(62)),
        GroupWrite::Remove(PlacementGroupId(64)),
        GroupWrite::Delete(PlacementGroupId(64)),
    ]))
}

fn values() -> Vec<Write> {
    let expected = Some("red".into());
    all([
        KeyValueWrite::Put { namespace: "shop".into(), key: "colour".into(), value: "red".into(), overwrite: true },
        KeyValueWrite::CompareAndSwap {
            namespace: "shop".into(),
            key: "colour".into(),
            expected,
            new: Some("green".into()),
        },
        KeyValueWrite::Delete { namespace: "shop".into(), key: "size".into() },
    ])
}

fn events() -> Vec<Write> {
    let subjects = [
        Subject::Cluster,
        Subject::Node(NODE),
        Subject::Job(JOB),
        Subject::Task(TaskId(40)),
        Subject::Actor(ActorId(10)),
        Subject::Object(OBJECT),
        Subject::PlacementGroup(PlacementGroupId(60)),
    ];
    let severities = [Severity::Info, Severity::Warning, Severity::Error].into_iter().cycle();
    let event = |(severity, subject)| Event {
        at: Millis(80),
        node: NODE,
        severity,
        subject,
        label: "label".into(),
        message: "message".into(),
    };
    all([EventWrite::Push(severities.zip(subjects).map(event).collect())])
}
