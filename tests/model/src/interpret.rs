//! Runs the steps of a program against the public API.

mod account;
mod odd;
mod plain;
mod situations;

use std::{
    collections::BTreeMap,
    future::{Future, IntoFuture},
    pin::pin,
    sync::{
        atomic::{AtomicBool, AtomicU32, Ordering},
        Mutex, MutexGuard,
    },
    task::{Context, Poll, Waker},
    thread,
    time::Instant,
};

use actinic::prelude::*;
use serde::{Deserialize, Serialize};

use self::account::AccountHandle;
use crate::{
    bulk::bulk,
    library::{self, block_on},
    program::{Body, By, Expect, How, Rest, Step, Stream, Task, Trouble, Var},
};

/// The prefix of a line about a wrong answer.
pub(crate) const WRONG: &str = "actinic-model: wrong answer: ";

/// Longer than any program takes.
const PATIENCE: Duration = Duration::from_secs(3600);

/// The value of a variable.
#[derive(Clone)]
pub(crate) enum Value {
    Number(u64),
    Object(ObjectRef<u64>),
    Account(AccountHandle),
    Group(actinic::PlacementGroup),
}

pub(crate) type Env = BTreeMap<Var, Value>;

/// The current step, and the reason why an awaited object is not ready. This is reported for a program that hangs.
pub(crate) static DOING: Mutex<Option<(String, Option<ObjectRef<u64>>)>> = Mutex::new(None);

static WRONG_ANSWER: Mutex<Option<String>> = Mutex::new(None);

fn doing() -> MutexGuard<'static, Option<(String, Option<ObjectRef<u64>>)>> {
    DOING.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}

/// The code of a task, and its arguments that are not objects.
#[derive(Clone, Serialize, Deserialize)]
struct Code {
    run: u32,
    id: Var,
    body: Body,
    trouble: Option<Trouble>,
    accounts: Vec<(Var, AccountHandle)>,
    numbers: Vec<(Var, u64)>,
    values: Vec<Var>,
    references: Vec<Var>,
}

impl Code {
    fn env(&self, values: Vec<u64>, references: Vec<ObjectRef<u64>>) -> Env {
        let mut env: Env = self.numbers.iter().map(|&(var, number)| (var, Value::Number(number))).collect();
        env.extend(self.values.iter().copied().zip(values.into_iter().map(Value::Number)));
        env.extend(self.references.iter().copied().zip(references.into_iter().map(Value::Object)));
        env.extend(self.accounts.iter().map(|(var, account)| (*var, Value::Account(account.clone()))));
        env
    }

    fn new(id: Var, body: &Body) -> Self {
        let (accounts, numbers, values, references) = Default::default();
        Self { run: run_number(), id, body: body.clone(), trouble: None, accounts, numbers, values, references }
    }

    /// Fails the first attempts, as defined by the program.
    fn attempt(&self) -> Result<(), String> {
        // A worker of a cluster runs several programs.
        RUNS.store(self.run, Ordering::SeqCst);
        let Some(trouble) = self.trouble else { return Ok(()) };
        if attempts_before(self.run, self.id) >= trouble.attempts {
            return Ok(());
        }
        assert!(!trouble.panics, "an early attempt");
        Err("an early attempt".to_owned())
    }
}

/// The number of times that the task of this variable has run in this process.
fn attempts_before(run: u32, id: Var) -> u32 {
    static ATTEMPTS: Mutex<BTreeMap<(u32, Var), u32>> = Mutex::new(BTreeMap::new());
    let mut attempts = ATTEMPTS.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
    let attempt = attempts.entry((run, id)).or_default();
    *attempt += 1;
    *attempt - 1
}

fn sum(body: &Body, env: &Env) -> u64 {
    let number = |var| match env.get(var) {
        Some(Value::Number(number)) => *number,
        _ => 0,
    };
    body.adds.iter().map(number).fold(body.gives, u64::wrapping_add)
}

