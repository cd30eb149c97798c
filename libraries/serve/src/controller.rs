//! The controller: the thread that creates, watches and ends the replicas of a deployment, and sends ticks to the deployment's core.
//!
//! User code runs on other threads, so it cannot delay the timers of requests.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};

use actinic::{supervision::Exit, Data};
use futures::{channel::oneshot, future::join_all, FutureExt};
use tokio::{
    sync::mpsc::UnboundedReceiver,
    task::spawn_blocking,
    time::{interval, sleep, timeout},
};

use crate::{
    core::ReplicaId,
    metrics::DeploymentMetrics,
    router::{Router, WeakCall},
    stream::Pulse,
    version::{Factory, Replica},
};

const TICK: Duration = Duration::from_millis(50);
/// The interval at which the controller polls calls, in case their callers do not poll them.
const POLL_TICK: Duration = Duration::from_millis(10);
/// The first interval at which the controller checks whether a replica has started. The interval doubles up to [`TICK`].
const START_CHECK: Duration = Duration::from_millis(1);
/// The time that a replica has for cancelled calls and for its hook `stopping`.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// The longest interval at which the streams of a replica are examined while its health check waits.
const PULSE_TICK: Duration = Duration::from_secs(1);

/// The most ticks that a call waits for the move of its replica.
const MOVE_TICKS_MAX: u32 = 20;

const RUNTIME_ENDS: &str = "the runtime is ending";

pub(crate) enum Command<Q, R> {
    Start(ReplicaId, Factory<Q, R>),
    Stop(ReplicaId),
}

/// Runs until the deployment has ended with all its replicas.
pub(crate) async fn run<Q: Data, R: Data>(router: Arc<Router<Q, R>>, mut commands: UnboundedReceiver<Command<Q, R>>) {
    let mut ticks = interval(TICK);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut stops = BTreeMap::new();
    let metrics = DeploymentMetrics::new(&router.settings.name);
    tokio::spawn(poll_calls(router.clone()));
    tokio::spawn(crate::neighbours::run(router.clone()));
    while !router.state.lock().core.is_over() || has_open_requests(&router) {
        tokio::select! {
            Some(command) = commands.recv() => match command {
                Command::Start(id, factory) => {
                    let (stop, stopped) = oneshot::channel();
                    stops.insert(id, stop);
                    tokio::spawn(attend(router.clone(), id, factory, stopped));
                }
                Command::Stop(id) => {
                    // The drop of the sender ends the replica's `attend`.
                    stops.remove(&id);
                }
            },
            _ = ticks.tick() => tick(&router, &metrics),
        }
    }
    let ended = router.state.lock().ended.take();
    metrics.on_requests(ended);
    metrics.on_end();
}

/// Whether a request or a stream is open. Each of them holds a clone of `Router::open`.
fn has_open_requests<Q: Data, R: Data>(router: &Router<Q, R>) -> bool {
    Arc::strong_count(&router.open) > 1
}

/// Polls neglected requests, tells the core the time, drops the factories of former versions, and records the metrics.
fn tick<Q: Data, R: Data>(router: &Arc<Router<Q, R>>, metrics: &DeploymentMetrics) {
    let neglected = router.neglected_requests();
    if !neglected.is_empty() {
        spawn_blocking(move || {
            for request in neglected.iter().filter_map(Weak::upgrade) {
                request.poll_for_caller();
            }
        });
    }
    let has_ended = router.rt.has_ended();
    let (status, ended, unused) = router.decide(|state, now, effects| {
        if has_ended {
            state.core.on_runtime_ended(now, effects);
        } else {
            state.core.on_time(now, effects);
        }
        let factories = std::mem::take(&mut state.factories);
        let (needed, unused): (BTreeMap<_, _>, _) =
            factories.into_iter().partition(|(version, _)| state.core.needs(*version));
        state.factories = needed;
        let status = state.core.status();
        let ended = state.ended.take();
        (status, ended, unused)
    });
    if !unused.is_empty() {
        spawn_blocking(move || drop(unused));
    }
    metrics.on_requests(ended);
    if !has_ended {
        metrics.on_status(&status);
    }
}

