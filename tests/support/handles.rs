//! Programs about handles that must behave the same embedded and on a cluster.

use actinic::{prelude::*, supervision::Exit};

use super::wait_until;

const PATIENCE: Duration = Duration::from_secs(60);
const PERIOD: Duration = Duration::from_millis(20);

#[remote]
pub(crate) struct Ticks {
    own: u64,
    of_task: u64,
}

#[remote]
impl Ticks {
    fn new() -> Self {
        Self { own: 0, of_task: 0 }
    }

    fn tick(&mut self, is_of_task: bool) {
        match is_of_task {
            true => self.of_task += 1,
            false => self.own += 1,
        }
    }

    /// The number of ticks of each timer.
    #[remote(num_returns = 1)]
    fn counts(&self) -> (u64, u64) {
        (self.own, self.of_task)
    }
}

/// Contains a handle to another actor.
#[remote]
struct Holder {
    kept: Option<TicksHandle>,
}

#[remote]
impl Holder {
    fn new() -> Self {
        Self { kept: None }
    }

    fn keep(&mut self, kept: Option<TicksHandle>) -> bool {
        self.kept = kept;
        true
    }
}

#[remote]
fn sets_a_timer(ticks: TicksHandle) -> bool {
    ticks.every(PERIOD, |ticks| drop(ticks.tick(true)));
    true
}

/// Two processes set timers and drop their handles. A third one has the last handle.
pub(crate) fn timers_and_weak_handles_live_as_long_as_the_last_handle(rt: &Runtime) {
    let ticks = Ticks::remote();
    let holder = Holder::remote();
    let weak = ticks.raw().downgrade();
    let ended = ticks.raw().watch();
    assert!(rt.get(&holder.keep(Some(ticks.clone()))).unwrap());
    assert!(rt.get(&sets_a_timer.remote(ticks.clone())).unwrap());
    ticks.every(PERIOD, |ticks| drop(ticks.tick(false)));
    drop(ticks);
    let counts = || {
        let ticks = TicksHandle::from_raw(weak.upgrade().expect("the holder has a handle"));
        rt.get_timeout(&ticks.counts(), PATIENCE).unwrap()
    };
    let before = counts();
    wait_until("both timers continue", || {
        let now = counts();
        now.0 > before.0 + 3 && now.1 > before.1 + 3
    });
    assert!(rt.get(&holder.keep(None)).unwrap());
    assert_eq!(rt.get_timeout(&ended, PATIENCE).unwrap(), Exit::Normal);
    assert!(weak.upgrade().is_none());
}

pub(crate) fn a_panic_of_a_timers_callback_restarts_its_actor(rt: &Runtime) {
    let ticks = Ticks::options().max_restarts(1).remote();
    rt.get(&ticks.tick(false)).unwrap();
    assert_eq!(rt.get(&ticks.counts()).unwrap(), (1, 0));
    ticks.after(PERIOD, |_| panic!("on purpose"));
    // Calls can fail during the restart.
    wait_until("the state is new", || rt.get_timeout(&ticks.counts(), PATIENCE).is_ok_and(|counts| counts == (0, 0)));
}

/// Has an actor that its constructor creates.
#[remote]
struct Parent {
    child: TicksHandle,
}

#[remote]
impl Parent {
    fn new() -> Self {
        Self { child: Ticks::remote() }
    }

    fn ask_child(&self) -> Result<u64, TaskError> {
        Ok(self.child.counts().get()?.0)
    }

    fn crash(&self, aborts: bool) {
        if aborts {
            std::process::abort();
        }
        panic!("on purpose");
    }
}

pub(crate) fn the_actors_of_a_constructor_are_new_after_each_restart(rt: &Runtime, may_abort: bool) {
    let parent = Parent::options().max_restarts(-1).remote();
    assert_eq!(rt.get_timeout(&parent.ask_child(), PATIENCE).unwrap(), 0);
    for aborts in [false, false, may_abort, false] {
        assert!(rt.get_timeout(&parent.crash(aborts), PATIENCE).is_err());
        // Calls can fail during the restart.
        wait_until("the new child answers", || rt.get_timeout(&parent.ask_child(), PATIENCE).is_ok());
    }
}

#[remote]
fn reason_of(ticks: TicksHandle) -> String {
    ticks.counts().get().unwrap_err().to_string()
}

pub(crate) fn a_handle_without_an_actor_keeps_its_reason(rt: &Runtime) {
    let _holder = Ticks::options().name("clock").remote();
    let refused = Ticks::options().name("clock").remote();
    let reason = rt.get_timeout(&refused.counts(), PATIENCE).unwrap_err().to_string();
    assert!(reason.contains("clock"), "{reason}");
    assert_eq!(rt.get_timeout(&reason_of.remote(refused), PATIENCE).unwrap(), reason);
}
