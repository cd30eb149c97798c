//! `Player`: polls the function of a workflow, and gives it the outcomes of its [pass](super::pass) one by one.

use std::{
    cell::RefCell,
    sync::{
        atomic::{AtomicBool, Ordering},
        Arc,
    },
    task::{Context, Poll, Wake, Waker},
};

use actinic_actors::{
    entities::core::run::{RunKey, RunState},
    panics,
    runtime::context,
};
use actinic_gcs::ids::TaskId;
use bytes::Bytes;
use futures::{future::BoxFuture, task::AtomicWaker, FutureExt};
use parking_lot::Mutex;
use tokio::runtime::Handle;

use super::{
    definition::{Definition, ErrorText},
    pass::Pass,
    steps::Steps,
    without_tokio,
};
use crate::{
    entity::{
        handle::chance::{Chance, Script, SCRIPT},
        record::identity::hash,
        Effects,
    },
    task::attempt_tasks::AttemptTasks,
};

/// A function that wakes itself this often counts as resting, so that a busy attempt delays no other step.
const POLLS_MAX: usize = 16;

const STRAY_TASK: &str =
    "it submits a task outside of its steps, so each replay would submit it again; move it into `steps.run`";

/// The result of a function, or why it is stuck.
pub(super) type Returned = Result<Result<Bytes, ErrorText>, String>;

/// The workflow that is running code on this thread.
#[derive(Clone)]
pub(super) struct Scope {
    task: Option<TaskId>,
    pub(super) pass: Arc<Mutex<Pass>>,
    /// Within an attempt, the number of its slot. The `Arc` has one further clone for each run that the attempt awaits.
    pub(super) attempt: Option<Arc<usize>>,
    /// The runtime that the attempts get; see [`without_tokio`].
    tokio: Option<Handle>,
}

thread_local! {
    static SCOPE: RefCell<Option<Scope>> = const { RefCell::new(None) };
}

fn current_task() -> Option<TaskId> {
    context::current_task().map(|task| task.head().id)
}

impl Scope {
    /// The scope of the current task. A blocked thread can run other tasks, and these are outside of the scope.
    pub(super) fn current() -> Option<Self> {
        let scope = SCOPE.with_borrow(Clone::clone)?;
        if scope.task == current_task() {
            Some(scope)
        } else {
            None
        }
    }

    /// Runs code of an attempt within the runtime of Tokio that the function lacks.
    pub(super) fn with_tokio<R>(code: impl FnOnce() -> R) -> R {
        let tokio = Self::current().and_then(|scope| scope.tokio);
        let _entered = tokio.as_ref().map(Handle::enter);
        code()
    }

    /// Runs user code, and collects its messages. The error is the text of its panic.
    pub(super) fn run<R>(
        pass: &Arc<Mutex<Pass>>,
        attempt: Option<Arc<usize>>,
        script: &mut Option<Script>,
        effects: &mut Effects,
        code: impl FnOnce() -> R,
    ) -> Result<R, String> {
        let is_attempt = attempt.is_some();
        let scope = Self { task: current_task(), pass: pass.clone(), attempt, tokio: Handle::try_current().ok() };
        let outer_scope = SCOPE.replace(Some(scope));
        let outer_script = SCRIPT.replace(*script);
        let result = effects.collect(|| {
            if is_attempt {
                panics::catch(code).map_err(|panic| without_tokio::describe(&panic))
            } else {
                without_tokio::run(code)
            }
        });
        *script = SCRIPT.replace(outer_script);
        SCOPE.set(outer_scope);
        result
    }
}

/// The waker of a workflow's function. It records each wake-up, and forwards it to the task that polls the player.
struct Woken {
    is_woken: AtomicBool,
    outer_waker: AtomicWaker,
}

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::Release);
        self.outer_waker.wake();
    }
}

