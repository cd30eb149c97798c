//! Makes the [copies](actinic_actors::tracing_copies) of spans and events that go to other processes.
//!
//! `tracing` keeps no fields, so they come from the subscriber. A worker has a subscriber of its own. In a program's own process, the
//! fields are those that a `fmt` layer of `tracing-subscriber` has formatted.

use actinic_actors::tracing_copies::Record;
use tracing::Span;
use tracing_subscriber::{
    fmt::{
        format::{DefaultFields, JsonFields},
        FormattedFields,
    },
    registry::{LookupSpan, Scope, SpanRef},
    Registry,
};

/// A call carries this many spans, the outermost ones. Otherwise the spans of a chain of messages would grow without an end.
const SPANS_MAX: usize = 16;
/// The limit of one text in a span.
const TEXT_BYTES_MAX: usize = 1 << 10;

/// The current span and its ancestors, the outermost first.
pub(super) fn of_current_span() -> Vec<Record> {
    let span = Span::current();
    let of_registry = span.with_subscriber(|(id, subscriber)| {
        let registry = subscriber.downcast_ref::<Registry>()?;
        Some(of_scope(registry.span(id)?.scope()))
    });
    of_registry.flatten().unwrap_or_else(|| span.metadata().map(Record::new).into_iter().collect())
}

fn of_scope(scope: Scope<'_, impl for<'a> LookupSpan<'a>>) -> Vec<Record> {
    scope.from_root().take(SPANS_MAX).map(|span| copy_of(&span)).collect()
}

fn copy_of(span: &SpanRef<'_, impl for<'a> LookupSpan<'a>>) -> Record {
    let extensions = span.extensions();
    let mut record = extensions.get::<Record>().cloned().unwrap_or_else(|| Record::new(span.metadata()));
    if let Some(json) = extensions.get::<FormattedFields<JsonFields>>() {
        for (name, value) in serde_json::from_str::<serde_json::Map<_, _>>(json).unwrap_or_default() {
            record.set_json(&name, value);
        }
    } else if let Some(text) = extensions.get::<FormattedFields<DefaultFields>>()
        && !text.is_empty()
    {
        // That format prints a message as it is, so the copy looks like the original.
        record.set_json("message", without_colours(text).into());
    }
    record.shorten(TEXT_BYTES_MAX);
    record
}

fn without_colours(text: &str) -> String {
    let mut parts = text.split("\u{1b}[");
    let first = parts.next();
    first.into_iter().chain(parts.map(|part| part.split_once('m').map_or(part, |(_, rest)| rest))).collect()
}

#[cfg(feature = "cluster")]
pub(crate) use self::worker::forward_events;

#[cfg(feature = "cluster")]
mod worker {
    use std::io::Write as _;

    use actinic_actors::tracing_copies::{EventCopy, Record};
    use tracing::{level_filters::LevelFilter, span, Event, Subscriber};
    use tracing_subscriber::{
        layer::{Context, SubscriberExt},
        registry::LookupSpan,
        Layer,
    };

    /// Sends the events of this worker up to `level` to its driver.
    pub(crate) fn forward_events(level: LevelFilter) {
        // It fails only if the program has installed a subscriber before it has taken its role.
        let _ = tracing::subscriber::set_global_default(tracing_subscriber::registry().with(level).with(Forwarder));
    }

    struct Forwarder;

    impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for Forwarder {
        fn on_new_span(&self, attributes: &span::Attributes<'_>, id: &span::Id, context: Context<'_, S>) {
            let Some(span) = context.span(id) else { return };
            let mut record = Record::new(attributes.metadata());
            attributes.record(&mut record);
            span.extensions_mut().insert(record);
        }

        fn on_record(&self, id: &span::Id, values: &span::Record<'_>, context: Context<'_, S>) {
            let Some(span) = context.span(id) else { return };
            // The values are formatted without the lock, since that runs user code.
            let Some(mut record) = span.extensions().get::<Record>().cloned() else { return };
            values.record(&mut record);
            span.extensions_mut().replace(record);
        }

        fn on_event(&self, event: &Event<'_>, context: Context<'_, S>) {
            let mut record = Record::new(event.metadata());
            event.record(&mut record);
            let spans = context.event_scope(event).map(super::of_scope).unwrap_or_default();
            let line = EventCopy { event: record, spans }.into_line();
            let _ = std::io::stderr().write_all(line.as_bytes());
        }
    }
}
