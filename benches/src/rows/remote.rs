//! The remote functions and actors of the rows, with the names in Ray's microbenchmark.

use std::sync::{Condvar, Mutex};

use actinic::prelude::*;

use super::node::get_all;

/// The result of Ray's small tasks.
pub(crate) type Small = Vec<u8>;

/// The runtime of this task or actor.
fn current_runtime() -> Runtime {
    Runtime::current().expect("a task runs on a node")
}

fn ok() -> Small {
    b"ok".to_vec()
}

/// Does nothing.
#[remote]
pub(crate) fn empty() {}

/// Returns two bytes.
#[remote]
pub(crate) fn small_value() -> Small {
    ok()
}

/// Counts its arguments. The vector consists of references, each with its own data edge.
#[remote]
pub(crate) fn count_values(values: Vec<u64>) -> usize {
    values.len()
}

/// Returns `returns` values. The caller receives each as a separate object.
#[remote]
pub(crate) fn many(returns: u64) -> Vec<u64> {
    (0..returns).collect()
}

/// Returns one object that holds `refs` references.
#[remote]
pub(crate) fn create_object_containing_ref(refs: u64) -> Vec<ObjectRef<u64>> {
    let runtime = current_runtime();
    (0..refs).map(|_| runtime.put(1_u64).expect("the store holds small objects")).collect()
}

/// Puts small objects from a worker.
#[remote]
pub(crate) fn do_put_small(puts: usize) {
    let runtime = current_runtime();
    for _ in 0..puts {
        runtime.put(0_u64).expect("the store holds small objects");
    }
}

/// Puts large objects from a worker.
#[remote]
pub(crate) fn do_put(puts: usize, numbers: usize) {
    let runtime = current_runtime();
    for _ in 0..puts {
        runtime.put(Tensor::<i64>::zeros([numbers])).expect("the store holds the object");
    }
}

/// Calls one actor from a task.
#[remote]
pub(crate) fn work(actor: ActorHandle, calls: usize) {
    let refs: Vec<ObjectRef<Small>> = (0..calls).map(|_| actor.small_value()).collect();
    get_all(&current_runtime(), &refs).expect("the actor lives");
}

/// Like `work`, but with an `async` actor.
#[remote]
pub(crate) fn async_actor_work(actor: AsyncActorHandle, calls: usize) {
    let refs: Vec<ObjectRef<Small>> = (0..calls).map(|_| actor.small_value()).collect();
    get_all(&current_runtime(), &refs).expect("the actor lives");
}

/// Blocks a worker until the gate opens.
#[remote]
pub(crate) fn hold() {
    let (gate, changed) = &GATE;
    let mut is_open = gate.lock().expect("no thread panics with the gate");
    while !*is_open {
        is_open = changed.wait(is_open).expect("no thread panics with the gate");
    }
}

static GATE: (Mutex<bool>, Condvar) = (Mutex::new(false), Condvar::new());

/// Opens or closes the gate of `hold`.
pub(crate) fn set_gate(open: bool) {
    let (is_open, changed) = &GATE;
    *is_open.lock().expect("no thread panics with the gate") = open;
    changed.notify_all();
}

/// Answers at once.
#[remote]
pub(crate) struct Actor;

#[remote]
impl Actor {
    pub(crate) fn new() -> Self {
        Self
    }

    pub(crate) fn small_value(&mut self) -> Small {
        ok()
    }

    pub(crate) fn small_value_arg(&mut self, _x: u64) -> Small {
        ok()
    }

    pub(crate) fn small_value_batch(&mut self, tasks: usize) {
        let refs: Vec<ObjectRef<Small>> = (0..tasks).map(|_| small_value.remote()).collect();
        get_all(&current_runtime(), &refs).expect("the tasks cannot fail");
    }
}

/// Answers at once, with `async` methods.
#[remote]
pub(crate) struct AsyncActor;

#[remote]
impl AsyncActor {
    pub(crate) fn new() -> Self {
        Self
    }

    pub(crate) async fn small_value(&self) -> Small {
        ok()
    }

    pub(crate) async fn small_value_with_arg(&self, _x: u64) -> Small {
        ok()
    }
}

/// An actor that calls another actor.
#[remote]
pub(crate) struct Client {
    server: ActorHandle,
}

#[remote]
impl Client {
    pub(crate) fn new(server: ActorHandle) -> Self {
        Self { server }
    }

    pub(crate) fn small_value_batch(&mut self, calls: usize) {
        let refs: Vec<ObjectRef<Small>> = (0..calls).map(|_| self.server.small_value()).collect();
        get_all(&current_runtime(), &refs).expect("the server lives");
    }

    pub(crate) fn small_value_batch_arg(&mut self, calls: usize) {
        let runtime = current_runtime();
        let x = runtime.put(0_u64).expect("the store holds small objects");
        let refs: Vec<ObjectRef<Small>> = (0..calls).map(|_| self.server.small_value_arg(&x)).collect();
        get_all(&runtime, &refs).expect("the server lives");
    }
}

/// An actor that calls an `async` actor.
#[remote]
pub(crate) struct AsyncClient {
    server: AsyncActorHandle,
}

#[remote]
impl AsyncClient {
    pub(crate) fn new(server: AsyncActorHandle) -> Self {
        Self { server }
    }

    pub(crate) fn small_value_batch(&mut self, calls: usize) {
        let refs: Vec<ObjectRef<Small>> = (0..calls).map(|_| self.server.small_value()).collect();
        get_all(&current_runtime(), &refs).expect("the server lives");
    }
}
