//! Copies of the spans and events of `tracing`, for another process. That process passes them to its own subscriber.
//!
//! A call carries copies of the spans in which it was made. A worker writes each event as one line of its error output, so events keep
//! their order with other output, and survive a crash that follows them. The driver finds these lines by [`EVENT_MARK`].

use std::{
    fmt::{self, Write as _},
    sync::OnceLock,
};

use actinic_gcs::sorted::SortedMap;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tracing::{
    callsite::{self, Callsite, Identifier},
    dispatcher,
    field::{self, Field, FieldSet, ValueSet, Visit},
    metadata::Kind,
    subscriber::Interest,
    Event, Level, Metadata, Span,
};

/// Precedes the JSON of an event in the output of a worker.
pub const EVENT_MARK: &str = "\u{1e}actinic event ";
/// The limit of an event's line. A node divides lines from 32 KiB on.
const LINE_BYTES_MAX: usize = 30_000;
/// `tracing` needs static metadata, so each place that has sent a copy stays in memory. Copies from further places are dropped.
const SITES_MAX: usize = 20_000;

/// A place in the code that makes spans or events.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Site {
    name: String,
    target: String,
    level: String,
    module: Option<String>,
    file: Option<String>,
    line: Option<u32>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Value {
    Bool(bool),
    Signed(i64),
    Unsigned(u64),
    /// The bits of an `f64`, since JSON has no infinity.
    Float(u64),
    Text(String),
    /// The output of `Debug` or `Display`.
    Formatted(String),
}

impl Value {
    fn boxed(&self) -> Box<dyn field::Value + '_> {
        match self {
            Self::Bool(value) => Box::new(value),
            Self::Signed(value) => Box::new(value),
            Self::Unsigned(value) => Box::new(value),
            Self::Float(bits) => Box::new(f64::from_bits(*bits)),
            Self::Text(text) => Box::new(text.as_str()),
            Self::Formatted(text) => Box::new(field::display(text)),
        }
    }
}

/// A span or an event, with its fields. Stored messages contain this type, so its names never change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    site: Site,
    fields: Vec<(String, Value)>,
}

impl Record {
    /// A record without fields. It gets them as a [`Visit`].
    #[must_use]
    pub fn new(metadata: &Metadata<'_>) -> Self {
        let site = Site {
            name: metadata.name().to_owned(),
            target: metadata.target().to_owned(),
            level: metadata.level().as_str().to_owned(),
            module: metadata.module_path().map(str::to_owned),
            file: metadata.file().map(str::to_owned),
            line: metadata.line(),
        };
        Self { site, fields: Vec::new() }
    }

    fn set(&mut self, name: &str, value: Value) {
        match self.fields.iter_mut().find(|(other, _)| other == name) {
            Some((_, earlier)) => *earlier = value,
            None => self.fields.push((name.to_owned(), value)),
        }
    }

    /// Adds a field that a subscriber has formatted.
    pub fn set_json(&mut self, name: &str, value: serde_json::Value) {
        let value = match value {
            serde_json::Value::Bool(value) => Value::Bool(value),
            serde_json::Value::String(text) => Value::Text(text),
            _ if let Some(number) = value.as_i64() => Value::Signed(number),
            _ if let Some(number) = value.as_u64() => Value::Unsigned(number),
            _ if let Some(number) = value.as_f64() => Value::Float(number.to_bits()),
            _ => Value::Formatted(value.to_string()),
        };
        self.set(name, value);
    }

    /// Cuts each text that has more than `bytes_max`, and marks the cut.
    pub fn shorten(&mut self, bytes_max: usize) {
        for (_, value) in &mut self.fields {
            if let Value::Text(text) | Value::Formatted(text) = value
                && text.len() > bytes_max
            {
                text.truncate(text.floor_char_boundary(bytes_max.saturating_sub('…'.len_utf8())));
                text.push('…');
            }
        }
    }

