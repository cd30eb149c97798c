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
    /// The hashes of the classes of the last builds, the latest first.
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
            if let Some(own) = classes.get(class) {
                if own.version == stored.version {
                    for (affects, text) in stored.changes(own) {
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
        for (name, own) in classes {
            let is_new = !self.classes.contains_key(name);
            if is_new && own.version == stored.version && own.fields == stored.fields && !own.fields.is_empty() {
                return Some(name);
            }
        }
        None
    }
}

impl ClassSchema {
    fn changes<'a>(&'a self, own: &'a Self) -> impl Iterator<Item = (Affects, String)> + 'a {
        let of_methods = self.methods.iter().filter_map(|(method, stored)| {
            let (change, in_messages) = stored.change(own.methods.get(method))?;
            let affects =
                Affects::Calls { method: method.clone(), in_events: stored.event_code.is_some(), in_messages };
            Some((affects, format!("`{method}` {change}; raise `version`, and convert them in `upcast_event`")))
        });
        self.renamed_field(own).into_iter().chain(of_methods)
    }

    fn renamed_field(&self, own: &Self) -> Option<(Affects, String)> {
        let old = self.fields.difference(&own.fields).next()?;
        let new = own.fields.difference(&self.fields).next()?;
        let text = format!(
            "the field `{old}` is gone, and `{new}` is new; add `#[serde(alias = {old:?})]`, or raise `version`"
        );
        Some((Affects::States, text))
    }
}

impl MethodSchema {
    /// The change, and whether it affects messages as well as events.
    fn change(&self, own: Option<&Self>) -> Option<(String, bool)> {
        let Some(own) = own else { return Some(("is gone".to_owned(), true)) };
        let has_moved = self.params.iter().zip(&own.params).any(|(old, new)| old != new && own.params.contains(old));
        if has_moved || self.params.len() != own.params.len() {
            let change = format!("takes ({}) instead of ({})", own.params.join(", "), self.params.join(", "));
            return Some((change, true));
        }
        if self.event_code != own.event_code {
            return Some(("has other code".to_owned(), false));
        }
        None
    }
}