#[remote]
fn blocking_task(code: Code, values: Vec<u64>, references: Vec<ObjectRef<u64>>) -> Result<u64, String> {
    let mut env = code.env(values, references);
    code.attempt()?;
    at_once(steps(&code.body.steps, &mut env, false))?;
    Ok(sum(&code.body, &env))
}

#[remote]
async fn async_task(code: Code, values: Vec<u64>, references: Vec<ObjectRef<u64>>) -> Result<u64, String> {
    let mut env = code.env(values, references);
    code.attempt()?;
    steps(&code.body.steps, &mut env, true).await?;
    Ok(sum(&code.body, &env))
}

/// Runs steps in blocking code.
pub(crate) fn run(list: &[Step], env: &mut Env) -> Result<(), String> {
    at_once(steps(list, env, false))
}

/// Steps of blocking code never suspend.
fn at_once<T>(future: impl Future<Output = T>) -> T {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(value) => value,
        Poll::Pending => unreachable!("blocking steps suspend"),
    }
}

fn object(env: &Env, of: Var) -> Option<ObjectRef<u64>> {
    match env.get(&of) {
        Some(Value::Object(object)) => Some(object.clone()),
        _ => None,
    }
}

/// The value if it is the expected one. 0 if the model has no value or expects an error.
pub(crate) fn check(of: Var, found: Result<u64, TaskError>, expect: &Expect) -> u64 {
    let kind =
        |error: &TaskError| format!("{:?}", error.kind()).split([' ', '(']).next().unwrap_or_default().to_owned();
    let right = match (&found, expect) {
        (_, Expect::Any) | (Ok(_), Expect::Success) => true,
        (Ok(found), Expect::Value(value)) => found == value,
        (Err(error), Expect::NotReady) if error.is_timeout() => true,
        (Err(error), Expect::Fails(wanted)) if wanted.is_empty() || kind(error) == *wanted => true,
        // What timers and dropped tasks run goes on in the workers of a cluster for a moment after the runtime has ended.
        (Err(error), _) => !IS_DRIVER.load(Ordering::SeqCst) && kind(error) == "NoRuntime",
        _ => false,
    };
    if !right {
        wrong(&format!("v{of} is {found:?}, expected {expect:?}"));
    }
    match (found, expect) {
        (Ok(found), Expect::Value(_)) => found,
        _ => 0,
    }
}

/// Reports a wrong answer from any thread or process.
fn wrong(text: &str) -> ! {
    // What timers and dropped tasks run goes on until the runtime ends, and gets errors then. So does a cancelled task.
    if !IS_SHUT_DOWN.load(Ordering::SeqCst) && !actinic::is_cancelled() {
        // The panic below has no mark: on a thread of the program it is printed, too.
        let text = format!("{WRONG}{text}");
        eprintln!("{text} (in run {} of its process, on thread {:?})", run_number(), thread::current().name());
        *WRONG_ANSWER.lock().unwrap_or_else(std::sync::PoisonError::into_inner) = Some(text);
    }
    panic!("{text}");
}

async fn wait_for(object: &ObjectRef<u64>, how: How, is_async: bool) -> Result<u64, TaskError> {
    match how {
        How::Get => object.get(),
        How::GetTimeout => object.get_timeout(PATIENCE),
        How::GetForever => object.get_timeout(Duration::MAX),
        How::Await if is_async => object.await,
        How::Await => block_on(IntoFuture::into_future(object)),
        How::Wait => {
            let (ready, _) = actinic::wait(std::slice::from_ref(object), 1, None)?;
            ready[0].get()
        }
        How::Poll => {
            let begin = Instant::now();
            while !object.is_ready() && begin.elapsed() < PATIENCE {
                thread::sleep(Duration::from_micros(200));
            }
            object.try_get().unwrap_or_else(|| object.get())
        }
    }
}

