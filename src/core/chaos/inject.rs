//! Injects the faults of a plan where user code starts.
//!
//! Invariant: a fault is recorded in the control store before it takes effect, so the record exists even if the fault kills the process.

use std::sync::{
    atomic::{AtomicBool, Ordering},
    Arc, OnceLock, Weak,
};

use actinic_actors::{
    core_worker::CoreWorker,
    gcs::client::GcsError,
    runtime::{blocking, context, engine::Engine},
    worker_process::{kill_self, ParentNode},
};
use futures::future::BoxFuture;
use parking_lot::{Mutex, RwLock};

use super::{Chaos, Fault, Injection};
use crate::{error::Result, runtime::services::Services};

/// The environment variable that passes a job's plan to its workers.
pub(crate) const VARIABLE: &str = "ACTINIC_CHAOS";
/// The namespace of numbers and records in the control store.
const NAMESPACE: &str = "_actinic_chaos";
/// The maximum number of attempts to take a number. A call that loses all these races gets no number, and meets no fault.
const RACES_MAX: usize = 10_000;

/// Whether this process has ever had a plan. A process without a plan pays only one atomic load for each call.
static IS_ACTIVE: AtomicBool = AtomicBool::new(false);
static OF_WORKER: OnceLock<(Arc<Chaos>, ParentNode)> = OnceLock::new();
static OF_DRIVERS: RwLock<Vec<(Weak<Engine>, Arc<Chaos>)>> = RwLock::new(Vec::new());

/// The ids of the plans for which the program has asked for the unmatched rules.
pub(super) static ASKED: Mutex<Vec<u64>> = Mutex::new(Vec::new());

/// Takes the plan of a worker from its environment.
pub(crate) fn start_in_worker() {
    if let Some(value) = actinic_actors::environment::variable(VARIABLE)
        && let Some(text) = value.to_str()
        && let Ok(plan) = serde_json::from_str(text)
    {
        let _ = OF_WORKER.set((Arc::new(plan), ParentNode::current()));
        IS_ACTIVE.store(true, Ordering::Release);
    }
}

pub(crate) fn start_in_driver(engine: &Arc<Engine>, plan: Chaos) {
    let _ = Services::of(engine).last_report.set(complain_of_unmatched);
    let mut plans = OF_DRIVERS.write();
    plans.retain(|(engine, _)| engine.strong_count() > 0);
    plans.push((Arc::downgrade(engine), Arc::new(plan)));
    IS_ACTIVE.store(true, Ordering::Release);
}

fn plan_of(engine: &Arc<Engine>) -> Option<Arc<Chaos>> {
    let plans = OF_DRIVERS.read();
    if let Some((_, plan)) = plans.iter().find(|(driver, _)| driver.as_ptr() == Arc::as_ptr(engine)) {
        return Some(plan.clone());
    }
    let (plan, _) = OF_WORKER.get()?;
    Some(plan.clone())
}

fn records_prefix(plan: &Chaos) -> String {
    format!("{:016x}/faults/", plan.id)
}

pub(super) fn injected(plan: &Chaos, engine: &Arc<Engine>) -> Result<Vec<Injection>> {
    blocking::briefly_blocked(engine, || {
        let mut injections = Vec::new();
        let keys = engine.gcs.kv_keys(NAMESPACE, records_prefix(plan).into_bytes())?;
        for key in keys {
            let record = engine.gcs.kv_get(NAMESPACE, key)?;
            if let Some(record) = record
                && let Ok(injection) = serde_json::from_slice::<Injection>(&record)
            {
                injections.push(injection);
            }
        }
        Ok(injections)
    })
}

fn calls_key(plan: &Chaos, rule: usize) -> String {
    format!("{:016x}/calls/{rule}", plan.id)
}

pub(super) fn unmatched(plan: &Chaos, engine: &Arc<Engine>) -> Result<Vec<String>> {
    blocking::briefly_blocked(engine, || {
        let mut names = Vec::new();
        for (index, rule) in plan.rules.iter().enumerate() {
            let last_number = engine.gcs.kv_get(NAMESPACE, calls_key(plan, index))?;
            if last_number.is_none() {
                names.push(rule.name.clone());
            }
        }
        Ok(names)
    })
}

/// Runs before a runtime ends. It does nothing on a cluster: the faults may have killed the control store, and a request would then wait.
fn complain_of_unmatched(engine: &Arc<Engine>) -> Option<String> {
    if engine.config.cluster.is_some() || engine.is_down() {
        return None;
    }
    let plan = plan_of(engine).filter(|plan| !ASKED.lock().contains(&plan.id))?;
    let names = unmatched(&plan, engine).ok().filter(|names| !names.is_empty())?;
    Some(format!("the chaos rules {names:?} have matched no call; if that is intended, call `Chaos::unmatched`"))
}

