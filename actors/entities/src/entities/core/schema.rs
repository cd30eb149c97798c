//! `Schema`: the stored description of the durable classes, and the changes that need a new `version`.
//!
//! Without a new `version`, a build is refused for:
//!
//! - a state, key, event or reminder that it cannot decode, or an open run with an input or a result that does not fit its type;
//! - a renamed class, or a renamed field without `#[serde(alias = "old")]`;
//! - a method that is gone, or has more, fewer or moved parameters, while events, messages or reminders call it;
//! - a changed body of an `event` method that has events.
//!
//! A return to one of the last 16 builds causes at most a warning. The same holds for conflicts with events while the old build still runs.

use actinic_actors_base::sorted::{SortedMap, SortedSet};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

/// The number of builds to which a service can return without a refusal.
const BUILDS_MAX: usize = 16;

/// The schemas of classes, by their stored names.
pub type Classes = SortedMap<String, ClassSchema>;

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClassSchema {
    pub version: u32,
    pub fields: SortedSet<String>,
    pub methods: SortedMap<String, MethodSchema>,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MethodSchema {
    pub params: Vec<String>,
    /// A hash of its body, if it is an event.
    pub event_code: Option<u64>,
}

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schema {
    /// The schema of each class, from the last build that had that class.
    classes: Classes,
    /// For each of the last builds, a hash of its classes. The latest build comes first.
    builds: Vec<u64>,
    /// The last executables that have hosted entities, the latest first.
    #[serde(default)]
    executables: Vec<u64>,
}

pub enum Affects {
    States,

    Calls { method: String, in_events: bool, in_messages: bool },
}

/// A change that does harm if the storage has affected rows.
pub struct Conflict {
    pub class: String,
    pub affects: Affects,
    /// The change, and what to do.
    pub text: String,
}

fn hash(classes: &Classes) -> u64 {
    xxh3_64(&rmp_serde::to_vec(classes).unwrap_or_default())
}

impl Schema {
    pub fn knows(&self, classes: &Classes) -> bool {
        self.builds.contains(&hash(classes))
    }

    pub fn has_run(&self, executable: u64) -> bool {
        self.executables.contains(&executable)
    }

    /// Returns whether the executable is new.
    pub fn add_executable(&mut self, executable: u64) -> bool {
        let is_new = !self.has_run(executable);
        if is_new {
            self.executables.insert(0, executable);
        }
        self.executables.truncate(BUILDS_MAX);
        is_new
    }

    /// A build with these classes has started. Returns whether that has changed the schema.
    pub fn adopt(&mut self, classes: Classes) -> bool {
        let build = hash(&classes);
        if classes.is_empty() || self.builds.first() == Some(&build) {
            return false;
        }
        self.builds.retain(|known| *known != build);
        self.builds.insert(0, build);
        self.builds.truncate(BUILDS_MAX);
        self.classes.extend(classes);
        true
    }

    pub fn conflicts(&self, classes: &Classes) -> Vec<Conflict> {
        let mut conflicts = Vec::new();
        for (class, stored) in &self.classes {
            if let Some(current) = classes.get(class) {
                if current.version == stored.version {
                    for (affects, text) in stored.changes(current) {
                        conflicts.push(Conflict { class: class.clone(), affects, text });
                    }
                }
            } else if let Some(name) = self.new_name_of(stored, classes) {
                let hint = format!("set `entity_name = {class:?}` on it, or raise its `version` to start empty");
                let text = format!("this build has `{name}` in its place; {hint}");
                conflicts.push(Conflict { class: class.clone(), affects: Affects::States, text });
            }
        }
        conflicts
    }

    /// The name of a new class among `classes` that has the version and the fields of `stored`.
    fn new_name_of<'a>(&self, stored: &ClassSchema, classes: &'a Classes) -> Option<&'a str> {
        for (name, current) in classes {
            let is_new = !self.classes.contains_key(name);
            if is_new
                && current.version == stored.version
                && current.fields == stored.fields
                && !current.fields.is_empty()
            {
                return Some(name);
            }
        }
        None
    }
}

impl ClassSchema {
    fn changes<'a>(&'a self, current: &'a Self) -> impl Iterator<Item = (Affects, String)> + 'a {
        let method_changes = self.methods.iter().filter_map(|(method, stored)| {
            let MethodChange { text: change, in_messages } = stored.change(current.methods.get(method))?;
            let affects =
                Affects::Calls { method: method.clone(), in_events: stored.event_code.is_some(), in_messages };
            Some((affects, format!("`{method}` {change}; raise `version`, and convert them in `upcast_event`")))
        });
        self.renamed_field(current).into_iter().chain(method_changes)
    }

    fn renamed_field(&self, current: &Self) -> Option<(Affects, String)> {
        let old = self.fields.difference(&current.fields).next()?;
        let new = current.fields.difference(&self.fields).next()?;
        let text = format!(
            "the field `{old}` is gone, and `{new}` is new; add `#[serde(alias = {old:?})]`, or raise `version`"
        );
        Some((Affects::States, text))
    }
}

struct MethodChange {
    text: String,
    /// Whether the change affects messages as well as events.
    in_messages: bool,
}

impl MethodSchema {
    fn change(&self, current: Option<&Self>) -> Option<MethodChange> {
        let Some(current) = current else {
            return Some(MethodChange { text: "is gone".to_owned(), in_messages: true });
        };
        let has_moved =
            self.params.iter().zip(&current.params).any(|(old, new)| old != new && current.params.contains(old));
        if has_moved || self.params.len() != current.params.len() {
            let text = format!("takes ({}) instead of ({})", current.params.join(", "), self.params.join(", "));
            return Some(MethodChange { text, in_messages: true });
        }
        if self.event_code != current.event_code {
            return Some(MethodChange { text: "has other code".to_owned(), in_messages: false });
        }
        None
    }
}