fn submit(id: Var, given: &Task, env: &Env) -> ObjectRef<u64> {
    let mut code = Code { trouble: given.trouble, ..Code::new(id, &given.body) };
    let mut values = Vec::new();
    let mut references = Vec::new();
    for &(var, by) in &given.takes {
        match (env.get(&var), by) {
            (Some(Value::Number(number)), _) => code.numbers.push((var, *number)),
            (Some(Value::Object(object)), By::Value) => {
                code.values.push(var);
                values.push(object.clone());
            }
            (Some(Value::Object(object)), By::Reference) => {
                code.references.push(var);
                references.push(object.clone());
            }
            (Some(Value::Account(account)), _) => code.accounts.push((var, account.clone())),
            _ => {}
        }
    }
    macro_rules! submit {
        ($function:ident) => {{
            let mut options = $function.options();
            let asked = &given.options;
            if let Some(amount) = asked.cpus {
                options = options.num_cpus(amount.units());
            }
            if let Some(amount) = asked.gpus {
                options = options.num_gpus(amount.units());
            }
            if let Some(amount) = asked.licence {
                options = options.resource("licence", amount.units());
            }
            if let Some(mib) = asked.memory_mib {
                options = options.memory(mib << 20);
            }
            if let Some((times, predicate)) = asked.retries.clone() {
                options = options.max_retries(times).retry_exceptions(move |_| {
                    let _ = run(&predicate, &mut Env::new());
                    true
                });
            }
            options.remote(code, values, references)
        }};
    }
    if given.is_async {
        submit!(async_task)
    } else {
        submit!(blocking_task)
    }
}

/// Submits a task and returns its reference.
#[remote]
fn outer(id: Var, task: Task) -> Vec<ObjectRef<u64>> {
    vec![submit(id, &task, &Env::new())]
}

fn items(of_run: u32, id: Var, stream: &Stream) -> impl Iterator<Item = u64> + use<> {
    let is_first = stream.panics_at.is_some() && attempts_before(of_run, id) == 0;
    let stream = stream.clone();
    (0..stream.items).inspect(move |item| {
        match &stream.at {
            Some((at, steps)) if at == item => drop(run(steps, &mut Env::new())),
            _ => {}
        }
        assert!(!is_first || stream.panics_at != Some(*item), "an early attempt");
    })
}

/// The further items of an endless stream, which its consumer does not read.
fn rest(rest: Option<Rest>) -> impl Iterator<Item = u64> {
    std::iter::from_fn(move || {
        if rest? != Rest::Runs {
            thread::sleep(Duration::from_millis(2));
        }
        Some(0)
    })
}

#[remote]
fn blocking_stream(run: u32, id: Var, stream: Stream, _here: Option<actinic::Local<()>>) -> impl Iterator<Item = u64> {
    items(run, id, &stream).chain(rest(stream.rest))
}

#[remote]
fn async_stream(
    run: u32,
    id: Var,
    stream: Stream,
    _here: Option<actinic::Local<()>>,
) -> impl futures::Stream<Item = u64> {
    let items = futures::stream::iter(items(run, id, &stream));
    let awaits = stream.rest == Some(Rest::Awaits);
    let end = futures::stream::poll_fn(move |_| if awaits { Poll::Pending } else { Poll::Ready(None) });
    let rest = futures::stream::iter(rest(stream.rest));
    futures::StreamExt::chain(futures::StreamExt::chain(items, end), rest)
}

