//! One actor, as an Actix program uses it: from `#[actix::main]`, and with `await`.

use std::{
    convert::Infallible,
    time::{Duration, Instant},
};

use actinic::{remote, Runtime};
use actinic_bench_harness::{table, timing::in_turns};
use actix::{Actor, Addr, Context, Handler, Supervised, System};
use rustix::time::{clock_gettime, ClockId};

use crate::{
    effort::{Effort, Median},
    Outcome,
};

#[derive(Clone, Copy)]
enum Operation {
    Send,
    Ask,
    Start,
}

/// Each operation with its name and its number of repetitions.
const OPERATIONS: [(Operation, &str, u32); 3] = [
    (Operation::Send, "send without waiting", 500_000),
    (Operation::Ask, "await each answer", 100_000),
    (Operation::Start, "start, ask, drop", 20_000),
];

/// After this many messages, the sender waits until the actor has handled them.
const BURST: u64 = 1_000;

type Runner = fn(Operation, u64) -> Outcome<Cost>;

const SYSTEMS: [(&str, Runner); 5] = [
    ("Actix", measure::<Bare>),
    ("`supervise`", measure::<Restarting>),
    ("`supervise`, with a `Runtime`", with_runtime::<Restarting>),
    ("class", with_runtime::<CounterHandle>),
    ("kameo", measure::<kameo::actor::ActorRef<Sum>>),
];

/// A reference to an actor that adds numbers.
trait Adder: Sized {
    fn start() -> Outcome<Self>;
    /// Adds one, and does not wait.
    fn send(&self);
    /// Adds one, and returns the sum.
    async fn ask(&self) -> Outcome<u64>;
}

/// The actor of Actix and of kameo.
struct Sum(u64);

struct AddOne;

impl Actor for Sum {
    type Context = Context<Self>;
}

impl Supervised for Sum {}

impl actix::Message for AddOne {
    type Result = u64;
}

impl Handler<AddOne> for Sum {
    type Result = u64;

    fn handle(&mut self, _: AddOne, _: &mut Context<Self>) -> u64 {
        self.0 += 1;
        self.0
    }
}

struct Bare(Addr<Sum>);

impl Adder for Bare {
    fn start() -> Outcome<Self> {
        Ok(Self(Sum(0).start()))
    }

    fn send(&self) {
        self.0.do_send(AddOne);
    }

    async fn ask(&self) -> Outcome<u64> {
        Ok(self.0.send(AddOne).await?)
    }
}

struct Restarting(Bare);

impl Adder for Restarting {
    fn start() -> Outcome<Self> {
        let address = actinic::supervise(|_| Sum(0))?;
        Ok(Self(Bare(address)))
    }

    fn send(&self) {
        self.0.send();
    }

    async fn ask(&self) -> Outcome<u64> {
        self.0.ask().await
    }
}

#[remote]
struct Counter(u64);

#[remote]
impl Counter {
    fn new() -> Self {
        Self(0)
    }

    fn add_one(&mut self) -> u64 {
        self.0 += 1;
        self.0
    }
}

impl Adder for CounterHandle {
    fn start() -> Outcome<Self> {
        Ok(Counter::remote())
    }

    fn send(&self) {
        drop(self.add_one());
    }

    async fn ask(&self) -> Outcome<u64> {
        Ok(self.add_one().await?)
    }
}

impl kameo::Actor for Sum {
    type Args = Self;
    type Error = Infallible;

    async fn on_start(sum: Self, _: kameo::actor::ActorRef<Self>) -> Result<Self, Infallible> {
        Ok(sum)
    }
}

impl kameo::message::Message<AddOne> for Sum {
    type Reply = u64;

    async fn handle(&mut self, _: AddOne, _: &mut kameo::message::Context<Self, u64>) -> u64 {
        self.0 += 1;
        self.0
    }
}

