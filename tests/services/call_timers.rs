//! What belongs to a call or to an activation: timers, waits in hooks, a caller that has left, and events.

use std::path::PathBuf;

use actinic::{entity::Store, prelude::*};
use serde::{Deserialize, Serialize};

use crate::{
    append,
    attempts::stderr_of,
    embedded, lines,
    modes::{both, result},
    wait_until,
};

#[remote(durable, atomic)]
#[derive(Default, Serialize, Deserialize)]
struct Limiter {
    visits: i32,
}

#[remote]
impl Limiter {
    fn new(_key: u32) -> Self {
        Self::default()
    }

    async fn visit(&mut self, name: String, delay_ms: u64, succeeds: bool) -> Result<(), String> {
        self.visits += 1;
        LimiterHandle::current().unwrap().start_timer(&name, Duration::from_millis(delay_ms), |me| me.forget());
        tokio::time::sleep(Duration::from_millis(10)).await;
        succeeds.then_some(()).ok_or("too many".to_owned())
    }

    fn cancel(&mut self, name: String, succeeds: bool) -> Result<bool, String> {
        let was_set = LimiterHandle::current().unwrap().cancel_timer(&name);
        succeeds.then_some(was_set).ok_or("no".to_owned())
    }

    fn forget(&mut self) {
        self.visits -= 1;
    }

    fn visits(&self) -> i32 {
        self.visits
    }
}

#[remote(entity)]
struct Accomplice {
    log: PathBuf,
    side: bool,
}

#[remote]
impl Accomplice {
    fn new((log, side): (PathBuf, bool)) -> Self {
        Self { log, side }
    }

    #[hook]
    async fn stopping(&mut self) {
        if self.log.exists() && lines(&self.log).len() < 2 {
            append(&self.log, "stopping");
            wait_until("both stop", || lines(&self.log).len() >= 2);
            let answer = Accomplice::of((self.log.clone(), !self.side)).ping().await;
            append(&self.log, &answer.map_or_else(|error| format!("{:?}", error.kind()), |()| "answered".to_owned()));
        }
    }

    fn ping(&self) {}

    fn search(&mut self) {
        append(&self.log, "searching");
        wait_until("its caller leaves", actinic::is_cancelled);
        append(&self.log, "ended");
    }
}

#[remote]
struct Searcher;

#[remote]
impl Searcher {
    fn new() -> Self {
        Self
    }

    fn search(&mut self, log: PathBuf) {
        append(&log, "searching");
        wait_until("its caller leaves", actinic::is_cancelled);
        append(&log, "ended");
    }
}

macro_rules! archive {
    ($name:ident, $($option:ident)?) => {
        #[remote(durable, $($option)?)]
        #[derive(Serialize, Deserialize)]
        struct $name {
            text: String,
            reads: u32,
        }

        #[remote]
        impl $name {
            fn new(_key: u32) -> Self {
                Self { text: "x".repeat(500_000), reads: 0 }
            }

            #[remote(event)]
            fn read(&mut self) -> u32 {
                self.reads += 1;
                self.reads
            }

            fn guess(&mut self) -> Result<(), String> {
                self.reads += 1;
                Err("wrong".to_owned())
            }
        }
    };
}

archive!(Chronicle,);
archive!(LazyChronicle, keep_events);

both! {
    // Guarantee: An undone call sets and cancels no timer.
    fn an_undone_call_changes_no_timer(_rt: Runtime) {
        let limiter = Limiter::of(1);
        limiter.visit("a", 1, false).get().unwrap_err();
        limiter.visit("b", 500, true).get().unwrap();
        limiter.visit("b", 60_000, false).get().unwrap_err();
        limiter.cancel("b", false).get().unwrap_err();
        wait_until("the timer of the stored call fires", || limiter.visits().get() != Ok(1));
        limiter.visit("c", 60_000, true).get().unwrap();
        assert_eq!([(); 2].map(|()| limiter.cancel("c", true).get()), [Ok(true), Ok(false)]);
        limiter.visit("d", 1, true).get().unwrap();
        wait_until("a timer that was due within its call fires", || limiter.visits().get() != Ok(2));
        assert_eq!(limiter.visits().get(), Ok(1));
    }

    fn hooks_that_await_each_other_get_a_deadlock(rt: Runtime) {
        let log = tempfile::NamedTempFile::new().unwrap();
        let partners = [false, true].map(|side| Accomplice::of((log.path().to_owned(), side)));
        rt.get(partners.each_ref().map(AccompliceHandle::ping)).unwrap();
        result(partners.each_ref().map(|partner| partner.stop())).unwrap();
        let lines = lines(log.path());
        assert!(lines[2].starts_with("Deadlock") && lines[3] == "answered", "{lines:?}");
    }

    fn a_timeout_tells_a_started_change(_rt: Runtime) {
        let searcher = Searcher::remote();
        for is_entity in [false, true] {
            let log = tempfile::NamedTempFile::new().unwrap();
            let path = log.path().to_owned();
            let search = if is_entity { Accomplice::of((path, true)).search() } else { searcher.search(path) };
            wait_until("it has started", || !lines(log.path()).is_empty());
            assert!(futures::executor::block_on(search.timeout(Duration::from_millis(1))).unwrap_err().is_timeout());
            wait_until("it ends", || lines(log.path()) == ["searching", "ended"]);
        }
    }

    fn a_passivation_can_keep_the_events_of_a_large_state(rt: Runtime) {
        for reads in 1..=5 {
            assert_eq!(rt.get([Chronicle::of(1).read(), LazyChronicle::of(1).read()]), Ok(vec![reads; 2]));
            rt.get([Chronicle::of(1).stop(), LazyChronicle::of(1).stop()]).unwrap();
        }
        let events = |class| Store::of(&rt).unwrap().entity(class, &1).unwrap().unwrap().events.len();
        assert_eq!(["Chronicle", "LazyChronicle"].map(events), [0, 4]);
    }
}

#[test]
fn what_an_entity_drops_gives_one_warning() {
    let Some(printed) = stderr_of("call_timers::what_an_entity_drops_gives_one_warning") else {
        let _rt = embedded();
        for key in 0..2 {
            Limiter::of(key).visit("a", 60_000, true).get().unwrap();
            Limiter::of(key).stop().get().unwrap();
            Chronicle::of(key).read().get().unwrap();
            Chronicle::of(key).read().get().unwrap();
            Chronicle::of(key).stop().get().unwrap();
            Chronicle::of(key).idempotent("a").guess().get().unwrap_err();
            Limiter::of(key).idempotent("a").visit("a", 1, false).get().unwrap_err();
        }
        return;
    };
    for advice in ["use `remind`", "`keep_events`", "mark the class `atomic`"] {
        assert_eq!(printed.matches(advice).count(), 1, "{advice} in {printed}");
    }
}