/// Reads this number of items, or all. Returns their number if they were correct.
fn read_stream(id: Var, stream: &Stream, read: Option<u64>) -> Result<u64, TaskError> {
    // A task that runs again starts its streams again. Each has attempts of its own, in this process.
    static STREAMS: AtomicU32 = AtomicU32::new(1 << 31);
    macro_rules! start {
        ($function:ident) => {{
            let mut options = $function.options().max_retries(stream.retries);
            if stream.retries > 0 {
                options = options.retry_exceptions(|_| true);
            }
            if let Some(objects) = stream.backpressure {
                options = options.backpressure(objects as usize);
            }
            // A `Local` keeps the stream in this process, which counts its attempts.
            let here = stream.panics_at.map(|_| actinic::Local::new(()));
            options.remote(STREAMS.fetch_add(1, Ordering::SeqCst), id, stream.clone(), here)
        }};
    }
    let references = if stream.is_async { start!(async_stream) } else { start!(blocking_stream) };
    let mut count = 0;
    for object in references.take(read.unwrap_or(u64::MAX) as usize) {
        let found = object.get()?;
        if found != count {
            wrong(&format!("item {count} of a stream is {found}"));
        }
        count += 1;
    }
    Ok(count)
}

/// The number of started programs.
static RUNS: AtomicU32 = AtomicU32::new(0);

/// Whether this process runs a program's main code, and whether that has ended its runtime.
static IS_DRIVER: AtomicBool = AtomicBool::new(false);
static IS_SHUT_DOWN: AtomicBool = AtomicBool::new(false);

/// From now on, code that still runs gets errors.
pub(crate) fn runtime_ends() {
    IS_SHUT_DOWN.store(true, Ordering::SeqCst);
}

pub(crate) fn run_number() -> u32 {
    RUNS.load(Ordering::SeqCst)
}

/// Runs steps. The future suspends in async code only.
pub(crate) fn steps<'a>(
    list: &'a [Step],
    env: &'a mut Env,
    is_async: bool,
) -> std::pin::Pin<Box<dyn Future<Output = Result<(), String>> + Send + 'a>> {
    Box::pin(async move {
        for step in list {
            one(step, env, is_async).await?;
        }
        Ok(())
    })
}

async fn one(step: &Step, env: &mut Env, is_async: bool) -> Result<(), String> {
    match step {
        Step::Put { out, value } => {
            let object = actinic::put(*value).map_err(|error| error.to_string())?;
            env.insert(*out, Value::Object(object));
        }
        Step::Task { out, task } => {
            let object = submit(*out, task, env);
            env.insert(*out, Value::Object(object));
        }
        Step::Get { out, of, how, expect } => {
            if let Some(object) = object(env, *of) {
                let found = wait_for(&object, *how, is_async).await;
                env.insert(*out, Value::Number(check(*of, found, expect)));
            }
        }
        Step::Glance { of } => {
            if let Some(object) = object(env, *of) {
                let _ = object.get_timeout(Duration::from_millis(1));
            }
        }
        Step::Cancel { of } => {
            if let (Some(object), Ok(rt)) = (object(env, *of), Runtime::current()) {
                rt.cancel(&object);
            }
        }
        Step::Drop { of } => drop(env.remove(of)),
        Step::New { out, new } => match account::create(new, env) {
            Ok(account) => drop(env.insert(*out, Value::Account(account))),
            Err(error) => wrong(&format!("an actor cannot be made: {error}; named actors: {}", account::named())),
        },
        Step::Call { out, of, method, takes, body } => {
            if let Some(Value::Account(account)) = env.get(of) {
                let mut code = Code::new(*out, body);
                let taken = takes.iter().filter_map(|var| Some((*var, object(env, *var)?)));
                let (vars, values) = taken.unzip();
                code.values = vars;
                let object = account::call(account, *method, code, values);
                env.insert(*out, Value::Object(object));
            }
        }
        Step::Timer { of, .. } | Step::OnDeath { of, .. } | Step::Kill { of } | Step::Restart { of } => {
            if let Some(Value::Account(account)) = env.get(of) {
                account::attend(account, step);
            }
        }
        Step::Odd { out, moment, is_large, value, steps } => {
            env.insert(*out, Value::Object(odd::odd(*moment, steps, *value, *is_large)));
        }
        Step::Stream { out, stream, read, expect } => {
            let count = check(*out, read_stream(*out, stream, *read), expect);
            env.insert(*out, Value::Number(count));
        }
        Step::Outer { out, task } => {
            let inner = outer.remote(*out, task.clone()).get().map_err(|error| error.to_string())?;
            env.extend(inner.into_iter().map(|object| (*out, Value::Object(object))));
        }
        Step::Split { outs, by_tuple } => {
            let objects = library::split(outs.len(), *by_tuple);
            if objects.len() != outs.len() {
                wrong(&format!("{} references instead of {}", objects.len(), outs.len()));
            }
            env.extend(outs.iter().copied().zip(objects.into_iter().map(Value::Object)));
        }
        Step::Bulk { make, take, count } => bulk(*make, *take, *count)?,
        Step::Echo { shape, count } => match library::echoes(*shape, *count) {
            Ok(true) => {}
            other => wrong(&format!("an echo gives {other:?}")),
        },
        Step::Queue { items } => match library::queue(*items) {
            Ok(found) if found == (0..*items).collect::<Vec<_>>() => {}
            other => wrong(&format!("a queue gives {other:?}")),
        },
        Step::Message { place, own_thread, steps } => match plain::converse(*place, *own_thread, steps) {
            Ok(7) => {}
            other => wrong(&format!("a message-style actor answers {other:?}")),
        },
        Step::Sleep { ms } if is_async => tokio::time::sleep(Duration::from_millis(*ms)).await,
        Step::Sleep { ms } => thread::sleep(Duration::from_millis(*ms)),
        Step::Panic => panic!("as the program says"),
        Step::Fail => return Err("as the program says".to_owned()),
        Step::Thread { steps } => {
            let mut inner = env.clone();
            let ended = thread::scope(|scope| scope.spawn(|| run(steps, &mut inner)).join());
            ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
            *env = inner;
        }
        other => situations::bring_about(other, env)?,
    }
    Ok(())
}

