//! `f.map`, embedded and through workers.

use std::{cell::Cell, collections::BTreeSet, num::ParseIntError, path::PathBuf, sync::Arc};

use actinic::prelude::*;

use crate::{
    modes::on_both,
    nodes::{note, runs, two_nodes},
    processes::wait_until,
};

/// Returns its input and its task.
#[remote]
fn traced(number: u64, sleep_ms: u64) -> (u64, String) {
    if sleep_ms > 0 {
        std::thread::sleep(Duration::from_millis(sleep_ms));
    }
    (number, format!("{:?}", actinic::task_id()))
}

#[remote]
fn parse(text: String) -> Result<u32, ParseIntError> {
    assert!(text != "4000", "unlucky");
    text.parse()
}

#[remote]
async fn later(number: u32) -> u32 {
    number + 1
}

#[remote]
fn fails_once(folder: PathBuf, number: u32) -> Result<u32, String> {
    let name = number.to_string();
    note(&folder, &name);
    (runs(&folder, &name) == 2).then_some(number).ok_or(name)
}

#[remote]
fn first_waits(folder: PathBuf, number: u32) -> u32 {
    wait_until("it may end", || number > 0 || runs(&folder, "go") > 0);
    number
}

#[test]
fn short_inputs_share_tasks_and_long_ones_do_not() {
    on_both(|_rt, _| {
        let inputs = (0..20_040).map(|number| (number, if number < 20_000 { 0 } else { 35 }));
        let (numbers, tasks): (Vec<_>, Vec<_>) = traced.map(inputs).map(Result::unwrap).unzip();
        assert!(numbers.into_iter().eq(0..20_040));
        assert!(BTreeSet::from_iter(&tasks[..20_000]).len() < 5_000);
        assert!(BTreeSet::from_iter(&tasks[20_000..]).len() >= 20, "a chunk returns what it has not begun");
        assert_eq!(traced.map([]).count(), 0);
        assert_eq!(later.map(0..3).collect::<Result<Vec<_>, _>>().unwrap(), [1, 2, 3]);
    });
}

#[test]
fn an_error_or_a_panic_belongs_to_its_own_input() {
    on_both(|_rt, _| {
        let texts = (0..5_000).map(|number| if number % 7 == 0 { "x".to_owned() } else { number.to_string() });
        let results: Vec<_> = parse.map(texts).collect();
        assert_eq!(results.len(), 5_000);
        for (number, result) in (0..).zip(results) {
            match result.map_err(|error| error.to_string()) {
                Ok(parsed) => assert!(parsed == number && number != 4_000),
                Err(text) if number == 4_000 => assert!(text.contains("unlucky"), "{text}"),
                Err(text) => {
                    assert!(number % 7 == 0 && text.contains("::parse") && text.contains("invalid digit"), "{text}")
                }
            }
        }
    });
}

#[test]
fn retries_repeat_single_inputs() {
    on_both(|_rt, folder| {
        let results =
            fails_once.options().retry_exceptions(|_| true).map((0..50).map(|number| (folder.to_owned(), number)));
        assert!(results.map(Result::unwrap).eq(0..50));
    });
}

#[test]
fn an_endless_unordered_map_passes_a_slow_input() {
    on_both(|_rt, folder| {
        let read = Cell::new(0);
        let mut results = first_waits
            .map_unordered((0..).map(|number| (folder.to_owned(), read.replace(number + 1))))
            .map(Result::unwrap);
        let early: BTreeSet<u32> = results.by_ref().take(20).collect();
        assert!(early.len() == 20 && !early.contains(&0) && read.get() < 2_000, "{early:?} of {read:?}");
        note(folder, "go");
        assert_eq!(results.find(|number| *number == 0), Some(0));
    });
}

#[test]
fn a_map_has_each_result_once_after_the_loss_of_a_node() {
    let (mut cluster, _rt, there) = two_nodes();
    let results = traced.options().scheduling_strategy(there).map((0..1_000).map(|number| (number, 1)));
    let mut numbers = results.map(|result| result.unwrap().0);
    assert!(numbers.by_ref().take(200).eq(0..200));
    cluster.nodes()[1].kill().unwrap();
    assert!(numbers.eq(200..1_000));
}

#[remote]
fn look_up(table: Arc<Vec<u64>>, at: usize) -> u64 {
    table[at]
}

#[test]
fn all_calls_get_the_shared_object() {
    on_both(|rt, _| {
        let table = rt.put(Arc::new((100..40_100).collect::<Vec<u64>>())).unwrap();
        assert!(look_up.map_with(&table, 0..40_000).map(Result::unwrap).eq(100..40_100));
    });
}

#[remote(max_retries = 1)]
fn exits_at_700(number: u32) -> u32 {
    if number == 700 {
        std::process::exit(1);
    }
    number
}

#[test]
fn a_crash_fails_only_its_own_input() {
    let (_cluster, _rt, _) = two_nodes();
    let results: Vec<_> = exits_at_700.map(0..1_000).map(Result::ok).collect();
    assert_eq!(results, (0..1_000).map(|number| (number != 700).then_some(number)).collect::<Vec<_>>());
}
