//! A deterministic core that decides which tasks run again when objects are lost. Each owner has one such core for its tasks.
//!
//! A task is *entered* (it gets an entry) when its first large result exists. Its *recipe* is what the task needs to run again, and is
//! added once it is encoded. A lost result is recovered by running the task again. Inputs that no longer exist are recovered first, in
//! the same way.
//!
//! Invariants:
//!
//! - An entry exists as long as a result of its task exists, or another entry has such a result among its inputs.
//! - A task has at most one run at a time, however many readers and tasks wait for its results.
//! - Recipes take at most `bytes_max`. The oldest are dropped first; their results cannot be recovered any more.
//! - Long chains of inputs cause no recursion.

mod anchors;

use std::sync::Arc;

use actinic_actors_base::sorted::{SortedMap, SortedSet};
use actinic_gcs::{ObjectId, TaskId};

use self::anchors::{Anchors, Replay};

/// `R` is a recipe, and `V` an existing object. The core drops neither of them, since that can run user code.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LineageEffect<R, V> {
    /// Run a task again. [`LineageCore::on_recomputed`], [`LineageCore::on_inputs_lost`] or [`LineageCore::on_failed`] follows.
    Run {
        task: TaskId,
        recipe: R,
        /// The inputs that other tasks have computed.
        inputs: Vec<(ObjectId, V)>,
    },
    /// The results of a task cannot be recovered.
    Fail { task: TaskId, reason: Arc<str> },
    /// This recipe is not needed any more.
    DropRecipe(R),
    /// These inputs are not needed any more.
    DropInputs(Vec<(ObjectId, V)>),
}

pub type Effects<R, V> = Vec<LineageEffect<R, V>>;

/// Returns an object if a copy of it exists.
pub type Find<'a, V> = &'a dyn Fn(ObjectId) -> Option<V>;

/// The recipe of a task that is entered.
pub struct NewRecipe<R> {
    pub recipe: R,
    /// The inputs that entered tasks have computed.
    pub inputs: SortedSet<ObjectId>,
    /// The size without the kept objects.
    pub bytes: u64,
    /// Other large inputs, which the recipe keeps, with their sizes. Each object counts once, however many recipes keep it.
    pub kept: SortedMap<ObjectId, u64>,
}

/// An object that recipes keep.
struct KeptObject {
    recipes: usize,
    bytes: u64,
}

enum Known<R> {
    /// The recipe is being encoded.
    Soon,
    Recipe(R),
    /// There is no recipe, for this reason.
    Missing(String),
}

/// A task that is to run again.
struct Recovery<V> {
    has_started: bool,
    found: Vec<(ObjectId, V)>,
    /// The inputs that are being recovered.
    awaited: SortedSet<ObjectId>,
}

struct Entry<R, V> {
    /// Orders the entries by age.
    number: u64,
    /// The number of existing results, plus the number of entries that have a result of this task among their inputs.
    uses: usize,
    recipe: Known<R>,
    inputs: SortedSet<ObjectId>,
    kept: SortedSet<ObjectId>,
    bytes: u64,
    recovery: Option<Recovery<V>>,
    /// Tasks that need a result of this task before they can run again.
    dependents: Vec<(TaskId, ObjectId)>,
    /// How often the task has run again because an owner of its children was lost.
    owner_losses: u32,
    replay: Replay,
}

pub struct LineageCore<R, V> {
    entries: SortedMap<TaskId, Entry<R, V>>,
    /// The tasks with a recipe, the oldest first.
    by_age: SortedMap<u64, TaskId>,
    kept: SortedMap<ObjectId, KeptObject>,
    anchors: Anchors<V>,
    next: u64,
    bytes: u64,
    bytes_max: u64,
}

impl<R: Clone, V: Clone> LineageCore<R, V> {
    #[must_use]
    pub fn new(bytes_max: u64) -> Self {
        Self {
            entries: SortedMap::new(),
            by_age: SortedMap::new(),
            kept: SortedMap::new(),
            anchors: Anchors::new(),
            next: 0,
            bytes: 0,
            bytes_max,
        }
    }

    // --- events ------------------------------------------------------------------------------------------------------

    /// The limit has changed.
    pub fn on_limit(&mut self, bytes_max: u64, effects: &mut Effects<R, V>) {
        self.bytes_max = bytes_max;
        self.evict(effects);
    }

