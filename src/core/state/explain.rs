//! Says in sentences what a task, object, actor or placement group does or waits for.

use super::{
    not_found, ActorRow, ActorState, EntityRow, NodeRow, PlacementGroupRow, Result, State, StateQuery, TaskRow,
};

/// The maximum number of matches of each kind that are explained. A short id can match many.
const SUBJECTS_MAX: usize = 5;

fn about_task(task: &TaskRow) -> String {
    let TaskRow { id, name, attempt, worker, .. } = task;
    let attempt = if *attempt > 0 { format!(", attempt {}", attempt + 1) } else { String::new() };
    let detail = task.detail.as_ref().map(|detail| format!(": {detail}")).unwrap_or_default();
    format!("task {:.8} (`{name}`{attempt}) is {} in process {worker}{detail}", id.to_string(), task.state.name())
}

impl State {
    /// Explains the tasks, actors, entities and placement groups with an id that begins with `id`. An object is explained by its task.
    ///
    /// # Errors
    /// If nothing has such an id. The event of a finished task may have been dropped.
    pub fn explain(&self, id: &str) -> Result<Vec<String>> {
        let object = id;
        let id = id.split(':').next().unwrap_or(id);
        let few = || StateQuery::new().limit(SUBJECTS_MAX);
        let tasks = self.with_id(id, few().sort("-attempt"))?;
        let mut lines: Vec<String> = tasks.rows.iter().map(about_task).collect();
        let mut needs_resources = false;
        let actors = self.with_id::<ActorRow>(id, few())?;
        for actor in actors.rows {
            let ActorRow { id, class, state, waiting, running, restarts, .. } = &actor;
            let detail = match &actor.detail {
                Some(detail) => detail.clone(),
                None => format!("{running} calls run, {waiting} wait, {restarts} restarts"),
            };
            lines.push(format!("actor {:.8} (`{class}`) is {state}: {detail}", id.to_string()));
            let busy = few().filter(format!("actor={id}")).filter("state=waiting|running");
            let calls = self.list::<TaskRow>(&busy)?;
            lines.extend(calls.rows.iter().map(about_task));
            if matches!(state, ActorState::PendingCreation | ActorState::Restarting) {
                needs_resources = true;
            }
        }
        let entities = self.list::<EntityRow>(&few().filter(format!("actor={id}")))?;
        for entity in entities.rows {
            let EntityRow { class, key, actor, worker, waiting, running, .. } = &entity;
            lines.push(format!("entity {class}({key}) is in process {worker}: {running} calls run, {waiting} wait"));
            let busy = few().filter(format!("actor={actor}")).filter("state=waiting|running");
            let calls = self.list::<TaskRow>(&busy)?;
            lines.extend(calls.rows.iter().map(about_task));
        }
        let groups = self.with_id::<PlacementGroupRow>(id, few())?;
        for group in groups.rows {
            let placed = group.nodes.iter().flatten().count();
            let total = group.bundles.len();
            let id = group.id.to_string();
            let state = &group.state;
            lines.push(format!("placement group {id:.8} is {state}: {placed} of {total} bundles have a node"));
            if placed < total && state != "REMOVED" {
                needs_resources = true;
            }
        }
        if needs_resources {
            let nodes = self.list::<NodeRow>(&few().filter("state!=dead"))?;
            for node in nodes.rows {
                let detail = node.detail.map(|detail| format!("; waiting there: {detail}")).unwrap_or_default();
                lines.push(format!("node {} has free: {}{detail}", node.id.short(), node.free));
            }
        }
        if lines.is_empty() {
            // An object of `put` has no task.
            let held = self.list::<super::ObjectRow>(&few().filter(format!("id={object}")))?.rows;
            lines.extend(held.iter().map(|row| format!("object {} is ready, with {} bytes", row.id, row.size_bytes)));
            lines.dedup();
        }
        if lines.is_empty() {
            return Err(not_found("task, actor or placement group", id, &tasks.warnings));
        }
        Ok(lines)
    }
}
