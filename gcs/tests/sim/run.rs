//! Runs seeds. The message of a failure contains the command that repeats it.

use std::{cell::RefCell, panic, sync::Once};

use super::{
    checks::{Counts, Failure},
    finish::{self, Outcome},
    plan::Plan,
};

thread_local! {
    /// The message of this thread's last panic, if panics are captured here.
    static PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
}

static KEEP_PANICS: Once = Once::new();

/// Captures panics of threads that run seeds. Other threads use the previous hook.
fn keep_panics() {
    KEEP_PANICS.call_once(|| {
        let usual = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            let kept = PANIC.with_borrow_mut(|slot| slot.as_mut().map(|said| *said = info.to_string()).is_some());
            if !kept {
                usual(info);
            }
        }));
    });
}

/// Runs a plan. A panic is a failure like any other.
pub(crate) fn run(plan: Plan) -> Outcome {
    keep_panics();
    let hash = plan.seed;
    PANIC.set(Some(String::new()));
    let ran = panic::catch_unwind(move || finish::run(plan, false));
    let said = PANIC.take().unwrap_or_default();
    ran.unwrap_or_else(|_| {
        let failure = Some(Failure { check: "nothing panics", detail: said });
        Outcome { hash, counts: Counts::default(), failure }
    })
}

/// The number of failing seeds after which the run stops.
const FAILURES_MAX: usize = 5;

/// Runs seeds. Returns how often each kind of event happened.
///
/// # Panics
/// If a seed fails.
pub(crate) fn run_all(seeds: impl IntoIterator<Item = u64>) -> Counts {
    let mut counts = Counts::default();
    let mut failed = Vec::new();
    for seed in seeds {
        let outcome = run(Plan::draw(seed));
        counts.add(&outcome.counts);
        if let Some(Failure { check, detail }) = outcome.failure {
            println!("seed {seed} fails: {check}: {detail}\nrepeat it with {}", again(seed));
            failed.push((seed, check));
        }
        if failed.len() >= FAILURES_MAX {
            break;
        }
    }
    assert!(failed.is_empty(), "seeds fail: {failed:?}");
    counts
}

fn again(seed: u64) -> String {
    let run = "cargo test --release -p actinic-gcs --no-default-features --features suite --test sim";
    format!("ACTINIC_SIM_SEED={seed} {run} all_kinds -- --nocapture")
}

/// A number from an environment variable.
pub(crate) fn setting(name: &str) -> Option<u64> {
    std::env::var(name).ok().and_then(|value| value.parse().ok())
}
