//! Describes the waits of a replica's requests, actors and calls, for the report of a run that makes no progress.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use actinic_actors::runtime::{task::TaskState, task_registry};

use super::Process;
use crate::{
    message::system::MessageSystem,
    simulation::{trace::time_of_day, world::World},
};

impl Process {
    /// Returns one line for the open requests, one for each type of busy plain actor, and one for each kind of unfinished call.
    pub(in crate::simulation) fn describe_waits(self: &Rc<Self>, world: &World) -> Vec<String> {
        if !self.is_alive() {
            return Vec::new();
        }
        let mut waits = Vec::new();
        match self.requests.borrow().as_slice() {
            [] => {}
            [began] => waits.push(format!("a request has waited since {}", time_of_day(*began))),
            requests => waits.push(format!("{} requests wait, one since {}", requests.len(), time_of_day(requests[0]))),
        }
        let mut actors = self.on_arbiter(world, || MessageSystem::of(&self.runtime.engine).busy_types());
        actors.sort_unstable();
        for of_one_type in actors.chunk_by(|one, other| one == other) {
            let actor = of_one_type[0];
            let wait = match of_one_type.len() {
                1 => format!("the actor `{actor}` is in `ctx.wait`, or owes an answer"),
                count => format!("{count} actors `{actor}` are in `ctx.wait`, or owe an answer"),
            };
            waits.push(wait);
        }
        waits.extend(self.describe_calls());
        waits.iter().map(|wait| format!("on replica {}, {wait}", self.number)).collect()
    }

    fn describe_calls(&self) -> Vec<String> {
        let tasks = task_registry::snapshot(self.runtime.engine.tag);
        let open: Vec<_> =
            tasks.iter().map(|task| task.head()).filter(|call| call.state() != TaskState::Done).collect();
        // A call of an entity has two tasks with the same name: the caller's task and the host's task.
        let mut waits: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
        for call in &open {
            let waits_of_call = waits.entry(*call.function()).or_default();
            if call.has_begun() {
                if let Some(child) = open.iter().find(|other| other.parent == call.id) {
                    waits_of_call.insert(format!("for its call `{}`", *child.function()));
                }
            } else if let Some(ahead) = open.iter().find(|other| other.actor() == call.actor() && other.has_begun()) {
                waits_of_call.insert(format!("behind `{}`", *ahead.function()));
            }
        }
        let mut lines = Vec::new();
        for (call, waits_of_call) in waits {
            if waits_of_call.is_empty() {
                lines.push(format!("the call `{call}` has not ended"));
            } else {
                let reasons = Vec::from_iter(waits_of_call).join(", and ");
                lines.push(format!("the call `{call}` waits {reasons}"));
            }
        }
        lines
    }
}