/// Polls the calls that are older than a tick.
async fn poll_calls<Q: Data, R: Data>(router: Arc<Router<Q, R>>) {
    let mut calls: Vec<WeakCall<R>> = Vec::new();
    loop {
        let pause = if calls.is_empty() { TICK } else { POLL_TICK };
        sleep(pause).await;
        calls.retain(|call| call.upgrade().is_some());
        if !calls.is_empty() {
            calls = spawn_blocking(move || poll_once(calls)).await.unwrap_or_default();
        }
        for (_, unseen) in router.calls.lock().iter_mut() {
            if let Some(call) = unseen.take() {
                calls.push(call);
            }
        }
    }
}

/// Polls each call, and returns those that still run.
fn poll_once<R: Data>(mut calls: Vec<WeakCall<R>>) -> Vec<WeakCall<R>> {
    calls.retain(|call| {
        let Some(call) = call.upgrade() else { return false };
        let outcome = call.now_or_never();
        outcome.is_none()
    });
    calls
}

/// Creates one replica, watches it, and ends it. The replica ends when it fails, or when the sender of `stopped` is dropped.
async fn attend<Q: Data, R: Data>(
    router: Arc<Router<Q, R>>,
    id: ReplicaId,
    factory: Factory<Q, R>,
    stopped: oneshot::Receiver<()>,
) {
    if router.is_drained() {
        router.decide(|state, now, effects| state.core.on_ended(now, id, RUNTIME_ENDS, effects));
        return;
    }
    let router_of_thread = router.clone();
    let creation = spawn_blocking(move || router_of_thread.entered(|| factory()));
    let replica = match creation.await {
        Ok(replica) => replica,
        Err(panic) => {
            let reason = format!("the closure that creates a replica has panicked: {panic}");
            router.decide(|state, now, effects| state.core.on_ended(now, id, &reason, effects));
            return;
        }
    };
    router.state.lock().replicas.insert(id, replica.clone());
    let mut is_left_to_runtime = false;
    let mut has_failed_itself = false;
    let failure = tokio::select! {
        biased;
        _ = stopped => {
            let is_hung = router.state.lock().core.is_hung(id);
            if is_hung { Some("a call without a caller does not return".to_owned()) } else { None }
        }
        exit = replica.watch() => match exit {
            Ok(Exit::Failed(reason)) => {
                has_failed_itself = true;
                Some(reason)
            }
            Ok(_) => Some("a replica was stopped, killed or lost".to_owned()),
            Err(error) => {
                is_left_to_runtime = router.rt.is_draining();
                Some(error.to_string())
            }
        },
        reason = supervise(&router, id, &replica) => Some(reason),
    };
    if let Some(reason) = &failure {
        // No warning is needed if the runtime has drained or is ending, since it then ends its replicas in an orderly way.
        let is_orderly = is_left_to_runtime || router.is_drained() || router.rt.has_ended();
        if has_failed_itself || !is_orderly {
            let name = &router.settings.name;
            actinic::library::warn(&format!("a replica has failed in the deployment `{name}`: {reason}"));
        }
        router.decide(|state, now, effects| state.core.on_broken(now, id, reason, effects));
    }
    // An ending runtime waits for the drop of an actor unless the actor was killed. So a replica left to the runtime is not ended here.
    if !is_left_to_runtime {
        let has_failed = failure.is_some() || replica.is_dead();
        end(&replica, has_failed).await;
    }
    let removed = router.decide(|state, now, effects| {
        // The core has already marked the replica as stopping, so it ignores the reason.
        state.core.on_ended(now, id, "", effects);
        state.replicas.remove(&id)
    });
    drop(removed);
    spawn_blocking(move || drop(replica));
}

/// Ends a replica. Unless the replica has failed, this waits for the drop of its state, which may have to wait for a running constructor.
async fn end<Q: Data, R: Data>(replica: &Arc<dyn Replica<Q, R>>, has_failed: bool) {
    if has_failed {
        kill(replica).await;
        return;
    }
    let is_starting = !replica.is_alive();
    let dropped = replica.stop();
    if is_starting {
        kill(replica).await;
    }
    if timeout(STOP_TIMEOUT, dropped).await.is_err() {
        kill(replica).await;
    }
}

async fn kill<Q: Data, R: Data>(replica: &Arc<dyn Replica<Q, R>>) {
    let replica = replica.clone();
    let _ = spawn_blocking(move || replica.kill()).await;
}

