//! The writes of the control store that a10b2ba6 has.

use std::time::Duration;

use actinic_gcs::{spec::*, tables::*, ActorId, NodeId};

use super::tables::{self, actor, all, step, task, LOCATION, NODE};

pub(crate) fn writes() -> Vec<Write> {
    let manager = NodeId(2);
    let register = |id, overflow| {
        let spec = ActorSpec { overflow, owner: Some(ActorLocation { node: manager, ..LOCATION }), ..*actor(id) };
        ActorWrite::Register { spec: Box::new(spec), if_exists: IfExists::Fail }
    };
    let change = RecordChange { root: Some("root".into()), parts: vec![(0, Some("part".into())), (1, None)] };
    let actors = [
        register(30, OverflowPolicy::DropOldest),
        register(32, OverflowPolicy::Block(Duration::from_millis(1_500))),
        ActorWrite::Save { actor: ActorId(30), manager, change },
        ActorWrite::TakeOver { actor: ActorId(30), from: manager, to: NODE },
        step(10, ActorStep::Moving),
    ];
    let batch = KeyValueWrite::Batch {
        namespace: "shop".into(),
        guard: "colour".into(),
        expected: Some("green".into()),
        deletes: vec![("a".into(), "b".into())],
        puts: vec![("shape".into(), "round".into())],
    };
    let fallback = task(45, SchedulingStrategy::LabelFallback(vec![LabelSelector::default()]), TaskKind::Plain);
    [tables::writes(), all(actors), all([batch]), all([TaskWrite::Put(vec![fallback])])].concat()
}
