//! Makes every kind of call, with every kind of argument that fails, and ends it in every way. Nothing may remain.

use actinic::{prelude::*, ObjectRefStream};
use futures::{stream, Stream};

/// An argument without a value.
#[derive(Clone, Copy, Debug)]
enum Argument {
    Error,
    Panic,
    /// Cancelled while it runs.
    Cancelled,
    /// Its own argument is cancelled.
    Behind,
    OfKilledActor,
    /// The constructor of its actor has an argument that fails.
    OfBrokenActor,
}

/// How a call ends.
#[derive(Clone, Copy, Debug)]
enum Ending {
    Awaited,
    /// The handle and the references are dropped before the argument fails.
    Dropped,
    Cancelled,
    /// The actor is killed before the argument fails.
    Killed,
}

#[derive(Clone, Copy, Debug)]
enum Callee {
    Function,
    AsyncFunction,
    Tuple,
    Retried,
    /// Needs a grant of resources.
    Granted,
    Iterator,
    Stream,
    Constructor,
    GrantedConstructor,
    Write,
    Read,
    AsyncWrite,
    AsyncRead,
    /// Panics in each of its two attempts.
    Fall,
    AsyncFall,
}

const ARGUMENTS: [Argument; 6] = [
    Argument::Error,
    Argument::Panic,
    Argument::Cancelled,
    Argument::Behind,
    Argument::OfKilledActor,
    Argument::OfBrokenActor,
];
const ENDINGS: [Ending; 4] = [Ending::Awaited, Ending::Dropped, Ending::Cancelled, Ending::Killed];
const CALLEES: [Callee; 15] = [
    Callee::Function,
    Callee::AsyncFunction,
    Callee::Tuple,
    Callee::Retried,
    Callee::Granted,
    Callee::Iterator,
    Callee::Stream,
    Callee::Constructor,
    Callee::GrantedConstructor,
    Callee::Write,
    Callee::Read,
    Callee::AsyncWrite,
    Callee::AsyncRead,
    Callee::Fall,
    Callee::AsyncFall,
];

#[remote]
fn error() -> Result<u64, String> {
    Err("there is no value".into())
}

#[remote]
fn panic() -> u64 {
    panic!("there is no value")
}

#[remote]
async fn never() -> u64 {
    std::future::pending().await
}

#[remote]
fn add(n: u64, blob: Vec<u8>) -> u64 {
    n + blob.len() as u64
}

#[remote]
async fn add_async(n: u64, blob: Vec<u8>) -> u64 {
    tokio::task::yield_now().await;
    n + blob.len() as u64
}

#[remote]
fn both(n: u64, blob: Vec<u8>) -> (u64, u64) {
    (n, blob.len() as u64)
}

#[remote]
fn count(n: u64, blob: Vec<u8>) -> impl Iterator<Item = u64> {
    0..n + blob.len() as u64
}

#[remote]
fn count_async(n: u64, blob: Vec<u8>) -> impl Stream<Item = u64> {
    stream::iter(0..n + blob.len() as u64)
}

#[remote]
struct Sum {
    sum: u64,
}

#[remote]
impl Sum {
    fn new(n: u64, blob: Vec<u8>) -> Self {
        Self { sum: n + blob.len() as u64 }
    }

    fn write(&mut self, n: u64, blob: Vec<u8>) -> u64 {
        self.sum += n + blob.len() as u64;
        self.sum
    }

    fn read(&self, n: u64, blob: Vec<u8>) -> u64 {
        self.sum + n + blob.len() as u64
    }

    async fn write_async(&mut self, n: u64, blob: Vec<u8>) -> u64 {
        tokio::task::yield_now().await;
        self.sum += n + blob.len() as u64;
        self.sum
    }

    async fn read_async(&self, n: u64, blob: Vec<u8>) -> u64 {
        tokio::task::yield_now().await;
        self.sum + n + blob.len() as u64
    }

    fn fall(&mut self, blob: Vec<u8>) -> u64 {
        panic!("fell with {} bytes", blob.len())
    }

    async fn fall_async(&self, blob: Vec<u8>) -> u64 {
        tokio::task::yield_now().await;
        panic!("fell with {} bytes", blob.len())
    }
}