    /// Calls `make` if the subscriber of this thread wants the record.
    fn if_enabled<R>(
        &self,
        kind: Kind,
        make: impl FnOnce(&'static Metadata<'static>, &ValueSet<'_>) -> R,
    ) -> Option<R> {
        let names = self.fields.iter().map(|(name, _)| name.clone()).collect();
        let metadata = metadata_of(&self.site, names, kind)?;
        if !dispatcher::get_default(|subscriber| subscriber.enabled(metadata)) {
            return None;
        }
        let boxed: Vec<_> = self.fields.iter().map(|(_, value)| value.boxed()).collect();
        let values: Vec<Option<&dyn field::Value>> = boxed.iter().map(|value| Some(&**value)).collect();
        Some(make(metadata, &metadata.fields().value_set_all(&values)))
    }

    fn write_fields(&self, text: &mut String) -> fmt::Result {
        for (index, (name, value)) in self.fields.iter().enumerate() {
            if index > 0 {
                text.push(' ');
            }
            if name != "message" {
                write!(text, "{name}=")?;
            }
            match value {
                Value::Text(value) | Value::Formatted(value) => text.push_str(value),
                Value::Bool(value) => write!(text, "{value}")?,
                Value::Signed(value) => write!(text, "{value}")?,
                Value::Unsigned(value) => write!(text, "{value}")?,
                Value::Float(bits) => write!(text, "{}", f64::from_bits(*bits))?,
            }
        }
        Ok(())
    }
}

impl Visit for Record {
    fn record_bool(&mut self, field: &Field, value: bool) {
        self.set(field.name(), Value::Bool(value));
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.set(field.name(), Value::Signed(value));
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.set(field.name(), Value::Unsigned(value));
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.set(field.name(), Value::Float(value.to_bits()));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.set(field.name(), Value::Text(value.to_owned()));
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.set(field.name(), Value::Formatted(format!("{value:?}")));
    }
}

struct CopiedSite(OnceLock<Metadata<'static>>);

impl Callsite for CopiedSite {
    /// Each copy asks the subscriber anew.
    fn set_interest(&self, _interest: Interest) {}

    fn metadata(&self) -> &Metadata<'_> {
        self.0.get().expect("invariant: a site gets its metadata before it is registered")
    }
}

fn metadata_of(site: &Site, field_names: Vec<String>, kind: Kind) -> Option<&'static Metadata<'static>> {
    /// The last part is whether the site makes spans.
    type Key = (Site, Vec<String>, bool);
    static KNOWN: Mutex<SortedMap<Key, &'static CopiedSite>> = Mutex::new(SortedMap::new());
    let key = (site.clone(), field_names, kind.is_span());
    let mut known = KNOWN.lock();
    if let Some(&copied) = known.get(&key) {
        return copied.0.get();
    }
    if known.len() >= SITES_MAX {
        return None;
    }
    let level: Level = site.level.parse().ok()?;
    let (site, field_names, _): &'static _ = Box::leak(Box::new(key.clone()));
    let copied: &'static CopiedSite = Box::leak(Box::new(CopiedSite(OnceLock::new())));
    let fields = FieldSet::new(field_names.iter().map(String::as_str).collect::<Vec<_>>().leak(), Identifier(copied));
    let Site { name, target, module, file, line, .. } = site;
    let metadata = copied
        .0
        .get_or_init(|| Metadata::new(name, target, level, file.as_deref(), *line, module.as_deref(), fields, kind));
    callsite::register(copied);
    known.insert(key, copied);
    Some(metadata)
}

/// Opens those of the spans that the subscriber of this thread wants. The first is a root, and each further one a child of the last.
#[must_use]
pub fn open_spans(records: &[Record]) -> Vec<Span> {
    let mut spans: Vec<Span> = Vec::new();
    for record in records {
        let parent = spans.last().and_then(Span::id);
        spans.extend(record.if_enabled(Kind::SPAN, |metadata, values| Span::child_of(parent, metadata, values)));
    }
    spans
}

/// An event of a worker.
#[derive(Serialize, Deserialize)]
pub struct EventCopy {
    pub event: Record,
    /// The outermost first.
    pub spans: Vec<Record>,
}

impl EventCopy {
    /// The line that a worker writes. Its texts are cut as far as the limit of a line requires.
    #[must_use]
    pub fn into_line(mut self) -> String {
        let mut text_bytes_max = LINE_BYTES_MAX;
        loop {
            let json = serde_json::to_string(&self).expect("invariant: texts and integers can be encoded");
            if json.len() <= LINE_BYTES_MAX || text_bytes_max == 0 {
                return format!("{EVENT_MARK}{json}\n");
            }
            text_bytes_max /= 2;
            for record in self.spans.iter_mut().chain([&mut self.event]) {
                record.shorten(text_bytes_max);
            }
        }
    }

    /// Splits a line of a worker into the text before an event, and that event. `None` if the line has no event.
    #[must_use]
    pub fn in_line(line: &str) -> Option<(&str, Self)> {
        let (before, json) = line.split_once(EVENT_MARK)?;
        Some((before, serde_json::from_str(json).ok()?))
    }

    /// Passes the event to the subscriber of this thread, within its spans.
    pub fn emit(&self) {
        let mut entered: Vec<_> = open_spans(&self.spans).into_iter().map(Span::entered).collect();
        self.event.if_enabled(Kind::EVENT, |metadata, values| Event::dispatch(metadata, values));
        // The innermost span exits first.
        entered.reverse();
    }
}

impl fmt::Display for EventCopy {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = format!("{} ", self.event.site.level);
        for span in &self.spans {
            write!(text, "{}{{", span.site.name)?;
            span.write_fields(&mut text)?;
            text.push_str("}: ");
        }
        write!(text, "{}: ", self.event.site.target)?;
        self.event.write_fields(&mut text)?;
        formatter.write_str(&text)
    }
}
