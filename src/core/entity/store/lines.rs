//! The records of an export: rows as one line of JSON, and back. `docs/reference/export.md` describes them.
//!
//! Invariant: rows get a readable record only if that reads back as the same bytes. Otherwise each gets a record of the kind `row`.

use actinic_actors::entities::{
    core::ledger::{reminders, Addressee, LedgerCore},
    export::{
        json::Json,
        values::{self, within, Form},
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
        let is_exact = |line: &Json| Fields::of(line).and_then(Self::of_line).is_ok_and(|read| read == *self);
        let raw = |(key, value): &Row| {
            let place = [("kind", Json::text("row")), ("partition", Json::number(self.partition))];
            Json::object(place.into_iter().chain([("key", Json::hex(key)), ("value", Json::hex(value))]))
        };
        let readable = self.entries().map(Json::object).filter(is_exact);
        readable.map_or_else(|| self.rows.iter().map(raw).collect(), |line| vec![line])
    }

    fn entries(&self) -> Option<Entries> {
        let ((key, value), events) = self.rows.split_first()?;
        let table = [STATE, REMINDER, OUTBOX, LOG].into_iter().find(|table| key.starts_with(table))?;
        if table == OUTBOX {
            let Message { to, action } = from_stored(value.get(2..)?).ok()?;
            let number = rows::number_of(key)?;
            let mut entries = head("message", &to);
            entries.push(("id", Json::Text(format!("{}-{number}", self.partition))));
            if let Some((_, name)) =
                Address::split(key.get(table.len()..key.len() - 8)?).filter(|_| key.len() > table.len() + 8)
            {
                entries.push(("reminder", Json::text(std::str::from_utf8(name).ok()?)));
            }
            return Some([entries, call_entries(&to, action)?].concat());
        }
        let (address, rest) = Address::split(&key[table.len()..])?;
        let of_value = |value: &[u8]| values::to_json(value, form_of(&address));
        let (kind, entries) = match table {
            STATE => {
                let (version, state) = value.split_first_chunk()?;
                let event = |(_, event): &Row| {
                    let (version, method, arguments) = rows::split_event(event)?;
                    let method = Json::text(std::str::from_utf8(method).ok()?);
                    Some(Json::object([
                        ("method", method),
                        ("arguments", of_value(arguments)),
                        ("version", Json::number(version)),
                    ]))
                };
                let version = u32::from_be_bytes(*version);
                let events = events.iter().map(event).collect::<Option<_>>()?;
                (
                    "entity",
                    vec![
                        ("version", Json::number(version)),
                        ("state", of_value(state)),
                        ("events", Json::List(events)),
                    ],
                )
            }
            REMINDER => {
                let ((due, period_ms), message) = reminders::split_row(value)?;
                let period = if period_ms > 0 { values::of_integer(period_ms.into()) } else { Json::Null };
                let name = Json::text(std::str::from_utf8(rest).ok()?);
                let schedule = vec![("name", name), ("due_ms", values::of_integer(due.into())), ("period_ms", period)];
                ("reminder", [schedule, call_entries(&address, from_stored::<Message>(message).ok()?.action)?].concat())
            }
            _ => ("publication", vec![("offset", Json::number(rows::number_of(rest)?)), ("value", of_value(value))]),
        };
        Some(head(kind, &address).into_iter().chain(entries).collect())
    }

    /// # Errors
    /// The cause, if the line is no valid record.
    pub(super) fn of_line(mut line: Fields<'_>) -> Result<Self, String> {
        let kind = line.kind()?;
        if kind == "row" {
            return raw_record(line);
        }
        if !["entity", "reminder", "message", "publication"].contains(&kind) {
            return Err(within("kind", Json::text(kind).is_not("entity, reminder, message, publication or row")));
        }
        let class = line.read("class", short_text)?;
        let key = line.read("key", values::to_stored)?;
        let address = super::address_of(class, &key).map_err(|error| error.to_string())?;
        let mut partition = address.partition();
        let own = address.as_bytes();
        let rows = match kind {
            "entity" => {
                let version: u32 = line.read("version", Json::to_integer)?;
                let snapshot = [&version.to_be_bytes()[..], &line.read("state", values::to_stored)?].concat();
                let event = |(at, event)| event_row(event).map_err(|error| within(at, error));
                let events: Vec<_> =
                    line.read("events", |all| all.as_list()?.iter().enumerate().map(event).collect())?;
                (0..)
                    .map(|position| rows::numbered(STATE, own, position))
                    .zip([snapshot].into_iter().chain(events))
                    .collect()
            }
            "reminder" => {
                let key = [REMINDER, own, line.read("name", short_text)?.as_bytes()].concat();
                let schedule = (line.read("due_ms", to_u64)?, line.optional("period_ms", to_u64)?.unwrap_or(0));
                vec![(key, reminders::join_row(schedule, &message_of(&address, &mut line)?))]
            }
            "message" => {
                let value = [&partition.to_be_bytes()[..], &message_of(&address, &mut line)?].concat();
                let tick = line.optional("reminder", short_text)?.map(|name| [own, name.as_bytes()].concat());
                let id = |id: &Json| super::parse_id(id.as_text()?).ok_or_else(|| id.is_not("the id of a message"));
                let number;
                (partition, number) = line.read("id", id)?;
                vec![(rows::numbered(OUTBOX, &tick.unwrap_or_default(), number), value)]
            }
            _ => vec![(rows::numbered(LOG, own, line.read("offset", to_u64)?), line.read("value", values::to_stored)?)],
        };
        line.finish().map(|()| Self { partition, rows })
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

fn call_entries(to: &Address, action: Action) -> Option<Entries> {
    let Action::Call { method, input: Input::Stored(arguments), version, trace, key, request, schedule, .. } = action
    else {
        return None;
    };
    let arguments = values::to_json(&arguments, form_of(to));
    let mut entries =
        vec![("method", Json::Text(method)), ("arguments", arguments), ("version", Json::number(version))];
    entries.extend(trace.and_then(|trace| Some(("trace", values::to_json(&stored_record(&trace).ok()?, Form::Plain)))));
    entries.extend(key.map(|key| ("idempotency_key", Json::hex(&key.to_be_bytes()))));
    entries.extend(request.map(|request| ("request", values::of_integer(request.into()))));
    entries.extend(schedule.map(|schedule| ("schedule", Json::text(schedule))));
    Some(entries)
}

fn message_of(to: &Address, line: &mut Fields<'_>) -> Result<Bytes, String> {
    let trace = |trace: &Json| from_stored(&values::to_stored(trace)?).map_err(|error| error.to_string());
    let key = |key: &Json| key.to_bytes()?.try_into().map(u128::from_be_bytes).map_err(|_| key.is_not("16 bytes"));
    let action = Action::Call {
        method: line.read("method", short_text)?.to_owned(),
        input: Input::Stored(line.read("arguments", values::to_stored)?.into()),
        version: line.read("version", Json::to_integer)?,
        trace: line.optional("trace", trace)?,
        key: line.optional("idempotency_key", key)?,
        request: line.optional("request", to_u64)?,
        first_key: None,
        rules: crate::entity::record::identity::KeyRules::default(),
        schedule: line.optional("schedule", Json::as_text)?.map(Into::into),
    };
    stored_record(&Message { to: to.clone(), action }).map_err(|error| error.to_string())
}

fn event_row(event: &Json) -> Result<Vec<u8>, String> {
    let mut event = Fields::of(event)?;
    let version: u32 = event.read("version", Json::to_integer)?;
    let method = event.read("method", short_text)?;
    let arguments = event.read("arguments", values::to_stored)?;
    event.finish().map(|()| [&version.to_be_bytes()[..], &[method.len() as u8], method.as_bytes(), &arguments].concat())
}

fn raw_record(mut line: Fields<'_>) -> Result<Record, String> {
    let partition = line.read("partition", Json::to_integer)?;
    let key = line.read("key", Json::to_bytes)?;
    let value = line.read("value", Json::to_bytes)?;
    if partition >= PARTITIONS || !super::all_keys().contains(&key) || key.len() > KEY_BYTES_MAX || key == FORMAT_MARK {
        return Err("no row of a namespace has this partition and key".to_owned());
    }
    // A service does not start with such a row.
    if rows::ledger().contains(&key)
        && LedgerCore::new(partition, 0, 0, |_| Addressee::default()).load(&key, &value, 0).is_none()
    {
        return Err("this row is damaged".to_owned());
    }
    line.finish().map(|()| Record { partition, rows: vec![(key, value)] })
}

fn short_text(text: &Json) -> Result<&str, String> {
    text.as_text()
        .ok()
        .filter(|text| text.len() <= usize::from(u8::MAX))
        .ok_or_else(|| text.is_not("a text of up to 255 bytes"))
}

fn to_u64(number: &Json) -> Result<u64, String> {
    let read = from_stored(&values::to_stored(number)?);
    read.map_err(|_| number.is_not("a whole number that is not negative"))
}

/// The fields of an object that are not read yet.
pub(super) struct Fields<'a>(Vec<&'a (String, Json)>);

impl<'a> Fields<'a> {
    pub(super) fn of(object: &'a Json) -> Result<Self, String> {
        let Json::Object(fields) = object else { return Err(object.is_not("an object")) };
        Ok(Self(fields.iter().collect()))
    }

    pub(super) fn kind(&mut self) -> Result<&'a str, String> {
        let missing =
            "the field `kind` is missing; only the output of `export` can be imported, since that of `get` omits types";
        self.optional("kind", Json::as_text)?.ok_or_else(|| missing.to_owned())
    }

    fn take(&mut self, name: &str) -> Option<&'a Json> {
        let at = self.0.iter().position(|(field, _)| field == name)?;
        Some(&self.0.remove(at).1)
    }

    pub(super) fn read<T>(
        &mut self,
        name: &str,
        read: impl FnOnce(&'a Json) -> Result<T, String>,
    ) -> Result<T, String> {
        read(self.take(name).ok_or_else(|| format!("the field `{name}` is missing"))?)
            .map_err(|error| within(name, error))
    }

    fn optional<T>(
        &mut self,
        name: &str,
        read: impl FnOnce(&'a Json) -> Result<T, String>,
    ) -> Result<Option<T>, String> {
        self.take(name).filter(|value| **value != Json::Null).map(read).transpose().map_err(|error| within(name, error))
    }

    fn finish(self) -> Result<(), String> {
        self.0.first().map_or(Ok(()), |(name, _)| Err(format!("the field {name:?} is unknown, or occurs twice")))
    }
}
