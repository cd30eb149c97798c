//! A durable class without options: its calls are transactions, and its messages take effect once and in order.

use std::{
    path::PathBuf,
    sync::{
        atomic::{AtomicI64, Ordering},
        Mutex,
    },
};

use actinic::{entity::Store, prelude::*};
use serde::{Deserialize, Serialize};

use crate::{append, lines, modes::both, wait_until};

type Outcome<T> = Result<T, String>;

#[remote(durable)]
#[derive(Serialize, Deserialize)]
struct Billfold {
    cents: i64,
    values: Vec<u32>,
    #[serde(skip)]
    calls: u32,
}

#[remote]
impl Billfold {
    fn new(_key: u32) -> Self {
        Self { cents: 100, values: Vec::new(), calls: 0 }
    }

    fn pay(&mut self, cents: i64) -> Result<i64, String> {
        self.cents -= cents;
        Billfold::of(2).tell().credit(cents);
        if self.cents < 0 {
            return Err("insufficient funds".to_owned());
        }
        Ok(self.cents)
    }

    fn pay_by_alias(&mut self, cents: i64) -> Outcome<i64> {
        self.pay(cents)
    }

    #[remote(fallible)]
    async fn pay_fallibly(&mut self, cents: i64) -> Outcome<i64> {
        self.pay(cents)
    }

    fn pay_by_reply(&mut self, cents: i64, reply: Reply<i64>) {
        match self.pay(cents) {
            Ok(cents) => reply.send(cents),
            Err(refusal) => reply.fail(refusal),
        }
    }

    #[remote(event)]
    fn pay_as_event(&mut self, cents: i64) -> Result<i64, String> {
        self.pay(cents)
    }

    fn credit(&mut self, cents: i64) {
        self.cents += cents;
    }

    fn refuse(&mut self) -> Outcome<()> {
        self.calls += 1;
        Err(format!("call {}", self.calls))
    }

    /// It fails once for each log, after its change.
    fn push(&mut self, value: u32, log: Option<PathBuf>, panics: bool) -> Outcome<()> {
        self.values.push(value);
        let Some(log) = log else { return Ok(()) };
        append(&log, "attempt");
        let is_first = lines(&log).len() == 1;
        assert!(!(is_first && panics), "on purpose");
        if is_first {
            return Err("timed out".to_owned());
        }
        Ok(())
    }

    fn push_three(&mut self, logs: PathBuf) {
        Billfold::of(2).tell().push(1, Some(logs.join("1")), false);
        Billfold::of(2).tell().push(2, Some(logs.join("2")), true);
        Billfold::of(2).tell().push(3, None, false);
    }

    /// Takes 30 cents from billfold 3, and then fails once for each log.
    async fn collect(&mut self, log: PathBuf, refunds: bool) -> Result<(), String> {
        Billfold::of(3).credit(-30).await.unwrap();
        self.cents += 30;
        append(&log, "attempt");
        if lines(&log).len() > 1 {
            return Ok(());
        }
        if refunds {
            Billfold::of(3).credit(30).await.unwrap();
        }
        Err("timed out".to_owned())
    }

    fn hold(&mut self) {
        self.cents = 0;
        BillfoldHandle::current().unwrap().start_timer("release", Duration::from_secs(300), |me| me.credit(100));
    }

    fn state(&self) -> (i64, Vec<u32>) {
        (self.cents, self.values.clone())
    }
}

fn cents(key: u32) -> i64 {
    Billfold::of(key).state().0.get().unwrap()
}

fn wait_for_messages(rt: &Runtime) {
    let store = Store::of(rt).unwrap();
    wait_until("the messages have arrived", || store.messages().all(|message| message.unwrap().is_set_aside));
}

#[remote(durable)]
#[derive(Serialize, Deserialize)]
struct Turnstile {
    count: Mutex<u32>,
}

#[remote]
impl Turnstile {
    fn new(_key: u32) -> Self {
        Self { count: Mutex::new(0) }
    }

    fn add(&self, count: u32) -> u32 {
        let mut total = self.count.lock().unwrap();
        *total += count;
        *total
    }

    async fn add_later(&self) -> u32 {
        self.add(1)
    }

    fn set(&mut self, count: u32) {
        *self.count.get_mut().unwrap() = count;
    }
}

#[remote(entity)]
struct Drawbridge;

#[remote]
impl Drawbridge {
    fn new(_key: u32) -> Self {
        Self
    }

    fn open(&mut self) -> Result<(), String> {
        Err("jammed".to_owned())
    }
}

