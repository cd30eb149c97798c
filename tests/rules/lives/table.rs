//! The rows of the table of lives, and the class that several kinds share.

use std::{
    fs::File,
    future::Future,
    io::Write,
    path::{Path, PathBuf},
};

use actinic::{prelude::*, supervision::Exit};
use actix::Recipient;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};

use crate::processes::{wait_until, PATIENCE};

/// The period of the timer that each life sets in `started`.
pub(crate) const PERIOD: Duration = Duration::from_millis(5);

/// Its answer is the number of these messages that the state has counted.
#[derive(actix::Message, Serialize, Deserialize)]
#[rtype(result = "u64")]
pub(crate) struct Count;

pub(crate) type Answer<T> = BoxFuture<'static, Result<T, String>>;

/// An actor of any kind. It records `started` and `stopped` in its folder.
pub(crate) trait Subject {
    fn count(&self) -> Answer<u64>;
    fn crash(&self) -> Answer<()>;
    /// Answers at a tick after the file `go` exists.
    fn await_tick(&self) -> Answer<()>;
    fn counter(&self) -> Recipient<Count>;
    fn request_stop(&self) -> ObjectRef<Exit>;
    fn request_kill(&self);
    fn request_restart(&self);
    fn exit(&self) -> ObjectRef<Exit>;
}

/// What outlasts the end of an actor. The kinds differ in nothing else.
#[allow(dead_code, reason = "each test binary has some of the kinds")]
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Lasting {
    Nothing,
    Key,
    KeyAndState,
}

pub(crate) struct Kind {
    pub(crate) name: &'static str,
    pub(crate) lasting: Lasting,
    pub(crate) start: fn(PathBuf) -> Box<dyn Subject>,
}

pub(crate) fn record(folder: &Path, event: &str) {
    // An actor can end after its row has removed the folder.
    if let Ok(mut log) = File::options().create(true).append(true).open(folder.join("log")) {
        log.write_all(format!("{event}\n").as_bytes()).unwrap();
    }
}

pub(crate) fn events(folder: &Path) -> Vec<String> {
    std::fs::read_to_string(folder.join("log")).unwrap_or_default().lines().map(str::to_owned).collect()
}

pub(crate) fn answer<T, E: ToString>(future: impl Future<Output = Result<T, E>> + Send + 'static) -> Answer<T> {
    Box::pin(async { future.await.map_err(|error| error.to_string()) })
}

#[track_caller]
pub(crate) fn wait<T>(future: impl Future<Output = T>) -> T {
    let timers = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    timers.block_on(async { tokio::time::timeout(PATIENCE, future).await }).unwrap()
}

/// Defines the module of a class `Life` with these options. Its handle is a [`Subject`]. The module `table` must be a sibling.
macro_rules! class {
    ($module:ident: $($option:tt)*) => {
        mod $module {
            use std::path::PathBuf;

            use actinic::{prelude::*, supervision::Exit};

            use super::table::{answer, record, Answer, Count, Subject, PERIOD};

            #[remote($($option)*)]
            #[derive(serde::Serialize, serde::Deserialize)]
            pub(super) struct Life {
                folder: PathBuf,
                count: u64,
                #[serde(skip)]
                ticks: tokio::sync::Notify,
            }

            #[remote]
            impl Life {
                fn new(folder: PathBuf) -> Self {
                    Self { folder, count: 0, ticks: tokio::sync::Notify::new() }
                }

                #[hook]
                fn started(&mut self) {
                    record(&self.folder, "started");
                    LifeHandle::current().unwrap().start_interval("tick", PERIOD, |me| me.tick());
                }

                #[hook]
                fn stopping(&mut self) {
                    record(&self.folder, "stopped");
                }

                fn add(&mut self) -> u64 {
                    self.count += 1;
                    self.count
                }

                fn fail(&mut self) {
                    panic!("on purpose");
                }

                fn tick(&self) {
                    if self.folder.join("go").exists() {
                        self.ticks.notify_waiters();
                    }
                }

                /// The stop may arrive after the first ticks.
                async fn ticked(&self) {
                    for _ in 0..5 {
                        self.ticks.notified().await;
                    }
                }
            }

            impl Subject for LifeHandle {
                fn count(&self) -> Answer<u64> {
                    answer(self.add().into_future())
                }

                fn crash(&self) -> Answer<()> {
                    answer(self.fail().into_future())
                }

                fn await_tick(&self) -> Answer<()> {
                    answer(self.ticked().into_future())
                }

                fn counter(&self) -> actix::Recipient<Count> {
                    self.recipient(|life, Count| life.add()).unwrap()
                }

                fn request_stop(&self) -> ObjectRef<Exit> {
                    self.stop()
                }

                fn request_kill(&self) {
                    self.kill();
                }

                fn request_restart(&self) {
                    self.restart();
                }

                fn exit(&self) -> ObjectRef<Exit> {
                    self.watch()
                }
            }
        }
    };
}
pub(crate) use class;

/// An actor that has counted one message.
struct Case {
    actor: Box<dyn Subject>,
    folder: tempfile::TempDir,
    lasting: Lasting,
}

