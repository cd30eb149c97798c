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

#[remote(entity)]
struct Limiter;

#[remote]
impl Limiter {
    fn new(_key: u32) -> Self {
        Self
    }

    fn visit(&mut self) {
        LimiterHandle::current().unwrap().start_timer("forget", Duration::from_secs(60), |me| me.forget());
    }

    fn forget(&mut self) {}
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
        }
    };
}

archive!(Chronicle,);
archive!(LazyChronicle, keep_events);

both! {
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
            Limiter::of(key).visit().get().unwrap();
            Limiter::of(key).stop().get().unwrap();
            Chronicle::of(key).read().get().unwrap();
            Chronicle::of(key).read().get().unwrap();
            Chronicle::of(key).stop().get().unwrap();
        }
        return;
    };
    for advice in ["use `remind`", "`keep_events`"] {
        assert_eq!(printed.matches(advice).count(), 1, "{advice} in {printed}");
    }
}
