//! Reminders that are replaced or cancelled when they are due, and reminders during a drain.

use actinic::{prelude::*, Reply};
use serde::{Deserialize, Serialize};

use crate::{both, model::seeds, processes::PATIENCE, wait_until};

/// Each bid replaces or cancels the reminder that closes it.
#[remote(durable)]
#[derive(Default, Serialize, Deserialize)]
struct Auction {
    bids: u64,
    /// The bid for which a reminder is set.
    open: Option<u64>,
    /// The ticks of replaced and cancelled reminders.
    stale: u64,
}

#[remote]
impl Auction {
    fn new(_key: (u64, u64)) -> Self {
        Self::default()
    }

    fn bid(&mut self, ends_in_ms: Option<u64>) {
        let me = AuctionHandle::current().unwrap();
        self.bids += 1;
        self.open = ends_in_ms.map(|_| self.bids);
        match ends_in_ms {
            Some(delay) => me.remind("end", Duration::from_millis(delay)).close(self.bids),
            None => me.cancel_reminder("end"),
        };
    }

    fn close(&mut self, bid: u64) {
        self.stale += u64::from(self.open.take_if(|open| *open == bid).is_none());
    }

    /// `None` while a reminder is set.
    fn stale(&self) -> Option<u64> {
        self.open.is_none().then_some(self.stale)
    }
}

/// Each tick activates it, and each activation sets the reminder anew.
#[remote(durable, idle_timeout = Duration::from_millis(1))]
#[derive(Serialize, Deserialize)]
struct Poller;

#[remote]
impl Poller {
    fn new(_notes: std::path::PathBuf) -> Self {
        Self
    }

    #[hook]
    fn started(&mut self) {
        PollerHandle::current().unwrap().remind_every("poll", Duration::from_millis(200)).poll();
    }

    fn poll(&self) {
        crate::append(&PollerHandle::current().unwrap().key().unwrap(), "tick");
    }
}

#[remote(durable)]
#[derive(Default, Serialize, Deserialize)]
struct Payment {
    #[serde(skip)]
    waiting: Option<Reply<()>>,
}

#[remote]
impl Payment {
    fn new(_id: u64) -> Self {
        Self::default()
    }

    fn wait_for_drain(&mut self, reply: Reply<()>) {
        self.waiting = Some(reply);
        PaymentHandle::current().unwrap().remind_every("check", Duration::from_millis(200)).check();
    }

    fn check(&mut self) {
        if let Some(reply) = self.waiting.take_if(|_| Runtime::current().unwrap().is_draining()) {
            reply.send(());
        }
    }
}

both! {
    // Guarantee: During a drain, a reminder can answer a `Reply` that its entity keeps.
    fn a_reminder_answers_a_kept_reply_during_a_drain(rt: Runtime) {
        let calls = [1, 2, 3, 4].map(|id| Payment::of(id).wait_for_drain());
        assert!(rt.drain(PATIENCE));
        for call in &calls {
            call.get().unwrap();
        }
    }

    // Guarantee: Once the replacement or the cancel of a reminder is part of a write, its due ticks no longer start. A replacement by a
    // constructor or by `started` lets them run.
    // Also tested by `a_tick_is_withdrawn_also_after_a_crash`, `the_hook_started_keeps_the_tick_that_has_caused_it`.
    fn a_replaced_or_cancelled_reminder_never_fires(rt: Runtime) {
        for seed in seeds(2) {
            let mut random = fastrand::Rng::with_seed(seed);
            let auctions: Vec<_> = (0..20).map(|number| Auction::of((seed, number))).collect();
            for _ in 0..40 {
                let bid = |_| auctions[random.usize(..auctions.len())].bid(Some(random.u64(..6)).filter(|ms| *ms < 5));
                rt.get((0..100).map(bid).collect::<Vec<_>>()).unwrap();
            }
            let read = || rt.get(auctions.iter().map(AuctionHandle::stale).collect::<Vec<_>>()).unwrap();
            wait_until("the last reminders fire", || read().iter().all(Option::is_some));
            assert_eq!(read(), [Some(0); 20], "seed {seed}");
        }
    }

    fn the_hook_started_keeps_the_tick_that_has_caused_it(rt: Runtime) {
        let file = tempfile::NamedTempFile::new().unwrap();
        rt.get(Poller::of(file.path().to_owned()).poll()).unwrap();
        wait_until("the reminder ticks", || crate::lines(file.path()).len() > 3);
    }
}