/// Checks the health of a replica, and reports its start after the first check. Returns why the replica must be replaced.
async fn supervise<Q: Data, R: Data>(
    router: &Arc<Router<Q, R>>,
    id: ReplicaId,
    replica: &Arc<dyn Replica<Q, R>>,
) -> String {
    let mut wait = START_CHECK;
    loop {
        let is_alive = replica.is_alive();
        let placement = replica.placement();
        router.decide(|state, now, _| state.core.on_placement(now, id, placement));
        if is_alive {
            break;
        }
        if router.is_drained() {
            return RUNTIME_ENDS.to_owned();
        }
        sleep(wait).await;
        wait = (wait * 2).min(TICK);
    }
    if let Some(failure) = check(router, id, replica).await {
        return failure;
    }
    let checks = async {
        loop {
            sleep(router.settings.check_period).await;
            if let Some(failure) = check(router, id, replica).await {
                return failure;
            }
        }
    };
    // `follow_moves` also reports the start of the replica to the core.
    tokio::select! {
        failure = checks => failure,
        () = follow_moves(router, id, &**replica) => "a replica has not completed its move to another node".to_owned(),
    }
}

/// Runs one health check. Returns the reason if the check has failed.
async fn check<Q: Data, R: Data>(
    router: &Arc<Router<Q, R>>,
    id: ReplicaId,
    replica: &Arc<dyn Replica<Q, R>>,
) -> Option<String> {
    while router.is_drained() {
        sleep(TICK).await;
    }
    let router_of_thread = router.clone();
    let replica_of_thread = replica.clone();
    let submission = spawn_blocking(move || router_of_thread.entered(|| replica_of_thread.check()));
    let call = match submission.await {
        Ok(Some(call)) => call,
        // The replica has no health check.
        Ok(None) => return None,
        Err(_) => return Some("the closure of the health check has panicked".to_owned()),
    };
    let call = call.cancel_on_drop();
    // A full mailbox and a move are not faults. A death is reported by the watch in `attend`.
    tokio::select! {
        biased;
        answer = call => match answer {
            Err(error) if !error.is_safe_to_retry() => Some(format!("a replica has failed its health check: {error}")),
            _ => None,
        },
        failure = wait_for_silence(router, id, &**replica) => {
            if replica.is_alive() { Some(failure) } else { None }
        }
    }
}

/// Returns once a replica has shown no sign of life for too long. A check can wait behind a stream, so each item counts as a sign of life.
async fn wait_for_silence<Q: Data, R: Data>(
    router: &Arc<Router<Q, R>>,
    id: ReplicaId,
    replica: &dyn Replica<Q, R>,
) -> String {
    let limit = router.settings.check_timeout;
    let vigil = router.decide(|state, now, _| state.core.vigil(now, id, limit));
    loop {
        let pause = (limit / 4).clamp(POLL_TICK, PULSE_TICK);
        sleep(pause).await;
        let silences = join_all(replica.pulses().into_iter().map(|pulse| Pulse::silence(pulse, limit))).await;
        let shortest = silences.into_iter().flatten().min();
        let failure = router.decide(|state, now, _| state.core.on_check_waits(now, &vigil, shortest));
        if let Some(failure) = failure {
            return failure;
        }
    }
}

/// Tells the core whether a replica runs or moves. Returns once a call has waited too long for a move, since the next host can be slow
/// to start.
async fn follow_moves<Q: Data, R: Data>(router: &Arc<Router<Q, R>>, id: ReplicaId, replica: &dyn Replica<Q, R>) {
    let mut waited_ticks = 0;
    while waited_ticks < MOVE_TICKS_MAX {
        let is_moving = replica.is_moving();
        let placement = replica.placement();
        let has_calls = router.decide(|state, now, effects| {
            state.core.on_placement(now, id, placement);
            if is_moving {
                state.core.on_moving(now, id, effects);
            } else {
                state.core.on_running(now, id, effects);
            }
            state.core.has_calls(id)
        });
        let is_call_waiting = is_moving && has_calls && !replica.is_busy();
        waited_ticks = if is_call_waiting { waited_ticks + 1 } else { 0 };
        sleep(TICK).await;
    }
}