/// Gives a call the next number of a rule.
fn next_number(engine: &Engine, plan: &Chaos, rule: usize) -> Result<Option<u64>, GcsError> {
    let key = calls_key(plan, rule);
    for _ in 0..RACES_MAX {
        let stored = engine.gcs.kv_get(NAMESPACE, key.clone())?;
        let last_bytes = stored.as_deref().and_then(|bytes| bytes.try_into().ok());
        let last_number = last_bytes.map_or(0, u64::from_be_bytes);
        let next = last_number + 1;
        let replacement = Some(next.to_be_bytes().to_vec().into());
        let is_swapped = engine.gcs.kv_compare_and_swap(NAMESPACE, key.clone(), stored, replacement)?;
        if is_swapped {
            return Ok(Some(next));
        }
    }
    Ok(None)
}

/// Whether the plan of this thread's runtime has a rule for calls with this name.
pub(crate) fn has_rule_for(call: &str) -> bool {
    if !is_active() {
        return false;
    }
    let Ok(engine) = context::with_thread(|thread| thread.engine().clone()) else { return false };
    let Some(plan) = plan_of(&engine) else { return false };
    plan.rules.iter().any(|rule| rule.matches(call))
}

#[inline]
pub(crate) fn is_active() -> bool {
    IS_ACTIVE.load(Ordering::Acquire)
}

/// The kind of a call. It decides which faults the call can meet.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum CallKind {
    /// A call of a function or a method.
    Task,
    /// A message from an `ActorRef`.
    Message,
    /// A message from an `Addr` or a `Recipient`. Actix's envelope hides the answer, so no fault can drop it.
    PlainMessage,
}

impl CallKind {
    fn can_meet(self, fault: Fault) -> bool {
        match fault {
            Fault::DropMessage => self != Self::Task,
            Fault::DropAnswer => self == Self::Message,
            _ => !fault.needs_worker() || OF_WORKER.get().is_some(),
        }
    }
}

fn record_faults(engine: &Engine, plan: &Chaos, call: &str, kind: CallKind) -> Result<Vec<Fault>, GcsError> {
    let mut faults = Vec::new();
    for (index, rule) in plan.rules.iter().enumerate() {
        if !kind.can_meet(rule.fault) || !rule.matches(call) {
            continue;
        }
        let Some(number) = next_number(engine, plan, index)? else { continue };
        if !plan.fires(index, number) {
            continue;
        }
        let record = serde_json::to_vec(&Injection { call: call.to_owned(), number, fault: rule.fault });
        let key = format!("{}{index:08x}/{number:016x}", records_prefix(plan));
        let overwrite = true;
        engine.gcs.kv_put(NAMESPACE, key, record.unwrap_or_default(), overwrite)?;
        faults.push(rule.fault);
    }
    Ok(faults)
}

/// The faults of one call.
#[derive(Default)]
pub(crate) struct CallFaults(Vec<Fault>);

impl CallFaults {
    #[inline]
    pub(crate) fn of(call: &str, kind: CallKind) -> Self {
        if is_active() {
            Self::by_plan(call, kind).unwrap_or_default()
        } else {
            Self::default()
        }
    }

    #[cold]
    fn by_plan(call: &str, kind: CallKind) -> Option<Self> {
        let engine = context::with_thread(|thread| thread.engine().clone()).ok()?;
        let plan = plan_of(&engine)?;
        match record_faults(&engine, &plan, call, kind) {
            Ok(faults) => Some(Self(faults)),
            Err(error) => {
                tracing::warn!(call, %error, "cannot inject faults into a call");
                None
            }
        }
    }

    pub(crate) fn contains(&self, fault: Fault) -> bool {
        self.0.contains(&fault)
    }

    fn delay(&self) -> std::time::Duration {
        let mut total = std::time::Duration::ZERO;
        for fault in &self.0 {
            if let Fault::Delay(delay) = fault {
                total += *delay;
            }
        }
        total
    }

    /// Injects the faults that precede the code, on this thread.
    pub(crate) fn before(&self) {
        if !self.0.is_empty() {
            std::thread::sleep(self.delay());
            self.inject_after_delay();
        }
    }

    /// As [`CallFaults::before`], for `async` code.
    pub(crate) async fn before_async(&self) {
        if !self.0.is_empty() {
            tokio::time::sleep(self.delay()).await;
            self.inject_after_delay();
        }
    }

    fn inject_after_delay(&self) {
        if self.contains(Fault::LoseConnections)
            && let Ok(thread) = context::running_state()
            && let Some(core) = CoreWorker::of(thread.engine())
        {
            core.peers.break_connections();
        }
        if self.contains(Fault::LoseNode)
            && let Some((_, node)) = OF_WORKER.get()
        {
            node.kill();
        }
        if self.contains(Fault::LoseNode) || self.contains(Fault::LoseWorker) {
            kill_self();
        }
        if self.contains(Fault::Panic) {
            panic!("a panic that actinic::chaos has injected");
        }
    }

    /// Injects the faults that follow the code.
    pub(crate) fn after(&self) {
        if self.contains(Fault::LoseResult) {
            kill_self();
        }
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn around<V: 'static>(self, future: BoxFuture<'static, V>) -> BoxFuture<'static, V> {
        if self.0.is_empty() {
            return future;
        }
        Box::pin(async move {
            self.before_async().await;
            let given = future.await;
            self.after();
            given
        })
    }
}