impl Adder for kameo::actor::ActorRef<Sum> {
    fn start() -> Outcome<Self> {
        Ok(<Sum as kameo::actor::Spawn>::spawn_with_mailbox(Sum(0), kameo::mailbox::unbounded()))
    }

    fn send(&self) {
        // A lost message shows in the sum.
        let _ = self.tell(AddOne).try_send();
    }

    async fn ask(&self) -> Outcome<u64> {
        // This calls the inherent `ask` of kameo, not this method.
        Ok(Self::ask(self, AddOne).await.map_err(|error| error.to_string())?)
    }
}

/// Returns the number of additions that the actors have counted.
async fn repeat<A: Adder>(operation: Operation, count: u64) -> Outcome<u64> {
    let adder = A::start()?;
    let mut sum = 0;
    for number in 1..=count {
        match operation {
            Operation::Send if number % BURST != 0 => adder.send(),
            Operation::Send | Operation::Ask => sum = adder.ask().await?,
            Operation::Start => {
                let new_adder = A::start()?;
                sum += new_adder.ask().await?;
            }
        }
    }
    Ok(sum)
}

/// The nanoseconds of one operation.
#[derive(Clone, Copy)]
struct Cost {
    elapsed: f64,
    /// The processor time of all threads.
    processor: f64,
}

fn processor_time() -> Outcome<Duration> {
    Ok(clock_gettime(ClockId::ProcessCPUTime).try_into()?)
}

fn measure<A: Adder>(operation: Operation, count: u64) -> Outcome<Cost> {
    System::new().block_on(async {
        // A warm-up, in which threads start and the allocator gets its memory.
        repeat::<A>(operation, BURST).await?;
        let used_before = processor_time()?;
        let began = Instant::now();
        let sum = repeat::<A>(operation, count).await?;
        let elapsed = began.elapsed();
        let used_after = processor_time()?;
        let processor = used_after - used_before;
        if sum != count {
            return Err(format!("the sum is {sum}, not {count}").into());
        }
        let ns_per_operation = |total: Duration| total.as_nanos() as f64 / count as f64;
        Ok(Cost { elapsed: ns_per_operation(elapsed), processor: ns_per_operation(processor) })
    })
}

fn with_runtime<A: Adder>(operation: Operation, count: u64) -> Outcome<Cost> {
    let _runtime = Runtime::init()?;
    measure::<A>(operation, count)
}

/// Runs the operations that have `only` in their names, on the systems that have `only_system` in their names.
pub(crate) fn run(effort: Effort, only: &str, only_system: &str) -> Outcome<()> {
    let systems: Vec<_> = SYSTEMS.into_iter().filter(|(name, _)| name.contains(only_system)).collect();
    let mut rows = Vec::new();
    for (operation, name, count) in OPERATIONS.into_iter().filter(|(_, name, _)| name.contains(only)) {
        // `Operation::Send` reads the sum only at the end of a burst, so the count must be whole bursts.
        let count = u64::from(count / effort.divisor).next_multiple_of(BURST);
        let runs = in_turns(effort.runs, systems.len(), |system| {
            let (_, run) = systems[system];
            run(operation, count)
        })?;
        rows.push((name, runs));
    }
    let names: Vec<_> = systems.iter().map(|(name, _)| *name).collect();
    print("time", &names, &rows, |cost| cost.elapsed);
    print("processor time", &names, &rows, |cost| cost.processor);
    Ok(())
}

/// Prints a table with the median of `part` for each operation and system. Each of `rows` has the runs of every system.
fn print(title: &str, systems: &[&str], rows: &[(&str, Vec<Vec<Cost>>)], part: fn(&Cost) -> f64) {
    table::print_header(title, systems);
    for (name, runs_by_system) in rows {
        let medians = runs_by_system.iter().map(|runs| Median::of(runs.iter().map(part).collect()));
        let cells: Vec<_> = medians.map(|median| format!("{median:.0} ns")).collect();
        table::print_row(name, &cells);
    }
}
