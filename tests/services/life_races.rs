//! Random stops, kills and drops of actors that start again after a panic.
//!
//! The model: user code always has a handle to its actor. An end in order is normal if and only if the last life has not panicked.

use std::{
    path::{Path, PathBuf},
    time::Instant,
};

use actinic::{prelude::*, supervision::Exit};

use crate::{append, both, lines, model::seeds, processes::PATIENCE, wait_until};

const NO_HANDLE: &str = "no handle";

/// Its argument is a file with a line for each of its steps.
#[remote]
struct Restarter(PathBuf);

fn record(file: &Path, step: &str) {
    append(file, RestarterHandle::current().map_or(NO_HANDLE, |_| step));
}

#[remote]
impl Restarter {
    fn new(file: PathBuf) -> Self {
        record(&file, "new");
        Self(file)
    }

    #[hook]
    fn started(&mut self) {
        record(&self.0, "started");
    }

    fn crash(&mut self) {
        record(&self.0, "crash");
        std::panic::resume_unwind(Box::new("on purpose"));
    }

    fn meet(&self, _other: LateHandle) {
        record(&self.0, "met");
    }

    fn outlive(&self) {
        record(&self.0, "waiting");
        wait_until("the actor is dead", || lines(&self.0).ends_with(&["dead".to_owned()]));
        let is_refused = RestarterHandle::current().map(|me| me.crash().get().is_err());
        append(&self.0, &format!("refused: {is_refused:?}"));
    }

    #[hook]
    fn stopping(&mut self) {
        append(&self.0, "stopping");
    }
}

/// Its constructor continues after its kill.
#[remote]
struct Late;

/// Writes a line when the timer that owns it ends.
struct TimerEnd(PathBuf);

impl Drop for TimerEnd {
    fn drop(&mut self) {
        append(&self.0, "the timer has ended");
    }
}

#[remote]
impl Late {
    fn new(file: PathBuf, other: RestarterHandle) -> Self {
        append(&file, "waiting");
        wait_until("the actor is dead", || lines(&file).contains(&"dead".to_owned()));
        other.meet(LateHandle::current().unwrap());
        let kept = (TimerEnd(file), other.clone());
        other.every(PATIENCE, move |_| _ = &kept);
        Self
    }
}

fn race(file: &Path, random: &mut fastrand::Rng) {
    let actor = Restarter::options().max_restarts(-1).remote(file.to_owned());
    let exit = actor.watch();
    actor.crash().get().unwrap_err();
    let until = Instant::now() + Duration::from_micros(random.u64(..1_000));
    while Instant::now() < until {
        std::thread::yield_now();
    }
    let is_killed = random.u8(..3) == 0;
    match random.bool() {
        _ if is_killed => actor.kill(),
        true => drop(actor.stop()),
        false => drop(actor),
    }
    let exit = exit.get_timeout(PATIENCE).unwrap();
    let steps = lines(file).join(", ");
    let is_right = match exit {
        _ if is_killed => !steps.contains(NO_HANDLE),
        Exit::Normal => steps == "new, started, crash, new, started, stopping",
        Exit::Failed(_) => steps == "new, started, crash",
        Exit::Killed => false,
    };
    assert!(is_right, "{}: {exit:?} after {steps}", file.display());
}

both! {
    fn an_end_during_a_restart_matches_the_last_life(_rt: Runtime) {
        let folder = tempfile::tempdir().unwrap();
        for seed in seeds(2) {
            let mut random = fastrand::Rng::with_seed(seed);
            (0..100).for_each(|round| race(&folder.path().join(format!("{seed}-{round}")), &mut random));
        }
    }

    fn a_killed_constructor_passes_its_handle_and_leaves_no_timer(_rt: Runtime) {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("steps");
        let wait_for = |step: &str| wait_until(step, || lines(&file).iter().any(|line| line == step));
        let other = Restarter::remote(file.clone());
        let late = Late::remote(file.clone(), &other);
        wait_for("waiting");
        late.kill();
        late.watch().get().unwrap();
        append(&file, "dead");
        ["met", "the timer has ended"].into_iter().for_each(wait_for);
        other.stop().get().unwrap();
    }

    // Guarantee: `current()` gives a handle in a constructor, in `started` and in methods, also after a kill. Its calls then fail.
    fn a_killed_actor_has_a_handle_to_itself(_rt: Runtime) {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("steps");
        let actor = Restarter::remote(file.clone());
        actor.outlive();
        wait_until("the method runs", || lines(&file).len() == 3);
        actor.kill();
        actor.watch().get().unwrap();
        append(&file, "dead");
        wait_until("the method ends", || lines(&file).len() > 4);
        assert_eq!(lines(&file)[4], "refused: Some(true)");
    }
}
