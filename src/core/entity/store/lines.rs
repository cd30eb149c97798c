//! The records of an export: converts rows to a line of JSON, and back. `docs/reference/export.md` describes the records.
//!
//! Invariant: a readable record is written only if it parses back to the same rows. Otherwise each row gets a record of the kind `row`.

use actinic_actors::entities::{
    core::ledger::{reminders, Addressee, LedgerCore},
    export::{
        invalid::InvalidPart,
        json::Json,
        values::{self, Form},
    },
};
use bytes::Bytes;

use crate::{
    entity::record::{
        address::Address,
        json::nests_values,
        rows::{self, FORMAT_MARK, LOG, OUTBOX, PARTITIONS, REMINDER, STATE},
        wire::{from_stored, stored_record, Action, Input, Message},
    },
    storage::Row,
};

/// The maximum size of a key in a storage.
const KEY_BYTES_MAX: usize = 1_024;

/// The names and the values of the fields of a line.
type Entries = Vec<(&'static str, Json)>;

/// The rows of one record.
#[derive(PartialEq)]
pub(super) struct Record {
    pub(super) partition: u16,
    /// One row, or the snapshot and the events of an entity.
    pub(super) rows: Vec<Row>,
}

impl Record {
    pub(super) fn to_lines(&self) -> Vec<Json> {
        if let Some(entries) = self.entries() {
            let line = Json::object(entries);
            if self.is_parsed_from(&line) {
                return vec![line];
            }
        }
        self.rows.iter().map(|row| self.raw_line(row)).collect()
    }

    /// Whether `line` parses back to this record.
    fn is_parsed_from(&self, line: &Json) -> bool {
        let Ok(fields) = Fields::of(line) else { return false };
        Self::of_line(fields).is_ok_and(|record| record == *self)
    }

    fn raw_line(&self, (key, value): &Row) -> Json {
        Json::object([
            ("kind", Json::text("row")),
            ("partition", Json::number(self.partition)),
            ("key", Json::hex(key)),
            ("value", Json::hex(value)),
        ])
    }

    fn entries(&self) -> Option<Entries> {
        let ((key, value), events) = self.rows.split_first()?;
        let table = [STATE, REMINDER, OUTBOX, LOG].into_iter().find(|table| key.starts_with(table))?;
        if table == OUTBOX {
            return self.message_entries(key, value);
        }
        let (address, rest) = Address::split(&key[table.len()..])?;
        match table {
            STATE => entity_entries(&address, value, events),
            REMINDER => reminder_entries(&address, rest, value),
            // The remaining table is `LOG`.
            _ => publication_entries(&address, rest, value),
        }
    }

    fn message_entries(&self, key: &[u8], value: &[u8]) -> Option<Entries> {
        // The partition of the receiver precedes the message.
        let message = value.get(size_of::<u16>()..)?;
        let Message { to, action } = from_stored(message).ok()?;
        let number = rows::number_of(key)?;
        let mut entries = head("message", &to);
        entries.push(("id", Json::Text(format!("{}-{number}", self.partition))));
        // In the key of a reminder's tick, the address and the name of the reminder precede the message number.
        let tick = key.get(OUTBOX.len()..key.len() - size_of::<u64>())?;
        if let Some((_, name)) = Address::split(tick) {
            let name = std::str::from_utf8(name).ok()?;
            entries.push(("reminder", Json::text(name)));
        }
        let call = call_entries(&to, action)?;
        entries.extend(call);
        Some(entries)
    }

    /// Parses a line of an export. Fails if the line is not a valid record.
    pub(super) fn of_line(mut line: Fields<'_>) -> Result<Self, InvalidPart> {
        let kind = line.kind()?;
        if kind == "row" {
            return raw_record(line);
        }
        if !["entity", "reminder", "message", "publication"].contains(&kind) {
            return Err(InvalidPart::within(
                "kind",
                Json::text(kind).is_not("entity, reminder, message, publication or row"),
            ));
        }
        let class = line.read("class", short_text)?;
        let key = line.read("key", values::to_stored)?;
        let address = super::address_of(class, &key).map_err(|error| error.to_string())?;
        let home_partition = address.partition();
        let mut partition = home_partition;
        let address_bytes = address.as_bytes();
        let rows = match kind {
            "entity" => {
                let version: u32 = line.read("version", Json::to_integer)?;
                let state = line.read("state", values::to_stored)?;
                let snapshot = [&version.to_be_bytes()[..], &state].concat();
                let events = line.read("events", event_rows)?;
                let keys = (0..).map(|position| rows::numbered(STATE, address_bytes, position));
                let row_values = [snapshot].into_iter().chain(events);
                keys.zip(row_values).collect()
            }
            "reminder" => {
                let name = line.read("name", short_text)?;
                let due_ms = line.read("due_ms", to_u64)?;
                let period_ms = line.optional("period_ms", to_u64)?;
                let message = message_of(&address, &mut line)?;
                let key = [REMINDER, address_bytes, name.as_bytes()].concat();
                let schedule = (due_ms, period_ms.unwrap_or(0));
                vec![(key, reminders::join_row(schedule, &message))]
            }
            "message" => {
                let message = message_of(&address, &mut line)?;
                let value = [&home_partition.to_be_bytes()[..], &message].concat();
                let reminder = line.optional("reminder", short_text)?;
                let tick = reminder.map(|name| [address_bytes, name.as_bytes()].concat());
                let (sender_partition, number) = line.read("id", message_id)?;
                // The row of a message is in the partition of its sender.
                partition = sender_partition;
                vec![(rows::numbered(OUTBOX, &tick.unwrap_or_default(), number), value)]
            }
            // The remaining kind is `publication`.
            _ => {
                let offset = line.read("offset", to_u64)?;
                let value = line.read("value", values::to_stored)?;
                vec![(rows::numbered(LOG, address_bytes, offset), value)]
            }
        };
        line.finish()?;
        Ok(Self { partition, rows })
    }
}

fn form_of(entity: &Address) -> Form {
    if nests_values(entity) {
        Form::Nested
    } else {
        Form::Plain
    }
}

fn head(kind: &str, address: &Address) -> Entries {
    vec![
        ("kind", Json::text(kind)),
        ("class", Json::text(address.class_name())),
        ("key", values::to_json(address.key(), Form::Key)),
    ]
}

fn entity_entries(address: &Address, snapshot: &[u8], events: &[Row]) -> Option<Entries> {
    let (version, state) = snapshot.split_first_chunk()?;
    let events = events.iter().map(|(_, event)| event_object(address, event)).collect::<Option<_>>()?;
    let mut entries = head("entity", address);
    entries.push(("version", Json::number(u32::from_be_bytes(*version))));
    entries.push(("state", values::to_json(state, form_of(address))));
    entries.push(("events", Json::List(events)));
    Some(entries)
}

fn event_object(address: &Address, event: &[u8]) -> Option<Json> {
    let (version, method, arguments) = rows::split_event(event)?;
    let method = std::str::from_utf8(method).ok()?;
    Some(Json::object([
        ("method", Json::text(method)),
        ("arguments", values::to_json(arguments, form_of(address))),
        ("version", Json::number(version)),
    ]))
}

fn reminder_entries(address: &Address, name: &[u8], value: &[u8]) -> Option<Entries> {
    let ((due_ms, period_ms), message) = reminders::split_row(value)?;
    let period = if period_ms > 0 { values::of_integer(period_ms.into()) } else { Json::Null };
    let name = std::str::from_utf8(name).ok()?;
    let Message { action, .. } = from_stored(message).ok()?;
    let call = call_entries(address, action)?;
    let mut entries = head("reminder", address);
    entries.push(("name", Json::text(name)));
    entries.push(("due_ms", values::of_integer(due_ms.into())));
    entries.push(("period_ms", period));
    entries.extend(call);
    Some(entries)
}

fn publication_entries(address: &Address, key_end: &[u8], value: &[u8]) -> Option<Entries> {
    let offset = rows::number_of(key_end)?;
    let mut entries = head("publication", address);
    entries.push(("offset", Json::number(offset)));
    entries.push(("value", values::to_json(value, form_of(address))));
    Some(entries)
}

fn call_entries(to: &Address, action: Action) -> Option<Entries> {
    let Action::Call { method, input: Input::Stored(arguments), version, trace, key, request, schedule, .. } = action
    else {
        return None;
    };
    let arguments = values::to_json(&arguments, form_of(to));
    let mut entries =
        vec![("method", Json::Text(method)), ("arguments", arguments), ("version", Json::number(version))];
    if let Some(trace) = trace
        && let Ok(trace) = stored_record(&trace)
    {
        entries.push(("trace", values::to_json(&trace, Form::Plain)));
    }
    if let Some(key) = key {
        entries.push(("idempotency_key", Json::hex(&key.to_be_bytes())));
    }
    if let Some(request) = request {
        entries.push(("request", values::of_integer(request.into())));
    }
    if let Some(schedule) = schedule {
        entries.push(("schedule", Json::text(schedule)));
    }
    Some(entries)
}

fn message_of(to: &Address, line: &mut Fields<'_>) -> Result<Bytes, InvalidPart> {
    let method = line.read("method", short_text)?;
    let arguments = line.read("arguments", values::to_stored)?;
    let version = line.read("version", Json::to_integer)?;
    let trace = line.optional("trace", |trace| {
        let stored = values::to_stored(trace)?;
        from_stored(&stored).map_err(|error| InvalidPart::from(error.to_string()))
    })?;
    let key = line.optional("idempotency_key", to_u128)?;
    let request = line.optional("request", to_u64)?;
    let schedule = line.optional("schedule", Json::as_text)?;
    let action = Action::Call {
        method: method.to_owned(),
        input: Input::Stored(arguments.into()),
        version,
        trace,
        key,
        request,
        first_key: None,
        rules: crate::entity::record::identity::KeyRules::default(),
        schedule: schedule.map(Into::into),
    };
    stored_record(&Message { to: to.clone(), action }).map_err(|error| error.to_string().into())
}

fn message_id(id: &Json) -> Result<(u16, u64), String> {
    let text = id.as_text()?;
    super::parse_id(text).ok_or_else(|| id.is_not("the id of a message"))
}

fn event_rows(events: &Json) -> Result<Vec<Vec<u8>>, InvalidPart> {
    let events = events.as_list()?;
    let mut rows = Vec::new();
    for (at, event) in events.iter().enumerate() {
        let row = event_row(event).map_err(|error| InvalidPart::within(at, error))?;
        rows.push(row);
    }
    Ok(rows)
}

fn event_row(event: &Json) -> Result<Vec<u8>, InvalidPart> {
    let mut event = Fields::of(event)?;
    let version: u32 = event.read("version", Json::to_integer)?;
    let method = event.read("method", short_text)?;
    let arguments = event.read("arguments", values::to_stored)?;
    event.finish()?;
    Ok([&version.to_be_bytes()[..], &[method.len() as u8], method.as_bytes(), &arguments].concat())
}

fn raw_record(mut line: Fields<'_>) -> Result<Record, InvalidPart> {
    let partition = line.read("partition", Json::to_integer)?;
    let key = line.read("key", Json::to_bytes)?;
    let value = line.read("value", Json::to_bytes)?;
    let is_valid_key = super::all_keys().contains(&key) && key.len() <= KEY_BYTES_MAX && key != FORMAT_MARK;
    if partition >= PARTITIONS || !is_valid_key {
        return Err("no row of a namespace has this partition and key".into());
    }
    // A service does not start with a damaged row of its ledger.
    if rows::ledger().contains(&key) {
        let any_epoch = 0;
        let any_time = 0;
        let mut ledger = LedgerCore::new(partition, any_epoch, any_time, |_| Addressee::default());
        let is_damaged = ledger.load(&key, &value, any_time).is_none();
        if is_damaged {
            return Err("this row is damaged".into());
        }
    }
    line.finish()?;
    Ok(Record { partition, rows: vec![(key, value)] })
}

fn short_text(json: &Json) -> Result<&str, String> {
    match json.as_text() {
        Ok(text) if text.len() <= usize::from(u8::MAX) => Ok(text),
        _ => Err(json.is_not("a text of up to 255 bytes")),
    }
}

fn to_u64(number: &Json) -> Result<u64, InvalidPart> {
    let stored = values::to_stored(number)?;
    from_stored(&stored).map_err(|_| number.is_not("a whole number that is not negative").into())
}

fn to_u128(hex: &Json) -> Result<u128, String> {
    let bytes = hex.to_bytes()?;
    let bytes = bytes.try_into().map_err(|_| hex.is_not("16 bytes"))?;
    Ok(u128::from_be_bytes(bytes))
}

/// The fields of an object that are not read yet.
pub(super) struct Fields<'a>(Vec<&'a (String, Json)>);

