//! The rows for stored messages, reminders and runs.
//!
//! The rows are read from the storage, so they cover all hosts. Only a runtime of the service has the URL of the storage. The rows omit
//! the arguments of calls, since the dashboard shows no values.

use actinic_actors::state::query::Selection;
use serde::{Deserialize, Serialize};
use serde_json::{json, Value};

use super::{rows::rows, Column, ColumnType, Result, Row, RowPage, State, StateQuery, StateSource};
use crate::entity::{record::key_text::unquoted, Store, StoredMessage, StoredReminder, StoredRun};

/// The maximum number of stored rows that are read for one page.
const READ_MAX: usize = 10_000;

/// The maximum number of steps in the row of a run.
const STEPS_MAX: usize = 100;

rows! {
    /// A stored message that has not taken effect.
    MessageRow("messages", key(id), sort("-failures"), brief("id state class key method failures error")) {
        /// The id, for a retry or a drop.
        id: String as Text,
        /// WAITING, or SET_ASIDE if it has no attempt left.
        state: String as Text,
        /// The class of its receiver.
        class: String as Text,
        /// The key of its receiver, as JSON without the quotes of a text.
        key: String as Text,
        /// The method. A message without one sets or cancels a reminder.
        method: Option<String> as Text,
        /// How often its method has failed.
        failures: u32 as Integer,
        /// The start of the last error.
        error: Option<String> as Text,
    }

    /// A run of a workflow.
    RunRow("runs", key(workflow, key), sort("-started_at_us"), brief("workflow key state step started_at_us error")) {
        /// The name of its workflow.
        workflow: String as Text,
        /// Its id.
        key: String as Text,
        /// NOT_STARTED, QUEUED, RUNNING, DONE, FAILED or CANCELLED.
        state: String as Text,
        /// The name of its latest step.
        step: String as Text,
        /// When it has started.
        started_at_us: Option<u64> as Integer,
        /// Why it has failed, tries a step again, or cannot continue.
        error: Option<String> as Text,
        /// Its last 100 steps.
        steps: Vec<Value> as List,
    }

    /// A stored reminder that has not fired, or repeats.
    ReminderRow("reminders", key(class, key, name), sort("due_at_us"), brief("class key name due_at_us period_us method")) {
        /// The class of its entity.
        class: String as Text,
        /// The key of its entity, as JSON without the quotes of a text.
        key: String as Text,
        /// Its name.
        name: String as Text,
        /// When it fires next.
        due_at_us: u64 as Integer,
        /// Its period, if it repeats.
        period_us: Option<u64> as Integer,
        /// The method.
        method: String as Text,
    }
}

fn message_row(message: StoredMessage) -> MessageRow {
    let StoredMessage { id, class, key, key_text, call, failures, is_set_aside, error } = message;
    let state = String::from(if is_set_aside { "SET_ASIDE" } else { "WAITING" });
    let key = key_text.unwrap_or_else(|| unquoted(key));
    MessageRow { id, state, class, key, method: call.map(|call| call.method), failures, error }
}

fn reminder_row(reminder: StoredReminder) -> ReminderRow {
    let StoredReminder { class, key, key_text, name, due_ms, period_ms, call, .. } = reminder;
    ReminderRow {
        class,
        key: key_text.unwrap_or_else(|| unquoted(key)),
        name,
        due_at_us: due_ms.saturating_mul(1_000),
        period_us: period_ms.map(|period| period.saturating_mul(1_000)),
        method: call.method,
    }
}

fn run_row(run: StoredRun) -> RunRow {
    let StoredRun { workflow, id, status, step, error, started_ms, steps, .. } = run;
    let last_steps = &steps[steps.len().saturating_sub(STEPS_MAX)..];
    let steps = last_steps.iter().map(|step| json!(step)).collect();
    RunRow {
        workflow,
        key: id,
        state: status.to_owned(),
        step,
        started_at_us: started_ms.map(|ms| ms.saturating_mul(1_000)),
        error,
        steps,
    }
}

type Rows<'a, R> = Box<dyn Iterator<Item = crate::Result<R>> + 'a>;

impl State {
    pub(super) fn messages(&self, query: &StateQuery) -> Result<RowPage<MessageRow>> {
        self.stored(query, |store| Box::new(store.messages_failed_first().map(|message| message.map(message_row))))
    }

    pub(super) fn reminders(&self, query: &StateQuery) -> Result<RowPage<ReminderRow>> {
        self.stored(query, |store| Box::new(store.reminders().map(|reminder| reminder.map(reminder_row))))
    }

    pub(super) fn runs(&self, query: &StateQuery) -> Result<RowPage<RunRow>> {
        self.stored(query, |store| Box::new(store.runs().map(|run| run.map(run_row))))
    }

    fn stored<R: Row>(&self, query: &StateQuery, read_rows: fn(&Store) -> Rows<'_, R>) -> Result<RowPage<R>> {
        let engine = match &self.0 {
            StateSource::Embedded(engine) => engine.upgrade(),
            StateSource::Cluster(nodes) => nodes.engine(),
            StateSource::Files(_) => None,
        };
        let mut selection = Selection::new(query)?;
        let kind = R::KIND;
        let mut warnings = Vec::new();
        if let Some(engine) = engine.filter(|engine| !engine.is_down()) {
            let has_more = super::blocking(|| -> crate::Result<bool> {
                let Some(store) = Store::if_used(&engine)? else { return Ok(false) };
                let mut stored_rows = read_rows(&store);
                for row in stored_rows.by_ref().take(READ_MAX) {
                    let row = row?;
                    selection.offer(&row);
                }
                Ok(stored_rows.next().is_some())
            });
            match has_more {
                Ok(true) => {
                    warnings.push(format!("only {READ_MAX} of the {kind} were read; `actinic store {kind}` lists all"))
                }
                Ok(false) => {}
                Err(error) => warnings.push(error.to_string()),
            }
        } else {
            warnings.push(format!(
                "only a runtime of the service reads its {kind}; use its dashboard, or `actinic store {kind}`"
            ));
        }
        Ok(RowPage { warnings, ..selection.finish() })
    }
}