    /// A result of a task exists. For each result, a call of [`LineageCore::on_released`] follows.
    pub fn on_stored(&mut self, task: TaskId) {
        self.next += 1;
        let number = self.next;
        let entry = self.entries.entry(task).or_insert_with(|| Entry {
            number,
            uses: 0,
            recipe: Known::Soon,
            inputs: SortedSet::new(),
            kept: SortedSet::new(),
            bytes: 0,
            recovery: None,
            dependents: Vec::new(),
            owner_losses: 0,
            replay: Replay::default(),
        });
        entry.uses += 1;
    }

    /// The recipe of an entered task is encoded. An error is the reason why the task has no recipe.
    pub fn on_recipe(
        &mut self,
        task: TaskId,
        recipe: Result<NewRecipe<R>, String>,
        find: Find<'_, V>,
        effects: &mut Effects<R, V>,
    ) {
        if !self.awaits_recipe(task) {
            if let Ok(new) = recipe {
                effects.push(LineageEffect::DropRecipe(new.recipe));
            }
            return;
        }
        let recipe = match recipe {
            Ok(new) => {
                self.add_uses(&new.inputs);
                self.bytes += new.bytes;
                self.keep(&new.kept);
                let Some(entry) = self.entries.get_mut(&task) else { return };
                entry.inputs = new.inputs;
                entry.bytes = new.bytes;
                entry.kept = new.kept.into_keys().collect();
                self.by_age.insert(entry.number, task);
                Known::Recipe(new.recipe)
            }
            Err(reason) => Known::Missing(reason),
        };
        let Some(entry) = self.entries.get_mut(&task) else { return };
        entry.recipe = recipe;
        if entry.recovery.is_some() {
            self.gather(vec![task], find, effects);
        }
        self.evict(effects);
    }

    /// A result of a task was freed.
    pub fn on_released(&mut self, task: TaskId, effects: &mut Effects<R, V>) {
        let mut released = vec![task];
        while let Some(task) = released.pop() {
            let Some(entry) = self.entries.get_mut(&task) else { continue };
            entry.uses = entry.uses.saturating_sub(1);
            if entry.uses > 0 {
                continue;
            }
            let Some(entry) = self.entries.remove(&task) else { continue };
            self.anchors.remove(task, effects);
            self.bytes -= entry.bytes;
            self.keep_no_longer(&entry.kept);
            self.by_age.remove(&entry.number);
            released.extend(entry.inputs.iter().map(|input| input.task));
            if let Known::Recipe(recipe) = entry.recipe {
                effects.push(LineageEffect::DropRecipe(recipe));
            }
            // A recovery that has started needs no `Fail`, since its run ends in any case.
            if let Some(recovery) = entry.recovery
                && !recovery.has_started
            {
                effects.push(LineageEffect::DropInputs(recovery.found));
                effects.push(LineageEffect::Fail { task, reason: "it was freed".into() });
            }
        }
    }

    /// All copies of a result were lost, and it is needed. Returns false if the task is not entered.
    #[must_use]
    pub fn on_lost(&mut self, task: TaskId, find: Find<'_, V>, effects: &mut Effects<R, V>) -> bool {
        let Some(entry) = self.entries.get(&task) else { return false };
        if entry.recovery.is_none() {
            self.gather(vec![task], find, effects);
        }
        true
    }

    /// A result of a task refers to an object of a lost owner, and that object is needed. Returns false if the task is not entered,
    /// or has run again `retries_max` times for this reason.
    #[must_use]
    pub fn on_owner_lost(
        &mut self,
        task: TaskId,
        retries_max: u32,
        find: Find<'_, V>,
        effects: &mut Effects<R, V>,
    ) -> bool {
        let Some(entry) = self.entries.get_mut(&task) else { return false };
        if entry.owner_losses >= retries_max {
            return false;
        }
        entry.owner_losses += 1;
        self.on_lost(task, find, effects)
    }

    /// A task has run again, with these results.
    pub fn on_recomputed(&mut self, task: TaskId, results: &[(ObjectId, V)], effects: &mut Effects<R, V>) {
        let Some(entry) = self.entries.get_mut(&task) else { return };
        entry.recovery = None;
        let dependents = std::mem::take(&mut entry.dependents);
        for (dependent, input) in dependents {
            let found = results.iter().find(|(result, _)| *result == input);
            match found {
                Some(found) => self.provide(dependent, found.clone(), effects),
                None => self.on_failed(dependent, &format!("its input {input} was not computed again"), effects),
            }
        }
    }

