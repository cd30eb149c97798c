//! Histories of results that are entered, freed, lost and recovered.

use actinic_actors_base::{
    random_cases::random_cases,
    sorted::{SortedMap, SortedSet},
};
use proptest::{
    prelude::{any, prop_assert, prop_assert_eq, prop_oneof, proptest, ProptestConfig},
    strategy::Strategy,
};

use super::*;

type Core = LineageCore<&'static str, u32>;

fn task(number: u128) -> TaskId {
    TaskId(number)
}

fn result(number: u128) -> ObjectId {
    ObjectId::of_return(task(number), 0)
}

fn nothing(_: ObjectId) -> Option<u32> {
    None
}

/// Enters a task with one result, computed from the results of other tasks.
fn enter(core: &mut Core, number: u128, inputs: &[u128]) -> Effects<&'static str, u32> {
    let mut effects = Effects::new();
    core.on_stored(task(number));
    let inputs = inputs.iter().map(|input| result(*input)).collect();
    core.on_recipe(
        task(number),
        Ok(NewRecipe { recipe: "f", inputs, bytes: 10, kept: SortedMap::new() }),
        &nothing,
        &mut effects,
    );
    core.sanity_check();
    effects
}

fn runs(effects: &Effects<&'static str, u32>) -> Vec<u128> {
    let run = |effect: &LineageEffect<_, _>| match effect {
        LineageEffect::Run { task, .. } => Some(task.0),
        _ => None,
    };
    effects.iter().filter_map(run).collect()
}

fn failures(effects: &Effects<&'static str, u32>) -> Vec<(u128, String)> {
    let failure = |effect: &LineageEffect<_, _>| match effect {
        LineageEffect::Fail { task, reason } => Some((task.0, reason.to_string())),
        _ => None,
    };
    effects.iter().filter_map(failure).collect()
}

#[test]
fn freed_inputs_are_computed_again_first() {
    let mut core = Core::new(1_000);
    enter(&mut core, 1, &[]);
    enter(&mut core, 2, &[1]);
    enter(&mut core, 3, &[2]);
    let mut effects = Effects::new();
    core.on_released(task(1), &mut effects);
    core.on_released(task(2), &mut effects);
    assert_eq!((core.len(), effects.len()), (3, 0), "later results need them");
    assert!(core.on_lost(task(3), &nothing, &mut effects));
    assert_eq!(runs(&effects), [1]);
    effects.clear();
    core.on_recomputed(task(1), &[(result(1), 11)], &mut effects);
    assert_eq!(effects, [LineageEffect::Run { task: task(2), recipe: "f", inputs: vec![(result(1), 11)] }]);
    effects.clear();
    core.on_recomputed(task(2), &[(result(2), 22)], &mut effects);
    assert_eq!(effects, [LineageEffect::Run { task: task(3), recipe: "f", inputs: vec![(result(2), 22)] }]);
    core.on_recomputed(task(3), &[(result(3), 33)], &mut effects);
    core.sanity_check();
    core.on_released(task(3), &mut effects);
    assert!(core.is_empty());
    assert_eq!(core.bytes(), 0);
}

#[test]
fn a_task_runs_once_for_all_that_need_it() {
    let mut core = Core::new(1_000);
    enter(&mut core, 1, &[]);
    enter(&mut core, 2, &[1]);
    enter(&mut core, 3, &[1]);
    let mut effects = Effects::new();
    for lost in [2, 3, 1, 2] {
        assert!(core.on_lost(task(lost), &nothing, &mut effects));
        core.sanity_check();
    }
    assert_eq!(runs(&effects), [1]);
    effects.clear();
    core.on_recomputed(task(1), &[(result(1), 11)], &mut effects);
    assert_eq!(runs(&effects), [2, 3]);
}

#[test]
fn an_existing_input_is_used() {
    let mut core = Core::new(1_000);
    enter(&mut core, 1, &[]);
    enter(&mut core, 2, &[1]);
    let mut effects = Effects::new();
    assert!(core.on_lost(task(2), &|input| (input == result(1)).then_some(11), &mut effects));
    assert_eq!(effects, [LineageEffect::Run { task: task(2), recipe: "f", inputs: vec![(result(1), 11)] }]);
}

#[test]
fn a_recovery_waits_for_the_recipe() {
    let mut core = Core::new(1_000);
    core.on_stored(task(1));
    let mut effects = Effects::new();
    assert!(core.on_lost(task(1), &nothing, &mut effects));
    assert!(effects.is_empty());
    let recipe = NewRecipe { recipe: "f", inputs: SortedSet::new(), bytes: 10, kept: SortedMap::new() };
    core.on_recipe(task(1), Ok(recipe), &nothing, &mut effects);
    assert_eq!(runs(&effects), [1]);
}

#[test]
fn a_failure_reaches_all_that_wait() {
    let mut core = Core::new(1_000);
    core.on_stored(task(1));
    let mut effects = Effects::new();
    core.on_recipe(task(1), Err("it has `max_retries(0)`".to_owned()), &nothing, &mut effects);
    enter(&mut core, 2, &[1]);
    enter(&mut core, 3, &[2]);
    assert!(core.on_lost(task(3), &nothing, &mut effects));
    core.sanity_check();
    let failures = failures(&effects);
    assert_eq!(failures.iter().map(|(task, _)| *task).collect::<Vec<_>>(), [1, 2, 3]);
    assert!(failures[2].1.contains("max_retries(0)"), "{failures:?}");
    assert!(core.on_lost(task(3), &|_| Some(1), &mut effects), "another attempt is possible");
    assert_eq!(runs(&effects), [3]);
}

