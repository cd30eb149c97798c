//! `Schema`: the stored description of the durable classes, and the changes that need a new `version`.
//!
//! Without a new `version`, a build is refused for:
//!
//! - a state, key, event or reminder that it cannot decode, or an open run with an input or a result that does not fit its type;
//! - a class that is gone while another one is new, as after a rename;
//! - a renamed field at any depth, without `#[serde(alias = "old")]`;
//! - a removed nested field. A build keeps the fields that it lacks, and refuses a write if it cannot;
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
    /// The paths of the fields, such as `address.street`. The releases up to c376caed store only the outermost fields.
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
    /// The classes that the latest build lacks.
    #[serde(default, skip_serializing_if = "SortedSet::is_empty")]
    removed: SortedSet<String>,
    /// The crates that have defined the classes in any build, so that a rollback is known. They tell one application from another.
    #[serde(default, skip_serializing_if = "SortedSet::is_empty")]
    pub crates: SortedSet<String>,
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
        self.removed = self.classes.keys().filter(|class| !classes.contains_key(*class)).cloned().collect();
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
            } else if let Some(name) = self.new_name_of(class, stored, classes) {
                let hint =
                    format!("set `entity_name = {class:?}` on it, or raise its `version` if it is another class");
                let text = format!("this build has `{name}` in its place; {hint}");
                conflicts.push(Conflict { class: class.clone(), affects: Affects::States, text });
            }
        }
        conflicts
    }

    /// The name of a new class among `classes` that may be the stored class. Its fields may differ, unless an earlier build has removed
    /// the stored class.
    fn new_name_of<'a>(&self, class: &str, stored: &ClassSchema, classes: &'a Classes) -> Option<&'a str> {
        let is_new = |name: &str| !self.classes.contains_key(name);
        let candidates = || classes.iter().filter(|(name, new)| is_new(name) && new.version == stored.version);
        let with_same_fields = candidates().find(|(_, new)| new.fields == stored.fields && !new.fields.is_empty());
        let (name, _) = with_same_fields.or_else(|| candidates().next().filter(|_| !self.removed.contains(class)))?;
        Some(name)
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
        self.renamed_field(current).or_else(|| self.removed_nested_field(current)).into_iter().chain(method_changes)
    }

    fn removed_nested_field(&self, current: &Self) -> Option<(Affects, String)> {
        let has_parent =
            |path: &&String| path.rsplit_once('.').is_some_and(|(parent, _)| current.fields.contains(parent));
        let old = self.fields.difference(&current.fields).find(has_parent)?;
        Some((Affects::States, format!("the nested field `{old}` is gone; raise `version` to drop its values")))
    }

    fn renamed_field(&self, current: &Self) -> Option<(Affects, String)> {
        fn split(path: &str) -> (&str, &str) {
            path.rsplit_once('.').unwrap_or(("", path))
        }
        let (old, new) = self.fields.difference(&current.fields).find_map(|old| {
            let new = current.fields.difference(&self.fields).find(|new| split(new).0 == split(old).0)?;
            Some((old, new))
        })?;
        let (_, alias) = split(old);
        let text = format!(
            "the field `{old}` is gone, and `{new}` is new; add `#[serde(alias = {alias:?})]`, or raise `version`"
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

#[cfg(test)]
mod tests {
    use super::*;

    fn build(classes: &[(&str, &str)]) -> Classes {
        let class = |fields: &str| ClassSchema {
            version: 1,
            fields: fields.split(' ').map(str::to_owned).collect(),
            methods: SortedMap::new(),
        };
        classes.iter().map(|(name, fields)| ((*name).to_owned(), class(fields))).collect()
    }

    #[test]
    fn a_rename_is_a_conflict_at_any_depth_and_with_any_fields() {
        let mut schema = Schema::default();
        schema.adopt(build(&[("User", "home home.zip"), ("Cart", "items")]));
        let conflict = |schema: &Schema, classes| schema.conflicts(&build(classes)).pop().map(|found| found.text);
        assert_eq!(conflict(&schema, &[("User", "age home home.city home.zip")]), None);
        assert!(conflict(&schema, &[("User", "home home.code")]).unwrap().contains(r#"alias = "zip""#));
        assert!(conflict(&schema, &[("User", "home")]).unwrap().contains("`home.zip` is gone"));
        let renamed = [("User", "home home.zip"), ("Basket", "items total")];
        assert!(conflict(&schema, &renamed).unwrap().contains("`Basket` in its place"));
        schema.adopt(build(&[("User", "home home.zip")]));
        assert_eq!(conflict(&schema, &renamed), None);
    }
}
