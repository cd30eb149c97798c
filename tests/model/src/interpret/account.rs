//! The class of the programs' actors: a number, and code of the program in every possible place.

use crate::control_tables::Tables;
use std::sync::atomic::{AtomicUsize, Ordering};

use actinic::{prelude::*, supervision::Backoff};
use serde::{Deserialize, Serialize};

use super::{object, run, steps, sum, wrong, Code, Env};
use crate::program::{Body, Method, New, Step, Steps, Var};

#[remote]
#[derive(Serialize, Deserialize)]
pub(crate) struct Account {
    state: u64,
    drops: Steps,
    limits: Limits,
    #[serde(skip)]
    inside: [AtomicUsize; 2],
}

/// The maximum numbers of concurrent synchronous readers: in no concurrency group, and in the group if it has its own limit.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Limits {
    others: usize,
    group: Option<usize>,
}

/// A synchronous reader that runs.
struct Reader<'a>(&'a AtomicUsize);

impl Drop for Reader<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Account {
    /// Counts a synchronous reader, and checks the limit.
    fn enter(&self, in_group: bool) -> Reader<'_> {
        let (inside, limit) = match self.limits.group.filter(|_| in_group) {
            Some(limit) => (&self.inside[1], limit),
            None => (&self.inside[0], self.limits.others),
        };
        let count = inside.fetch_add(1, Ordering::SeqCst) + 1;
        let reader = Reader(inside);
        if count > limit {
            wrong(&format!("{count} synchronous readers run at once, the limit is {limit}"));
        }
        reader
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            let _ = run(&self.drops, &mut Env::new());
        }
    }
}

#[remote]
impl Account {
    fn new(new: New, values: Vec<u64>) -> Result<Self, String> {
        run(&new.constructor, &mut Env::new())?;
        let state = values.into_iter().fold(new.state, u64::wrapping_add);
        let limits = Limits { others: new.concurrency.unwrap_or(1), group: new.group };
        Ok(Self { state, drops: new.drops, limits, inside: Default::default() })
    }

    fn change(&mut self, code: Code, values: Vec<u64>) -> Result<u64, String> {
        let mut env = code.env(values, Vec::new());
        run(&code.body.steps, &mut env)?;
        self.state = self.state.wrapping_add(sum(&code.body, &env));
        Ok(self.state)
    }

    async fn change_later(&mut self, code: Code, values: Vec<u64>) -> Result<u64, String> {
        let mut env = code.env(values, Vec::new());
        steps(&code.body.steps, &mut env, true).await?;
        self.state = self.state.wrapping_add(sum(&code.body, &env));
        Ok(self.state)
    }

    fn read(&self, code: Code, values: Vec<u64>) -> Result<u64, String> {
        let _reader = self.enter(false);
        run(&code.body.steps, &mut code.env(values, Vec::new()))?;
        Ok(self.state)
    }

    #[remote(concurrency_group = "readers")]
    fn read_in_group(&self, code: Code, values: Vec<u64>) -> Result<u64, String> {
        let _reader = self.enter(true);
        run(&code.body.steps, &mut code.env(values, Vec::new()))?;
        Ok(self.state)
    }

    async fn read_later(&self, code: Code, values: Vec<u64>) -> Result<u64, String> {
        steps(&code.body.steps, &mut code.env(values, Vec::new()), true).await?;
        Ok(self.state)
    }
}

/// A name that no earlier program of this process has used.
pub(crate) fn name(number: u32) -> String {
    format!("account-{number}-{}", super::run_number())
}

/// The states of all actors with a name, for the text of a fault.
pub(super) fn named() -> String {
    let all = Runtime::current().ok().and_then(|rt| rt.list_actors().ok()).unwrap_or_default();
    let named = all.iter().filter(|info| info.spec.name.is_some());
    let texts = named.map(|info| format!("{:?}", (&info.spec.name, info.state, info.spec.owner, info.location)));
    texts.collect::<Vec<_>>().join(", ")
}

/// Creates an actor and returns its handle.
#[remote]
fn create_in_task(new: New) -> Result<AccountHandle, String> {
    create_here(&new, Vec::new()).map_err(|error| error.to_string())
}

pub(super) fn create(new: &New, env: &Env) -> Result<AccountHandle, actinic::Error> {
    if new.in_task {
        return Ok(create_in_task.remote(new.clone()).get()?);
    }
    let values: Vec<_> = new.takes.iter().filter_map(|var| object(env, *var)).collect();
    create_here(new, values)
}

fn create_here(new: &New, values: Vec<ObjectRef<u64>>) -> Result<AccountHandle, actinic::Error> {
    let mut options = Account::options().max_task_retries(new.retries).backoff(Backoff::NONE);
    if new.restarts {
        options = options.max_restarts(-1);
    }
    if new.checkpoints {
        options = options.checkpoint_every(1);
    }
    if let Some(number) = new.name {
        options = options.name(name(number)).get_if_exists(true);
    }
    if let Some(amount) = new.cpus {
        options = options.num_cpus(amount.units());
    }
    if let Some(calls) = new.concurrency {
        options = options.max_concurrency(calls);
    }
    if let Some(calls) = new.group {
        options = options.concurrency_group("readers", calls);
    }
    options.try_remote(new.clone(), values)
}

/// Starts synchronous readers of a millisecond, half of them in the concurrency group.
pub(super) fn start_readers(account: &AccountHandle, of: Var, calls: u64) {
    let body = Body { steps: vec![Step::Sleep { ms: 1 }].into(), ..Body::default() };
    for number in 0..calls {
        let method = if number % 2 == 0 { Method::Read } else { Method::ReadInGroup };
        drop(call(account, method, Code::new(of, &body), Vec::new()));
    }
}

pub(super) fn call(account: &AccountHandle, method: Method, code: Code, values: Vec<ObjectRef<u64>>) -> ObjectRef<u64> {
    match method {
        Method::Change => account.change(code, values),
        Method::ChangeLater => account.change_later(code, values),
        Method::Read => account.read(code, values),
        Method::ReadLater => account.read_later(code, values),
        Method::ReadInGroup => account.read_in_group(code, values),
    }
}

/// Runs the steps of timers, callbacks and deaths.
pub(super) fn attend(account: &AccountHandle, step: &Step) {
    match step {
        Step::Timer { ms, repeats, steps, .. } => {
            let steps = steps.clone();
            let every = Duration::from_millis(*ms);
            let ticks = std::sync::atomic::AtomicU32::new(0);
            let tick = move |_: &_| {
                if ticks.fetch_add(1, Ordering::Relaxed) < crate::program::TICKS_MAX {
                    let _ = run(&steps, &mut Env::new());
                }
            };
            if *repeats {
                account.every(every, tick);
            } else {
                account.after(every, tick);
            }
        }
        Step::OnDeath { steps, .. } => {
            let steps = steps.clone();
            account.raw().on_death(move |_| drop(run(&steps, &mut Env::new())));
        }
        Step::Kill { .. } => account.raw().kill(),
        Step::Restart { .. } => account.raw().restart(),
        _ => {}
    }
}