    /// A task could not run again, since one of its inputs was lost again after being recovered. That input is recovered first.
    pub fn on_inputs_lost(&mut self, task: TaskId, find: Find<'_, V>, effects: &mut Effects<R, V>) {
        match self.entries.get_mut(&task) {
            Some(entry) => {
                entry.recovery = None;
                self.gather(vec![task], find, effects);
            }
            None => self.on_failed(task, "it was freed", effects),
        }
    }

    /// A task could not run again, or failed.
    pub fn on_failed(&mut self, task: TaskId, reason: &str, effects: &mut Effects<R, V>) {
        // All dependent tasks share one text, since their number is not limited.
        let for_dependents: Arc<str> = format!("one of its inputs is lost: {reason}").into();
        let mut failed = vec![(task, Arc::from(reason))];
        while let Some((task, reason)) = failed.pop() {
            let Some(entry) = self.entries.get_mut(&task) else {
                // The task's results were freed meanwhile, but readers may still wait.
                effects.push(LineageEffect::Fail { task, reason });
                continue;
            };
            let Some(recovery) = entry.recovery.take() else { continue };
            let dependents = std::mem::take(&mut entry.dependents);
            for (dependent, _) in dependents {
                failed.push((dependent, for_dependents.clone()));
            }
            effects.push(LineageEffect::DropInputs(recovery.found));
            effects.push(LineageEffect::Fail { task, reason });
        }
    }

    // --- decisions ---------------------------------------------------------------------------------------------------

    /// Counts the uses of these inputs by a new recipe.
    fn add_uses(&mut self, inputs: &SortedSet<ObjectId>) {
        for input in inputs {
            if let Some(entry) = self.entries.get_mut(&input.task) {
                entry.uses += 1;
            }
        }
    }

    fn keep(&mut self, objects: &SortedMap<ObjectId, u64>) {
        for (object, bytes) in objects {
            let kept = self.kept.entry(*object).or_insert(KeptObject { recipes: 0, bytes: *bytes });
            kept.recipes += 1;
            if kept.recipes == 1 {
                self.bytes += bytes;
            }
        }
    }

    fn keep_no_longer(&mut self, objects: &SortedSet<ObjectId>) {
        for object in objects {
            let Some(kept) = self.kept.get_mut(object) else { continue };
            kept.recipes -= 1;
            if kept.recipes == 0 {
                self.bytes -= kept.bytes;
                self.kept.remove(object);
            }
        }
    }

    /// Starts the recovery of these tasks and of everything that they need.
    fn gather(&mut self, mut tasks: Vec<TaskId>, find: Find<'_, V>, effects: &mut Effects<R, V>) {
        while let Some(task) = tasks.pop() {
            let Some(entry) = self.entries.get_mut(&task) else { continue };
            let mut recovery = Recovery { has_started: false, found: Vec::new(), awaited: SortedSet::new() };
            let inputs = match &entry.recipe {
                Known::Recipe(_) => entry.inputs.clone(),
                Known::Soon => {
                    entry.recovery = Some(recovery);
                    continue;
                }
                Known::Missing(reason) => {
                    let reason = reason.clone();
                    entry.recovery = Some(recovery);
                    self.on_failed(task, &reason, effects);
                    continue;
                }
            };
            for input in inputs {
                if let Some(found) = find(input) {
                    recovery.found.push((input, found));
                } else if let Some(producer) = self.entries.get_mut(&input.task) {
                    recovery.awaited.insert(input);
                    producer.dependents.push((task, input));
                    if producer.recovery.is_none() && !tasks.contains(&input.task) {
                        tasks.push(input.task);
                    }
                }
            }
            if let Some(entry) = self.entries.get_mut(&task) {
                entry.recovery = Some(recovery);
            }
            self.start(task, effects);
        }
    }

    /// An input of a task was recovered.
    fn provide(&mut self, task: TaskId, (input, value): (ObjectId, V), effects: &mut Effects<R, V>) {
        let Some(entry) = self.entries.get_mut(&task) else { return };
        // The task's recovery may have failed meanwhile, because of another input.
        let Some(recovery) = &mut entry.recovery else { return };
        let was_awaited = recovery.awaited.remove(&input);
        if !was_awaited {
            return;
        }
        recovery.found.push((input, value));
        self.start(task, effects);
    }