impl<'a> Fields<'a> {
    pub(super) fn of(object: &'a Json) -> Result<Self, String> {
        let Json::Object(fields) = object else { return Err(object.is_not("an object")) };
        Ok(Self(fields.iter().collect()))
    }

    pub(super) fn kind(&mut self) -> Result<&'a str, InvalidPart> {
        let missing =
            "the field `kind` is missing; only the output of `export` can be imported, since that of `get` omits types";
        let kind = self.optional("kind", Json::as_text)?;
        kind.ok_or_else(|| missing.into())
    }

    fn take(&mut self, name: &str) -> Option<&'a Json> {
        let at = self.0.iter().position(|(field, _)| field == name)?;
        let (_, value) = self.0.remove(at);
        Some(value)
    }

    pub(super) fn read<T, E: Into<InvalidPart>>(
        &mut self,
        name: &str,
        read: impl FnOnce(&'a Json) -> Result<T, E>,
    ) -> Result<T, InvalidPart> {
        let value = self.take(name).ok_or_else(|| format!("the field `{name}` is missing"))?;
        read(value).map_err(|error| InvalidPart::within(name, error))
    }

    fn optional<T, E: Into<InvalidPart>>(
        &mut self,
        name: &str,
        read: impl FnOnce(&'a Json) -> Result<T, E>,
    ) -> Result<Option<T>, InvalidPart> {
        match self.take(name) {
            None | Some(Json::Null) => Ok(None),
            Some(value) => read(value).map(Some).map_err(|error| InvalidPart::within(name, error)),
        }
    }

    fn finish(self) -> Result<(), String> {
        match self.0.first() {
            Some((name, _)) => Err(format!("the field {name:?} is unknown, or occurs twice")),
            None => Ok(()),
        }
    }
}