impl Case {
    fn of(kind: &Kind) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let actor = (kind.start)(folder.path().to_owned());
        assert_eq!(wait(actor.count()), Ok(1));
        Self { actor, folder, lasting: kind.lasting }
    }

    fn events(&self) -> Vec<String> {
        events(self.folder.path())
    }

    fn ten_calls(&self) -> Vec<Answer<u64>> {
        (0..10).map(|_| self.actor.count()).collect()
    }

    #[track_caller]
    fn assert_new_life(&self, counted: u64) {
        let kept = if self.lasting == Lasting::KeyAndState { counted } else { 0 };
        assert_eq!(wait(self.actor.count()), Ok(kept + 1));
    }

    #[track_caller]
    fn assert_ended(&self, counted: u64) {
        assert_eq!(self.events(), ["started", "stopped"]);
        match self.lasting {
            Lasting::Nothing => assert!(wait(self.actor.count()).is_err()),
            _ => self.assert_new_life(counted),
        }
    }
}

#[track_caller]
fn assert_in_order(answers: Vec<Answer<u64>>) {
    assert_eq!(wait(futures::future::try_join_all(answers)), Ok((2..12).collect()));
}

fn order(case: Case) {
    assert_in_order(case.ten_calls());
}

fn recipient(case: Case) {
    let recipient = case.actor.counter();
    let answers = (0..10).map(|_| answer(recipient.send(Count))).collect();
    let exit = (case.lasting == Lasting::Nothing).then(|| case.actor.request_stop());
    assert_in_order(answers);
    assert_eq!(exit.unwrap_or_else(|| case.actor.request_stop()).get_timeout(PATIENCE), Ok(Exit::Normal));
    assert_eq!(wait(recipient.send(Count)).is_ok(), case.lasting != Lasting::Nothing);
}

fn stop(case: Case) {
    let accepted = case.ten_calls();
    assert_eq!(case.actor.request_stop().get_timeout(PATIENCE), Ok(Exit::Normal));
    assert_in_order(accepted);
    case.assert_ended(11);
}

/// The kill of an entity is a stop.
fn kill(case: Case) {
    let exit = case.actor.exit();
    let endless = (case.lasting == Lasting::Nothing).then(|| case.actor.await_tick());
    case.actor.request_kill();
    let Some(endless) = endless else {
        assert_eq!(exit.get_timeout(PATIENCE), Ok(Exit::Normal));
        return case.assert_ended(1);
    };
    assert_eq!(exit.get_timeout(PATIENCE), Ok(Exit::Killed));
    assert!(wait(endless).is_err() && wait(case.actor.count()).is_err());
}

fn restart(case: Case) {
    case.actor.request_restart();
    let last = if case.lasting == Lasting::Nothing { "started" } else { "stopped" };
    wait_until("the life ends", || case.events()[1..].iter().any(|event| event == last));
    case.assert_new_life(1);
}

fn crash(case: Case) {
    let crashed = case.actor.crash();
    case.assert_new_life(1);
    assert!(wait(crashed).unwrap_err().contains("on purpose"));
    assert_eq!(case.events(), ["started", "started"]);
}

fn watch(case: Case) {
    let exit = case.actor.exit();
    wait(case.actor.crash()).unwrap_err();
    case.assert_new_life(1);
    assert!(!exit.is_ready());
    drop(case.actor.request_stop());
    assert_eq!(exit.get_timeout(PATIENCE), Ok(Exit::Normal));
    assert_eq!(case.events(), ["started", "started", "stopped"]);
    assert_eq!(case.actor.exit().get_timeout(PATIENCE), Ok(Exit::Normal));
}

fn timers_after_a_stop(case: Case) {
    let ticked = case.actor.await_tick();
    let exit = case.actor.request_stop();
    crate::processes::let_go(case.folder.path());
    assert_eq!(wait(ticked), Ok(()));
    assert_eq!(exit.get_timeout(PATIENCE), Ok(Exit::Normal));
}

fn timers_without_a_handle(Case { actor, folder, .. }: Case) {
    let ticked = actor.await_tick();
    drop(actor);
    crate::processes::let_go(folder.path());
    assert_eq!(wait(ticked), Ok(()));
}

/// Runs each row for each kind. The last row drains the runtime.
pub(crate) fn run(rt: Runtime, kinds: &[Kind]) {
    let rows: [fn(Case); 9] =
        [order, recipient, stop, kill, restart, crash, watch, timers_after_a_stop, timers_without_a_handle];
    for kind in kinds {
        for (number, row) in rows.iter().enumerate() {
            println!("{}: row {number}", kind.name);
            row(Case::of(kind));
        }
    }
    let cases: Vec<_> = kinds.iter().map(Case::of).map(|case| (case.actor.exit(), case.ten_calls(), case)).collect();
    assert!(rt.drain(PATIENCE));
    for (kind, (_open_watch, accepted, case)) in kinds.iter().zip(cases) {
        println!("{}: drain", kind.name);
        assert_in_order(accepted);
        assert_eq!(case.events(), ["started", "stopped"]);
    }
}