/// Inspects the process in which it is placed.
#[remote]
pub(crate) struct Observer;

#[remote]
impl Observer {
    fn new() -> Self {
        Self
    }

    /// The tasks in its process, except those of observers.
    fn tasks_left(&self) -> Vec<String> {
        let mut tasks = Runtime::current().unwrap().graph().tasks;
        tasks.retain(|task| !task.name.contains("Observer"));
        tasks.into_iter().map(|task| format!("{} {}", task.name, task.state)).collect()
    }
}

enum Results {
    Refs(Vec<ObjectRef<u64>>),
    Stream(ObjectRefStream<u64>),
}

/// Makes every call in turn, and calls `assert_clean` after each.
pub(crate) fn fail_in_every_way(rt: &Runtime, mut assert_clean: impl FnMut(&str)) {
    for argument in ARGUMENTS {
        for callee in CALLEES {
            for ending in ENDINGS {
                fail(rt, argument, callee, ending);
                assert_clean(&format!("{argument:?}, {callee:?}, {ending:?}"));
            }
        }
    }
}

fn fail(rt: &Runtime, argument: Argument, callee: Callee, ending: Ending) {
    let blob = rt.put(vec![7_u8; 200_000]).unwrap();
    let pending = never.remote();
    let n = match argument {
        Argument::Error => error.remote(),
        Argument::Panic => panic.remote(),
        Argument::Cancelled => pending.clone(),
        Argument::Behind => add.remote(&pending, &blob),
        Argument::OfKilledActor => {
            let sum = Sum::remote(1, &blob);
            let n = sum.read(&pending, &blob);
            sum.kill();
            n
        }
        Argument::OfBrokenActor => Sum::remote(error.remote(), &blob).read_async(1, &blob),
    };
    let sum = match callee {
        Callee::Constructor => Sum::remote(&n, &blob),
        Callee::GrantedConstructor => Sum::options().num_cpus(1).remote(&n, &blob),
        _ => Sum::options().max_task_retries(1).remote(1, &blob),
    };
    let results = match callee {
        Callee::Function => Results::Refs(vec![add.remote(&n, &blob)]),
        Callee::AsyncFunction => Results::Refs(vec![add_async.remote(&n, &blob)]),
        Callee::Tuple => {
            let (one, other) = both.remote(&n, &blob);
            Results::Refs(vec![one, other])
        }
        Callee::Retried => {
            Results::Refs(vec![add_async.options().max_retries(2).retry_exceptions(|_| true).remote(&n, &blob)])
        }
        Callee::Granted => Results::Refs(vec![add.options().num_cpus(0.5).remote(&n, &blob)]),
        Callee::Iterator => Results::Stream(count.remote(&n, &blob)),
        Callee::Stream => Results::Stream(count_async.remote(&n, &blob)),
        Callee::Constructor | Callee::GrantedConstructor => Results::Refs(vec![sum.read(1, &blob)]),
        Callee::Write => Results::Refs(vec![sum.write(&n, &blob)]),
        Callee::Read => Results::Refs(vec![sum.read(&n, &blob)]),
        Callee::AsyncWrite => Results::Refs(vec![sum.write_async(&n, &blob)]),
        Callee::AsyncRead => Results::Refs(vec![sum.read_async(&n, &blob)]),
        Callee::Fall => Results::Refs(vec![sum.fall(&blob)]),
        Callee::AsyncFall => Results::Refs(vec![sum.fall_async(&blob)]),
    };
    drop((n, blob));
    match ending {
        Ending::Awaited => {
            rt.cancel(&pending);
            match results {
                Results::Refs(refs) => {
                    for one in &refs {
                        drop(rt.get(one).unwrap_err());
                    }
                }
                Results::Stream(mut items) => drop(rt.get(&items.next().unwrap()).unwrap_err()),
            }
        }
        Ending::Dropped => drop((sum, results)),
        Ending::Cancelled => {
            match &results {
                Results::Refs(refs) => rt.cancel(refs),
                Results::Stream(items) => items.cancel(),
            };
        }
        Ending::Killed => sum.kill(),
    }
    rt.cancel(&pending);
}