    /// Runs a task again if it has its inputs.
    fn start(&mut self, task: TaskId, effects: &mut Effects<R, V>) {
        let Some(Entry { recipe, recovery: Some(recovery), .. }) = self.entries.get_mut(&task) else { return };
        if !recovery.awaited.is_empty() || recovery.has_started {
            return;
        }
        if let Known::Recipe(recipe) = recipe {
            recovery.has_started = true;
            let inputs = std::mem::take(&mut recovery.found);
            effects.push(LineageEffect::Run { task, recipe: recipe.clone(), inputs });
        }
    }

    /// Drops the oldest recipes until the others fit.
    fn evict(&mut self, effects: &mut Effects<R, V>) {
        while self.bytes > self.bytes_max {
            let Some((_, task)) = self.by_age.pop_first() else { return };
            let reason = format!("the lineage of this process exceeded max_lineage_bytes ({})", self.bytes_max);
            self.drop_recipe(task, &reason, effects);
        }
    }

    /// Drops the recipe of a task, so that the task does not run again. A recovery of the task fails with `reason`, unless it has started.
    pub fn drop_recipe(&mut self, task: TaskId, reason: &str, effects: &mut Effects<R, V>) {
        let Some(entry) = self.entries.get_mut(&task) else { return };
        self.by_age.remove(&entry.number);
        self.anchors.remove(task, effects);
        self.bytes -= entry.bytes;
        entry.bytes = 0;
        let former = std::mem::replace(&mut entry.recipe, Known::Missing(reason.to_owned()));
        if let Known::Recipe(recipe) = former {
            effects.push(LineageEffect::DropRecipe(recipe));
        }
        let inputs = std::mem::take(&mut entry.inputs);
        let kept = std::mem::take(&mut entry.kept);
        if entry.recovery.as_ref().is_some_and(|recovery| !recovery.has_started) {
            self.on_failed(task, reason, effects);
        }
        self.keep_no_longer(&kept);
        for input in &inputs {
            self.on_released(input.task, effects);
        }
    }

    // --- queries -----------------------------------------------------------------------------------------------------

    /// Whether the task is entered, and there is or will be a recipe for it.
    #[must_use]
    pub fn can_run_again(&self, task: TaskId) -> bool {
        self.entries.get(&task).is_some_and(|entry| !matches!(entry.recipe, Known::Missing(_)))
    }

    /// Whether the task is entered, and [`LineageCore::on_recipe`] is due.
    #[must_use]
    pub fn awaits_recipe(&self, task: TaskId) -> bool {
        self.entries.get(&task).is_some_and(|entry| matches!(entry.recipe, Known::Soon))
    }

    /// The size of all recipes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The number of entered tasks.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Checks the invariants.
    ///
    /// # Panics
    /// If an invariant is violated.
    pub fn sanity_check(&self) {
        let recipe_bytes: u64 = self.entries.values().map(|entry| entry.bytes).sum();
        let kept_bytes: u64 = self.kept.values().map(|kept| kept.bytes).sum();
        let bytes = recipe_bytes + kept_bytes;
        assert_eq!(bytes, self.bytes, "`bytes` is the size of all recipes and of what they keep");
        let kept: usize = self.entries.values().map(|entry| entry.kept.len()).sum();
        let counted: usize = self.kept.values().map(|kept| kept.recipes).sum();
        assert_eq!(kept, counted, "kept objects are counted");
        assert!(bytes <= self.bytes_max, "recipes are bounded");
        let with_recipe = self.entries.iter().filter(|(_, entry)| matches!(entry.recipe, Known::Recipe(_)));
        let by_age: SortedMap<u64, TaskId> = with_recipe.map(|(task, entry)| (entry.number, *task)).collect();
        assert_eq!(by_age, self.by_age, "`by_age` lists the tasks with a recipe");
        for entry in self.entries.values() {
            assert!(entry.uses > 0, "an entry without uses is removed");
            assert!(entry.inputs.iter().all(|input| self.entries.contains_key(&input.task)), "inputs are entered");
            let Some(recovery) = &entry.recovery else { continue };
            let is_being_recovered = |input: &ObjectId| self.entries[&input.task].recovery.is_some();
            assert!(recovery.awaited.iter().all(is_being_recovered), "awaited inputs are being recovered");
        }
    }
}

#[cfg(test)]
mod tests;
