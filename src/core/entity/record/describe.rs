//! Describes a written row for the trace of a simulation.

use actinic_actors::entities::core::ledger::reminders::split_row;

use super::{
    address::Address,
    json::json_of,
    rows::{self, OUTBOX, REMINDER, STATE},
    wire::{from_stored, Action, Input, Message},
};

const CHARS_MAX: usize = 500;

fn value(of: &Address, bytes: &[u8]) -> String {
    let text = json_of(of, bytes).map(|value| value.to_string()).unwrap_or_default();
    let cut = text.char_indices().nth(CHARS_MAX).map(|(end, _)| format!("{}…", &text[..end]));
    cut.unwrap_or(text)
}

fn arguments(of: &Address, bytes: &[u8]) -> String {
    value(of, bytes).strip_prefix('[').map(|all| all.strip_suffix(']').unwrap_or(all).to_owned()).unwrap_or_default()
}

fn call(message: &[u8]) -> Option<String> {
    let Message { to, action: Action::Call { method, input: Input::Stored(args), .. } } = from_stored(message).ok()?
    else {
        return None;
    };
    Some(format!("{to}.{method}({})", arguments(&to, &args)))
}

/// `None` for the bookkeeping of the runtime.
pub(crate) fn row(key: &[u8], stored: &[u8]) -> Option<String> {
    if let Some(entity) = key.strip_prefix(STATE) {
        let (entity, _) = Address::split(entity)?;
        if rows::number_of(key)? == 0 {
            return Some(format!("stores {entity} = {}", value(&entity, stored.get(size_of::<u32>()..)?)));
        }
        let (_, method, args) = rows::split_event(stored)?;
        return Some(format!(
            "stores the event {entity}.{}({})",
            String::from_utf8_lossy(method),
            arguments(&entity, args)
        ));
    }
    if key.starts_with(OUTBOX) {
        return Some(format!("stores the message {}", call(stored.get(size_of::<u16>()..)?)?));
    }
    let name = String::from_utf8_lossy(Address::split(key.strip_prefix(REMINDER)?)?.1);
    Some(format!("stores the reminder {name:?} for {}", call(split_row(stored)?.1)?))
}
