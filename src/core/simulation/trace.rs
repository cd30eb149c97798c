//! `Trace`: the faults, warnings and commits of a run. Two runs of one seed must have the same trace.

use actinic_actors::entities::core::directory::Directory;

use super::world::Time;
use crate::{
    entity::{from_stored, record::describe, route::replica::roster::DIRECTORY},
    storage::{Batch, Row},
};

/// An event of a run, other than a commit.
pub(super) enum Note {
    Plain(String),
    Fault(String),
    Panic { location: String },
}

#[derive(Eq)]
enum What {
    Text(String),
    /// A partition, and the rows of a commit to it. The rows are decoded only when the trace is shown.
    Rows(u16, Vec<Row>),
}

/// The key of a row, and how often each byte occurs in its value. `None` for an answer, which is not compared.
fn summary((key, value): &Row) -> Option<(Vec<u8>, [u32; 256])> {
    // An answer begins with a hash of its arguments, and its second row has a hash of its request.
    if key.starts_with(crate::entity::record::rows::ANSWER) {
        return None;
    }
    let mut counts = [0; 256];
    for byte in value {
        counts[usize::from(*byte)] += 1;
    }
    Some((key.clone(), counts))
}

/// The order of a `HashMap` or `HashSet` differs between runs, so the order of a value's bytes does not count.
impl PartialEq for What {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Text(text), Self::Text(other_text)) => text == other_text,
            (Self::Rows(partition, rows), Self::Rows(other_partition, other_rows)) => {
                if partition != other_partition {
                    return false;
                }
                rows == other_rows || rows.iter().map(summary).eq(other_rows.iter().map(summary))
            }
            _ => false,
        }
    }
}

#[derive(PartialEq, Eq)]
struct Entry {
    time: Time,
    /// `None` for the test.
    replica: Option<u32>,
    what: What,
    /// Whether the entry is a fault or a panic.
    is_cause: bool,
}

#[derive(Default, PartialEq, Eq)]
pub(super) struct Trace {
    entries: Vec<Entry>,
    is_closed: bool,
}

/// Describes how many partitions each replica owns in a stored directory.
fn shares(stored: &[u8]) -> Option<String> {
    let directory: Directory = from_stored(stored).ok()?;
    let mut shares = Vec::new();
    for member in &directory.members {
        let Some(endpoint) = &member.endpoint else { continue };
        let count = directory.owners.values().filter(|owner| owner.actor == member.actor).count();
        shares.push(format!("{} {count}", endpoint.address));
    }
    Some(format!("changes the partitions: {}", shares.join(", ")))
}

pub(super) fn time_of_day(time: Time) -> String {
    let millis = time % 1_000;
    let seconds = time / 1_000 % 60;
    let minutes = time / 60_000 % 60;
    let hours = time / 3_600_000 % 24;
    let days = time / 86_400_000;
    let day_prefix = if days > 0 { format!("{days} d ") } else { String::new() };
    format!("{day_prefix}{hours:02}:{minutes:02}:{seconds:02}.{millis:03}")
}

impl Entry {
    fn lines(&self) -> Vec<String> {
        let texts = match &self.what {
            What::Text(text) => vec![text.clone()],
            What::Rows(DIRECTORY, rows) => rows.iter().filter_map(|(_, directory)| shares(directory)).collect(),
            What::Rows(_, rows) => rows.iter().filter_map(|(key, value)| describe::row(key, value)).collect(),
        };
        let time = time_of_day(self.time);
        let replica = match self.replica {
            Some(number) => format!("replica {number}"),
            None => "test".to_owned(),
        };
        texts.iter().map(|text| format!("{time}  {replica:<10}  {text}")).collect()
    }
}

impl Trace {
    fn add(&mut self, entry: Entry) {
        if !self.is_closed {
            self.entries.push(entry);
        }
    }

    pub(super) fn note(&mut self, time: Time, replica: Option<u32>, note: Note) {
        let is_cause = !matches!(note, Note::Plain(_));
        let what = What::Text(match note {
            Note::Plain(text) => text,
            Note::Fault(fault) => format!("FAULT: {fault}"),
            Note::Panic { location } => format!("PANIC at {location}"),
        });
        let latest = self.entries.iter().rfind(|entry| entry.replica == replica);
        // Repetitions are left out, since an outage repeats its warning.
        let is_repetition = latest.is_some_and(|latest| latest.what == what);
        if !is_repetition {
            self.add(Entry { time, replica, what, is_cause });
        }
    }

    pub(super) fn on_commit(&mut self, time: Time, replica: Option<u32>, batch: &Batch) {
        let what = What::Rows(batch.partition, batch.puts.clone());
        self.add(Entry { time, replica, what, is_cause: false });
    }

    /// Ignores further entries, since what follows the verdict is not part of the run.
    pub(super) fn close(&mut self) {
        self.is_closed = true;
    }

    pub(super) fn lines(&self) -> Vec<String> {
        self.entries.iter().flat_map(Entry::lines).collect()
    }

    /// The positions of the faults and panics in [`Self::lines`].
    pub(super) fn positions_of_causes(&self) -> Vec<usize> {
        let mut positions = Vec::new();
        let mut position = 0;
        for entry in &self.entries {
            if entry.is_cause {
                positions.push(position);
            }
            position += entry.lines().len();
        }
        positions
    }

    fn first_line_from(&self, entry: usize) -> String {
        let line = self.entries[entry..].iter().flat_map(Entry::lines).next();
        line.unwrap_or("(its end)".to_owned())
    }

    /// Shows where two runs diverge.
    pub(super) fn difference(&self, other: &Self) -> String {
        let same_count = self.entries.iter().zip(&other.entries).take_while(|(left, right)| left == right).count();
        let first = self.first_line_from(same_count);
        let second = other.first_line_from(same_count);
        let hint = if first == second { "\n  (the stored bytes differ)" } else { "" };
        format!("  first run:  {first}\n  second run: {second}{hint}")
    }
}