/// Runs the program's main code, and records each step in case it hangs.
pub(crate) fn main_code(list: &[Step]) -> Result<(), String> {
    let mut env = Env::new();
    IS_SHUT_DOWN.store(false, Ordering::SeqCst);
    IS_DRIVER.store(true, Ordering::SeqCst);
    RUNS.fetch_add(1, Ordering::SeqCst);
    for step in list {
        let waits = match step {
            Step::Get { of, .. } | Step::Glance { of } => object(&env, *of),
            _ => None,
        };
        *doing() = Some((format!("{step:?}"), waits));
        run(std::slice::from_ref(step), &mut env)?;
    }
    *doing() = Some(("drops its variables".to_owned(), None));
    for value in env.values() {
        if let (Value::Group(group), Ok(rt)) = (value, Runtime::current()) {
            rt.remove_placement_group(group);
        }
    }
    drop(env);
    *doing() = None;
    Ok(())
}

/// Describes the current step of the main code, and why it takes so long.
pub(crate) fn what_hangs() -> String {
    let Some((step, object)) = doing().clone() else { return "after its last step".to_owned() };
    // `explain` may wait for the same lock.
    let (answer, answered) = std::sync::mpsc::channel();
    thread::spawn(move || {
        let Ok(rt) = Runtime::current() else { return drop(answer.send(String::new())) };
        let _ = answer.send(object.map(|object| rt.explain(&object)).unwrap_or_default());
        let _ = answer.send(crate::leaks::demands_and_leases(&rt) + &crate::leaks::unfinished_tasks(&rt));
    });
    let why = answered.recv_timeout(Duration::from_secs(2)).unwrap_or_else(|_| "`explain` hangs as well".to_owned());
    format!("{step}: {why}{}", answered.recv_timeout(Duration::from_secs(10)).unwrap_or_default())
}

/// A wrong answer that was found in a task.
pub(crate) fn wrong_answer() -> Option<String> {
    WRONG_ANSWER.lock().unwrap_or_else(std::sync::PoisonError::into_inner).take()
}
