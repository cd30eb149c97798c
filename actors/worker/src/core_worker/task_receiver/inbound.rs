//! The table of unanswered tasks and calls of other processes.
//!
//! Most tasks are never looked up by their id, and a hash table would cost each of them a cache miss. So the index by id exists only
//! from the first lookup until the table is empty again.

use std::{num::NonZeroU64, sync::Weak, time::Instant};

use actinic_actors_engine::runtime::task::Task;
use actinic_actors_wire::protocol::ProcessId;
use actinic_gcs::TaskId;
use rustc_hash::FxHashMap;
use slab::Slab;
use smallvec::SmallVec;

use crate::core_worker::task_replies::ReplyTo;

/// One run of a task. A task that was lost in transit may arrive again under another lease while its first run continues.
pub(super) struct Execution {
    pub(super) id: TaskId,
    pub(super) to: ReplyTo,
    pub(super) owner: ProcessId,
    /// The time of a call's stamp.
    pub(super) sent_us: Option<NonZeroU64>,
    pub(super) task: Weak<dyn Task>,
    /// False once the task was stolen, its actor was killed, or its owner was lost.
    pub(super) needs_answer: bool,
}

/// The place of an execution in the table, until the execution has ended.
#[derive(Clone, Copy)]
pub(in crate::core_worker) struct ExecutionKey(usize);

#[derive(Default)]
pub(super) struct InboundTasks {
    executions: Slab<Execution>,
    unanswered: usize,
    /// The index by id, which is either empty or complete. A task nearly always has one execution.
    by_id: FxHashMap<TaskId, SmallVec<usize, 1>>,
    pub(super) last_done: Option<Instant>,
}

/// The largest capacity that an empty table keeps. A larger table is freed, since an iteration also visits the free slots.
const KEPT_PLACES_MAX: usize = 1_024;

impl InboundTasks {
    pub(super) fn insert(&mut self, execution: Execution) -> ExecutionKey {
        let id = execution.id;
        let key = self.executions.insert(execution);
        self.unanswered += 1;
        let has_index = !self.by_id.is_empty();
        if has_index {
            self.by_id.entry(id).or_default().push(key);
        }
        ExecutionKey(key)
    }

    /// An execution has ended. Returns whether it needs an answer.
    pub(super) fn remove(&mut self, ExecutionKey(key): ExecutionKey) -> bool {
        let Execution { id, needs_answer, .. } = self.executions.remove(key);
        if needs_answer {
            self.unanswered -= 1;
        }
        if let Some(keys) = self.by_id.get_mut(&id) {
            keys.retain(|other| *other != key);
            if keys.is_empty() {
                self.by_id.remove(&id);
            }
        }
        if self.executions.is_empty() && self.executions.capacity() > KEPT_PLACES_MAX {
            self.executions = Slab::new();
            self.by_id = FxHashMap::default();
        }
        needs_answer
    }

    /// The number of executions that need an answer.
    pub(super) fn len(&self) -> usize {
        self.unanswered
    }

    pub(super) fn is_empty(&self) -> bool {
        self.unanswered == 0
    }

    /// All executions that have not ended.
    pub(super) fn running(&self) -> impl Iterator<Item = &Execution> {
        self.executions.iter().map(|(_, execution)| execution)
    }

    pub(super) fn unanswered(&self) -> impl Iterator<Item = &Execution> {
        self.running().filter(|execution| execution.needs_answer)
    }

    /// The unanswered executions of a task.
    pub(super) fn of(&mut self, task: TaskId) -> impl Iterator<Item = &Execution> {
        let keys = self.keys_of(task);
        keys.into_iter().map(|key| &self.executions[key]).filter(|execution| execution.needs_answer)
    }

    /// The keys of all executions of a task. The first lookup builds the index by id.
    fn keys_of(&mut self, task: TaskId) -> SmallVec<usize, 1> {
        if self.by_id.is_empty() {
            for (key, execution) in &self.executions {
                self.by_id.entry(execution.id).or_default().push(key);
            }
        }
        self.by_id.get(&task).cloned().unwrap_or_default()
    }

    /// Marks one execution of a task as needing no answer.
    pub(super) fn take_one(&mut self, task: TaskId, to: ReplyTo) {
        for key in self.keys_of(task) {
            let execution = &mut self.executions[key];
            if execution.to == to && execution.needs_answer {
                execution.needs_answer = false;
                self.unanswered -= 1;
                return;
            }
        }
    }

    /// Calls `take` with each unanswered execution. If it returns true, the execution is marked as needing no answer.
    pub(super) fn take_all(&mut self, mut take: impl FnMut(&Execution) -> bool) {
        for (_, execution) in &mut self.executions {
            if execution.needs_answer && take(execution) {
                execution.needs_answer = false;
                self.unanswered -= 1;
            }
        }
    }
}