pub(super) struct Player {
    pub(super) pass: Arc<Mutex<Pass>>,
    function: BoxFuture<'static, Result<Bytes, ErrorText>>,
    woken: Arc<Woken>,
    script: Option<Script>,
    /// The messages that the function has sent outside of steps.
    pub(super) effects: Effects,
}

impl Player {
    /// Fails if this build lacks the workflow, or its input does not fit.
    pub(super) fn new(pass: Arc<Mutex<Pass>>) -> Result<Self, String> {
        let mut locked_pass = pass.lock();
        let (name, _) = &locked_pass.key;
        let workflow = Definition::named(name).map_err(|error| error.to_string())?;
        locked_pass.declared_version = workflow.version.max(1);
        let input = locked_pass.run.input.clone();
        let chance = Chance::Chain(hash(&[locked_pass.run.seed.as_bytes()]));
        let script = Script::new(locked_pass.run.started_ms, chance);
        drop(locked_pass);
        let function = (workflow.start)(Steps::new(pass.clone()), &input).map_err(|error| error.to_string())?;
        let id = Effects::of_call(|effects| effects.id).flatten();
        let effects = Effects { id, ..Effects::default() };
        Ok(Self {
            function,
            pass,
            woken: Arc::new(Woken { is_woken: AtomicBool::new(true), outer_waker: AtomicWaker::new() }),
            script: Some(script),
            effects,
        })
    }

    /// Gives the function the stored outcomes of a run. It attempts no step, and its messages are dropped.
    pub(super) fn replay(key: RunKey, run: RunState) -> (Arc<Mutex<Pass>>, Poll<Returned>) {
        let pass = Arc::new(Mutex::new(Pass::new(key, run)));
        let cx = Context::from_waker(Waker::noop());
        let mut player = match Self::new(pass.clone()) {
            Ok(player) => player,
            Err(reason) => return (pass, Poll::Ready(Err(reason))),
        };
        let mut returned = player.poll(&cx);
        if returned.is_pending() {
            // The result of the rehearsals can end a hold. Without a patience, `rehearse` never waits, so one poll completes it.
            super::rehearsal::rehearse(&pass, None).now_or_never();
            returned = player.poll(&cx);
        }
        drop(player);
        (pass, returned)
    }

    /// Runs the function until it returns, or has all outcomes for which it waits.
    pub(super) fn poll(&mut self, cx: &Context<'_>) -> Poll<Returned> {
        let Self { pass, function, woken, script, effects } = self;
        let waker = Waker::from(woken.clone());
        let Woken { is_woken, outer_waker } = &**woken;
        // The old waker is discarded, so that a wake-up during the loop only sets `is_woken`.
        drop(outer_waker.take());
        loop {
            for _ in 0..POLLS_MAX {
                let was_woken = is_woken.swap(false, Ordering::AcqRel);
                if !was_woken {
                    break;
                }
                let mut stray_tasks = AttemptTasks::default();
                let poll_function = || function.as_mut().poll(&mut Context::from_waker(&waker));
                let polled = stray_tasks.collect(|| Scope::run(pass, None, script, effects, poll_function));
                if !stray_tasks.is_empty() {
                    return Poll::Ready(Err(STRAY_TASK.to_owned()));
                }
                if let Some(reason) = effects.obstacle_outside_of_steps() {
                    return Poll::Ready(Err(reason));
                }
                match polled {
                    Ok(Poll::Ready(result)) => return Poll::Ready(Ok(result)),
                    Ok(Poll::Pending) => {}
                    Err(panic) => return Poll::Ready(Err(panic)),
                }
            }
            let Some(time_ms) = pass.lock().release() else { break };
            if let Some(script) = script.as_mut() {
                script.time_ms = script.time_ms.max(time_ms);
            }
        }
        outer_waker.register(cx.waker());
        if is_woken.load(Ordering::Acquire) {
            outer_waker.wake();
        }
        Poll::Pending
    }
}

impl Drop for Player {
    /// Closes the pass before the function is dropped, so that the open steps stay open.
    fn drop(&mut self) {
        self.pass.lock().is_closed = true;
    }
}
