//! Says in sentences what a task, object, actor or placement group does or waits for.

use super::{
    not_found, ActorRow, ActorState, EntityRow, NodeRow, PlacementGroupRow, Result, State, StateQuery, TaskRow,
};

/// The maximum number of matches of each kind that are explained. A short id can match many.
const SUBJECTS_MAX: usize = 5;

fn few_rows() -> StateQuery {
    StateQuery::new().limit(SUBJECTS_MAX)
}

fn about_task(task: &TaskRow) -> String {
    let TaskRow { id, name, attempt, worker, .. } = task;
    let attempt_note = if *attempt > 0 { format!(", attempt {}", attempt + 1) } else { String::new() };
    let detail = task.detail.as_ref().map(|detail| format!(": {detail}")).unwrap_or_default();
    format!("task {:.8} (`{name}`{attempt_note}) is {} in process {worker}{detail}", id.to_string(), task.state.name())
}

impl State {
    /// Explains the tasks, actors, entities and placement groups with an id that begins with `id`. An object is explained by its task.
    ///
    /// # Errors
    /// If nothing has such an id. The event of a finished task may have been dropped.
    pub fn explain(&self, id: &str) -> Result<Vec<String>> {
        let whole_id = id;
        // In the id of an object, the part before the colon is the id of its task.
        let id = whole_id.split_once(':').map_or(whole_id, |(task_id, _)| task_id);
        let tasks = self.with_id(id, few_rows().sort("-attempt"))?;
        let mut lines: Vec<String> = tasks.rows.iter().map(about_task).collect();
        let mut needs_resources = false;
        let actors = self.with_id::<ActorRow>(id, few_rows())?;
        for actor in actors.rows {
            let ActorRow { class, state, waiting, running, restarts, .. } = &actor;
            let detail = match &actor.detail {
                Some(detail) => detail.clone(),
                None => format!("{running} calls run, {waiting} wait, {restarts} restarts"),
            };
            lines.push(format!("actor {:.8} (`{class}`) is {state}: {detail}", actor.id.to_string()));
            let calls = self.open_calls_of(&actor.id)?;
            lines.extend(calls.iter().map(about_task));
            if matches!(state, ActorState::PendingCreation | ActorState::Restarting) {
                needs_resources = true;
            }
        }
        let entities = self.list::<EntityRow>(&few_rows().filter(format!("actor={id}")))?;
        for entity in entities.rows {
            let EntityRow { class, key, actor, worker, waiting, running, .. } = &entity;
            lines.push(format!("entity {class}({key}) is in process {worker}: {running} calls run, {waiting} wait"));
            let calls = self.open_calls_of(actor)?;
            lines.extend(calls.iter().map(about_task));
        }
        let groups = self.with_id::<PlacementGroupRow>(id, few_rows())?;
        for group in groups.rows {
            let placed = group.nodes.iter().flatten().count();
            let total = group.bundles.len();
            let group_id = group.id.to_string();
            let state = &group.state;
            lines.push(format!("placement group {group_id:.8} is {state}: {placed} of {total} bundles have a node"));
            if placed < total && state != "REMOVED" {
                needs_resources = true;
            }
        }
        if needs_resources {
            let nodes = self.list::<NodeRow>(&few_rows().filter("state!=dead"))?;
            for node in nodes.rows {
                let detail = node.detail.map(|detail| format!("; waiting there: {detail}")).unwrap_or_default();
                lines.push(format!("node {} has free: {}{detail}", node.id.short(), node.free));
            }
        }
        if lines.is_empty() {
            // An object of `put` has no task.
            let held = self.list::<super::ObjectRow>(&few_rows().filter(format!("id={whole_id}")))?.rows;
            lines.extend(held.iter().map(|row| format!("object {} is ready, with {} bytes", row.id, row.size_bytes)));
            lines.dedup();
        }
        if lines.is_empty() {
            let what = if tasks.dropped > 0 {
                "actor or placement group, and none of the tasks that are still recorded,"
            } else {
                "task, actor or placement group"
            };
            return Err(not_found(what, id, &tasks.warnings));
        }
        Ok(lines)
    }

    /// Some of the waiting and running calls of the actor with this id.
    fn open_calls_of(&self, actor: &dyn std::fmt::Display) -> Result<Vec<TaskRow>> {
        let query = few_rows().filter(format!("actor={actor}")).filter("state=waiting|running");
        Ok(self.list::<TaskRow>(&query)?.rows)
    }
}