#[test]
fn the_oldest_recipes_are_dropped() {
    let mut core = Core::new(25);
    enter(&mut core, 1, &[]);
    enter(&mut core, 2, &[1]);
    let effects = enter(&mut core, 3, &[2]);
    assert_eq!(effects, [LineageEffect::DropRecipe("f")]);
    let mut effects = Effects::new();
    assert!(core.on_lost(task(1), &nothing, &mut effects));
    assert!(failures(&effects)[0].1.contains("max_lineage_bytes"), "{effects:?}");
}

#[test]
fn a_long_chain_is_recovered_and_freed() {
    let mut core = Core::new(u64::MAX);
    let mut effects = Effects::new();
    const LENGTH: u128 = 100_000;
    core.on_stored(task(0));
    core.on_recipe(
        task(0),
        Ok(NewRecipe { recipe: "f", inputs: SortedSet::new(), bytes: 1, kept: SortedMap::new() }),
        &nothing,
        &mut effects,
    );
    for number in 1..LENGTH {
        core.on_stored(task(number));
        let inputs = SortedSet::from([result(number - 1)]);
        core.on_recipe(
            task(number),
            Ok(NewRecipe { recipe: "f", inputs, bytes: 1, kept: SortedMap::new() }),
            &nothing,
            &mut effects,
        );
        core.on_released(task(number - 1), &mut effects);
    }
    assert!(core.on_lost(task(LENGTH - 1), &nothing, &mut effects));
    assert_eq!(runs(&effects), [0]);
    core.on_failed(task(0), "no worker", &mut effects);
    effects.clear();
    core.on_released(task(LENGTH - 1), &mut effects);
    assert!(core.is_empty());
}

#[test]
fn a_kept_object_counts_once() {
    let mut core = Core::new(100);
    let mut effects = Effects::new();
    for number in 1..=3 {
        core.on_stored(task(number));
        let kept = SortedMap::from([(ObjectId::of_put(task(9), 1), 60)]);
        let new = NewRecipe { recipe: "f", inputs: SortedSet::new(), bytes: 10, kept };
        core.on_recipe(task(number), Ok(new), &nothing, &mut effects);
        core.sanity_check();
    }
    assert_eq!((effects.len(), core.bytes()), (0, 90));
    for number in 1..=3 {
        core.on_released(task(number), &mut effects);
    }
    assert_eq!(core.bytes(), 0);
}

#[derive(Clone, Debug)]
enum Step {
    /// Enter a task with these inputs.
    Enter(Vec<u8>),
    Free(u8),
    Lose(u8),
    /// A task that runs again ends.
    End {
        which: u8,
        fails: bool,
    },
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        3 => proptest::collection::vec(any::<u8>(), 0..3).prop_map(Step::Enter),
        2 => any::<u8>().prop_map(Step::Free),
        2 => any::<u8>().prop_map(Step::Lose),
        3 => (any::<u8>(), proptest::bool::weighted(0.2)).prop_map(|(which, fails)| Step::End { which, fails }),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(random_cases(500)))]

    #[test]
    fn random_losses_leave_nothing(steps in proptest::collection::vec(step(), 1..100)) {
        let mut core = Core::new(200);
        // The results that are not freed, and whether a copy exists.
        let mut results: SortedMap<u128, bool> = SortedMap::new();
        let (mut entered, mut running) = (0_u128, Vec::<u128>::new());
        for step in steps {
            let mut effects = Effects::new();
            let copies = results.clone();
            let find = move |object: ObjectId| copies.get(&object.task.0).is_some_and(|exists| *exists).then_some(1);
            let chosen = |which: u8| results.keys().nth(usize::from(which) % results.len().max(1)).copied();
            match step {
                Step::Enter(inputs) => {
                    let inputs = inputs.into_iter().filter_map(chosen).map(result).collect();
                    entered += 1;
                    core.on_stored(task(entered));
                    let kept = SortedMap::from([(ObjectId::of_put(task(0), (entered % 4) as u32), 30)]);
                    let new = NewRecipe { recipe: "f", inputs, bytes: 1 + (entered as u64 * 7) % 20, kept };
                    core.on_recipe(task(entered), Ok(new), &find, &mut effects);
                    results.insert(entered, true);
                }
                Step::Free(which) => {
                    if let Some(freed) = chosen(which) {
                        results.remove(&freed);
                        core.on_released(task(freed), &mut effects);
                    }
                }
                Step::Lose(which) => {
                    if let Some(lost) = chosen(which) {
                        results.insert(lost, false);
                        prop_assert!(core.on_lost(task(lost), &find, &mut effects));
                    }
                }
                Step::End { which, fails } if !running.is_empty() => {
                    let ended = running.swap_remove(usize::from(which) % running.len());
                    if fails {
                        core.on_failed(task(ended), "it failed", &mut effects);
                    } else {
                        results.entry(ended).and_modify(|exists| *exists = true);
                        core.on_recomputed(task(ended), &[(result(ended), 1)], &mut effects);
                    }
                }
                Step::End { .. } => {}
            }
            core.sanity_check();
            for started in runs(&effects) {
                prop_assert!(!running.contains(&started), "task {started} runs twice at a time");
                running.push(started);
            }
        }
        results.keys().for_each(|number| core.on_released(task(*number), &mut Effects::new()));
        prop_assert!(core.is_empty(), "{} entries remain", core.len());
        prop_assert_eq!(core.bytes(), 0);
    }
}
