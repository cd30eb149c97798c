//! Describes a written row for the trace of a simulation.

use actinic_actors::entities::core::ledger::reminders::split_row;

use super::{
    address::Address,
    json::json_of,
    rows::{self, OUTBOX, REMINDER, STATE},
    wire::{from_stored, Action, Input, Message},
};

const CHARS_MAX: usize = 500;

fn value(entity: &Address, bytes: &[u8]) -> String {
    let text = json_of(entity, bytes).map(|value| value.to_string()).unwrap_or_default();
    match text.char_indices().nth(CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}

fn arguments(entity: &Address, bytes: &[u8]) -> String {
    let list = value(entity, bytes);
    let Some(items) = list.strip_prefix('[') else { return String::new() };
    items.strip_suffix(']').unwrap_or(items).to_owned()
}

fn call(message: &[u8]) -> Option<String> {
    let Message { to, action } = from_stored(message).ok()?;
    let Action::Call { method, input: Input::Stored(args), .. } = action else { return None };
    Some(format!("{to}.{method}({})", arguments(&to, &args)))
}

/// Describes a written row. Returns `None` if the row is only bookkeeping of the runtime.
pub(crate) fn row(key: &[u8], stored: &[u8]) -> Option<String> {
    if let Some(after_prefix) = key.strip_prefix(STATE) {
        let (entity, _) = Address::split(after_prefix)?;
        let number = rows::number_of(key)?;
        let is_snapshot = number == 0;
        if is_snapshot {
            let snapshot = stored.get(size_of::<u32>()..)?;
            return Some(format!("stores {entity} = {}", value(&entity, snapshot)));
        }
        let (_, method, args) = rows::split_event(stored)?;
        return Some(format!(
            "stores the event {entity}.{}({})",
            String::from_utf8_lossy(method),
            arguments(&entity, args)
        ));
    }
    if key.starts_with(OUTBOX) {
        let message = stored.get(size_of::<u16>()..)?;
        let call = call(message)?;
        return Some(format!("stores the message {call}"));
    }
    let reminder = key.strip_prefix(REMINDER)?;
    let (_, name) = Address::split(reminder)?;
    let name = String::from_utf8_lossy(name);
    let (_, message) = split_row(stored)?;
    let call = call(message)?;
    Some(format!("stores the reminder {name:?} for {call}"))
}
