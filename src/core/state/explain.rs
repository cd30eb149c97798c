//! Says in sentences what a task, object, actor or placement group does or waits for.

use super::{
    not_found, ActorRow, ActorState, EntityRow, NodeRow, PlacementGroupRow, Result, State, StateQuery, TaskRow,
};

/// The number of subjects of each kind that are explained, if an id is short.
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
        for actor in self.with_id::<ActorRow>(id, few())?.rows {
            let ActorRow { id, class, state, waiting, running, restarts, .. } = &actor;
            let detail = match &actor.detail {
                Some(detail) => detail.clone(),
                None => format!("{running} calls run, {waiting} wait, {restarts} restarts"),
            };
            lines.push(format!("actor {:.8} (`{class}`) is {state}: {detail}", id.to_string()));
            let busy = few().filter(format!("actor={id}")).filter("state=waiting|running");
            lines.extend(self.list::<TaskRow>(&busy)?.rows.iter().map(about_task));
            needs_resources |= matches!(state, ActorState::PendingCreation | ActorState::Restarting);
        }
        for entity in self.list::<EntityRow>(&few().filter(format!("actor={id}")))?.rows {
            let EntityRow { class, key, actor, worker, waiting, running, .. } = &entity;
            lines.push(format!("entity {class}({key}) is in process {worker}: {running} calls run, {waiting} wait"));
            let busy = few().filter(format!("actor={actor}")).filter("state=waiting|running");
            lines.extend(self.list::<TaskRow>(&busy)?.rows.iter().map(about_task));
        }
        for group in self.with_id::<PlacementGroupRow>(id, few())?.rows {
            let placed = group.nodes.iter().flatten().count();
            let all = group.bundles.len();
            let id = group.id.to_string();
            let state = &group.state;
            lines.push(format!("placement group {id:.8} is {state}: {placed} of {all} bundles have a node"));
            needs_resources |= placed < all && state != "REMOVED";
        }
        if needs_resources {
            for node in self.list::<NodeRow>(&few().filter("state!=dead"))?.rows {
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