both! {
    // Guarantee: A durable call that returns `Err` is undone, however its `Result` is spelt.
    fn a_refused_payment_changes_nothing(rt: Runtime) {
        let billfold = Billfold::of(1);
        assert!(billfold.pay(500).get().is_err());
        assert_eq!(billfold.pay_by_alias(500).get(), Ok(Err("insufficient funds".to_owned())));
        assert_eq!(billfold.idempotent("a").pay_by_alias(500).get(), Ok(Err("insufficient funds".to_owned())));
        assert!(billfold.pay_fallibly(500).get().is_err());
        assert!(billfold.pay_by_reply(500).get().unwrap_err().to_string().contains("insufficient funds"));
        assert_eq!([30, 500].map(|cents| billfold.pay_as_event(cents).get().ok()), [Some(70), None]);
        wait_for_messages(&rt);
        assert_eq!([1, 2].map(cents), [70, 130]);
        rt.get(billfold.stop()).unwrap();
        assert_eq!(cents(1), 70);
    }

    fn a_refusal_without_a_change_restarts_nothing(_rt: Runtime) {
        let billfold = Billfold::of(1);
        assert_eq!(billfold.refuse().get(), Ok(Err("call 1".to_owned())));
        billfold.credit(1).get().unwrap();
        assert_eq!([(); 2].map(|()| billfold.refuse().get().unwrap().unwrap_err()), ["call 2", "call 3"]);
    }

    // Guarantee: A message that fails is sent again, and later messages wait for it.
    fn messages_keep_their_order_through_errors_and_panics(rt: Runtime) {
        let logs = tempfile::tempdir().unwrap();
        Billfold::of(1).push_three(logs.path().to_owned()).get().unwrap();
        wait_for_messages(&rt);
        assert_eq!(Billfold::of(2).state().1.get(), Ok(vec![1, 2, 3]));
    }

    // Guarantee: The calls of a repeated method take effect once. A method that may have taken one back is not repeated.
    fn a_repeated_method_debits_once(rt: Runtime) {
        let logs = tempfile::tempdir().unwrap();
        for refunds in [false, true] {
            let log = |way: &str| logs.path().join(format!("{way} {refunds}"));
            Billfold::of(1).tell().collect(log("message"), refunds).get().unwrap();
            wait_for_messages(&rt);
            let call = || Billfold::of(2).idempotent(refunds.to_string()).collect(log("call"), refunds).get().is_ok();
            assert_eq!([call(), call()], [false, !refunds]);
            assert_eq!([1, 2, 3].map(cents), [130, 130, 40]);
        }
        let message = Store::of(&rt).unwrap().messages().next().unwrap().unwrap();
        assert!(message.failures == 1 && message.error.unwrap().contains("may have taken a change back"));
    }

    fn the_error_of_a_plain_entity_sets_its_message_aside(rt: Runtime) {
        Drawbridge::of(1).tell().open().get().unwrap();
        wait_for_messages(&rt);
        let message = Store::of(&rt).unwrap().messages().next().unwrap().unwrap();
        assert!(message.failures == 1 && message.error.unwrap().contains("jammed"));
    }

    fn a_change_behind_a_lock_is_an_error(_rt: Runtime) {
        let turnstile = Turnstile::of(1);
        turnstile.set(7).get().unwrap();
        for error in [turnstile.add(1).get(), turnstile.add_later().get()].map(Result::unwrap_err) {
            assert!(error.to_string().contains("take `&mut self`") && !error.is_public(), "{error}");
        }
        assert_eq!(turnstile.add(0).get(), Ok(7));
    }

    fn a_timer_of_a_durable_method_is_refused(_rt: Runtime) {
        let error = Billfold::of(1).hold().get().unwrap_err();
        assert!(error.to_string().contains("use `remind`"), "{error}");
        assert_eq!(cents(1), 100);
    }
}

/// Stands for a function that a new build changes.
static FEE: AtomicI64 = AtomicI64::new(10);

#[remote(durable, keep_events)]
#[derive(Serialize, Deserialize)]
struct Tollbooth {
    fees: i64,
}

#[remote]
impl Tollbooth {
    fn new(_key: u32) -> Self {
        Self { fees: 0 }
    }

    #[remote(event)]
    fn charge(&mut self) {
        self.fees += FEE.load(Ordering::Relaxed);
    }

    fn fees(&self) -> i64 {
        self.fees
    }
}

// Guarantee: A replay that gives another state than the first run is refused, and changes nothing.
#[test]
fn a_changed_helper_does_not_change_stored_events() {
    let rt = crate::embedded();
    let fees_after_load = || rt.get(Tollbooth::of(1).stop()).and_then(|_| Tollbooth::of(1).fees().get());
    rt.get([(); 3].map(|()| Tollbooth::of(1).charge())).unwrap();
    assert_eq!(fees_after_load(), Ok(30));
    FEE.store(30, Ordering::Relaxed);
    let error = fees_after_load().unwrap_err();
    assert!(error.to_string().contains("gives another state than their first run"), "{error}");
    FEE.store(10, Ordering::Relaxed);
    wait_until("the earlier code loads it", || Tollbooth::of(1).fees().get() == Ok(30));
}
