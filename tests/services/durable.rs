//! Durable entities: their state, events, messages, reminders and versions.

use std::time::Instant;

use actinic::{
    entity::{delete_state, Stored},
    prelude::*,
    TaskErrorKind,
};
use serde::{Deserialize, Serialize};

use crate::{both, in_folder, wait_until, Notes, NotesHandle};

pub(crate) const OPENING_BALANCE: i64 = 1_000;

#[remote(durable)]
#[derive(Serialize, Deserialize)]
pub(crate) struct Account {
    balance: i64,
    /// The number of transfers that it has made, and that it has received.
    transfers: (u64, u64),
    #[serde(skip)]
    waiting: Vec<Reply<i64>>,
}

#[remote]
impl Account {
    fn new(_number: u64) -> Self {
        Self { balance: OPENING_BALANCE, transfers: (0, 0), waiting: Vec::new() }
    }

    fn deposit(&mut self, amount: i64) -> i64 {
        self.balance += amount;
        for reply in self.waiting.drain(..) {
            reply.send(self.balance);
        }
        assert!(self.balance < i64::MAX / 2, "on purpose");
        self.balance
    }

    #[remote(event)]
    fn transfer(&mut self, to: u64, amount: i64) -> i64 {
        self.balance -= amount;
        self.transfers.0 += 1;
        Account::of(to).tell().receive(amount);
        self.balance
    }

    fn receive(&mut self, amount: i64) {
        self.balance += amount;
        self.transfers.1 += 1;
    }

    fn balance(&self) -> i64 {
        self.balance
    }

    #[remote(num_returns = 1)]
    fn books(&self) -> (i64, u64, u64) {
        (self.balance, self.transfers.0, self.transfers.1)
    }

    fn next_balance(&mut self, reply: Reply<i64>) {
        self.waiting.push(reply);
    }

    fn transfer_and_panic(&mut self, to: u64) {
        self.transfer(to, 1);
        panic!("on purpose");
    }

    async fn transfer_and_wait(&mut self, to: u64, notes: NotesHandle) {
        self.transfer(to, 1);
        notes.add("waits");
        std::future::pending().await
    }

    fn transfer_with_a_handle(&mut self, to: u64, notes: NotesHandle) {
        self.balance -= 1;
        Account::of(to).tell().transfer_with_a_handle(to, notes);
    }

    fn interest_in(&mut self, delay: Duration) {
        AccountHandle::current().unwrap().remind("interest", delay).deposit(1);
    }

    fn close(&mut self) -> bool {
        delete_state()
    }
}

#[remote(durable, max_pending_calls = 5_000)]
#[derive(Serialize, Deserialize)]
pub(crate) struct Diary {
    entries: Vec<String>,
}

#[remote]
impl Diary {
    fn new(_owner: String) -> Self {
        Self { entries: Vec::new() }
    }

    #[remote(event)]
    fn write(&mut self, entry: String) {
        self.entries.push(entry);
    }

    fn dictate(&mut self, to: DiaryHandle, count: u32) {
        for number in 0..count {
            drop(to.tell().write(number.to_string()));
        }
    }

    fn entries(&self) -> Vec<String> {
        self.entries.clone()
    }
}

/// Its events depend on what its hook sets, and its mailbox is small.
#[remote(durable, max_pending_calls = 2)]
#[derive(Serialize, Deserialize)]
struct Meter {
    total: u64,
    nested: serde_json::Value,
    #[serde(skip)]
    rate: u64,
}

#[remote]
impl Meter {
    fn new(_id: u64) -> Self {
        Self { total: 0, nested: ().into(), rate: 0 }
    }

    #[hook]
    fn started(&mut self) {
        self.rate = 10;
    }

    #[remote(event)]
    fn add(&mut self, units: u64) -> u64 {
        self.total += units * self.rate;
        self.total
    }

    fn nest(&mut self, levels: u32) {
        for _ in 0..levels {
            self.nested = vec![self.nested.take()].into();
        }
    }
}

/// Version 1 had the fields `euros` and `owner`, and the events `add_euros(u64)` and `rename(String)`.
#[remote(durable, version = 2, upcast = upcast, upcast_event = upcast_event, entity_name = "Purse")]
#[derive(Serialize, Deserialize)]
struct Wallet {
    cents: u64,
    owner: String,
}

#[remote]
impl Wallet {
    fn new(_id: u64) -> Self {
        Self { cents: 0, owner: String::new() }
    }

    #[remote(event)]
    fn add_cents(&mut self, cents: u64) -> (u64, String) {
        self.cents += cents;
        (self.cents, self.owner.clone())
    }

    #[remote(event)]
    fn rename(&mut self, owner: String) {
        self.owner = owner;
    }
}

fn upcast(snapshot: Stored<'_>) -> Result<Wallet, TaskError> {
    #[derive(Deserialize)]
    struct Version1 {
        euros: u64,
        owner: String,
    }
    snapshot.decode().map(|Version1 { euros, owner }| Wallet { cents: 100 * euros, owner })
}

fn upcast_event(wallet: &mut Wallet, event: Stored<'_>) -> Result<bool, TaskError> {
    if event.method() == "add_euros" {
        wallet.cents += 100 * event.decode::<(u64,)>()?.0;
    }
    Ok(event.method() == "add_euros")
}

fn balance(number: u64) -> i64 {
    Account::of(number).balance().get().unwrap() - OPENING_BALANCE
}

both! {
    fn an_answered_change_is_the_same_after_a_load(rt: Runtime) {
        let meter = Meter::of(1);
        (1..=3).for_each(|count| assert_eq!(rt.get(meter.add(1)).unwrap(), 10 * count));
        assert!(rt.get(meter.nest(520)).unwrap_err().to_string().contains("nested"));
        rt.get(meter.stop()).unwrap();
        assert_eq!(rt.get(meter.add(0)).unwrap(), 30);
    }

    fn a_full_mailbox_refuses_no_message(rt: Runtime) {
        rt.get((0..2_000).map(|_| Meter::of(1).tell().add(1)).collect::<Vec<_>>()).unwrap();
        wait_until("all arrive", || Meter::of(1).add(0).get() == Ok(20_000));
    }

    fn durable_state_and_events_survive_a_passivation(rt: Runtime) {
        let (diary, entries) = (Diary::of("ada"), (0..1_000).map(|number| number.to_string()).collect::<Vec<_>>());
        for chunk in entries.chunks(137) {
                        for entry in chunk {
                            drop(diary.write(entry));
                        }
            rt.get(diary.stop()).unwrap();
        }
        assert_eq!(rt.get(diary.entries()).unwrap(), entries);
    }

    fn a_replayed_event_sends_no_message_again(rt: Runtime) {
        for _ in 0..5 {
            rt.get(Account::of(1).transfer(2, 10)).unwrap();
            rt.get(Account::of(1).transfer_and_panic(2)).unwrap_err();
        }
        rt.get(Account::of(1).transfer(2, 1)).unwrap();
        wait_until("the last one arrives", || balance(2) % 10 == 1);
        assert_eq!((balance(1), balance(2)), (-51, 51));
    }

    fn messages_between_two_entities_keep_their_order(rt: Runtime) {
        rt.get(Diary::of("ada").dictate(Diary::of("bob"), 500)).unwrap();
        wait_until("all arrive", || Diary::of("bob").entries().get().unwrap().len() == 500);
        assert!(rt.get(Diary::of("bob").entries()).unwrap().iter().map(|entry| entry.parse::<u32>().unwrap()).eq(0..500));
    }

    // Guarantee: A durable call that panics, is cancelled or cannot be stored has no effect.
    // Also tested by `a_state_too_large_for_the_storage_is_refused`, `a_publication_is_part_of_the_write_of_a_durable_call`,
    // `an_ack_is_part_of_the_write_of_a_durable_call`.
    fn a_call_that_does_not_complete_has_no_effect(rt: Runtime) {
        let (account, notes) = (Account::of(1), Notes::remote());
        account.deposit(5);
        rt.get(account.transfer_and_panic(2)).unwrap_err();
        let waits = account.transfer_and_wait(2, &notes);
        notes.wait_for(1);
        rt.cancel(&waits);
        assert!(rt.get(waits).unwrap_err().is_cancelled());
        assert!(rt.get(account.transfer_with_a_handle(2, notes)).unwrap_err().to_string().contains("cannot be stored"));
        rt.get(account.transfer(2, 100)).unwrap();
        wait_until("the transfer arrives", || balance(2) >= 100);
        assert_eq!((balance(1), balance(2)), (-95, 100));
    }

    fn a_reply_of_a_call_that_is_rolled_back_fails(rt: Runtime) {
        let account = Account::of(1);
        let (next, _) = (account.next_balance(), account.deposit(1));
        assert_eq!(rt.get(next).unwrap(), OPENING_BALANCE + 1);
        let (next, _) = (account.next_balance(), account.deposit(i64::MAX / 2));
        assert!(matches!(rt.get(next).unwrap_err().kind(), TaskErrorKind::ActorUnavailable { .. }));
    }

    fn a_state_too_large_for_the_storage_is_refused(rt: Runtime) {
        let diary = Diary::of("ada");
        diary.write("short");
        assert!(matches!(rt.get(diary.write("x".repeat(2 << 20))).unwrap_err().kind(), TaskErrorKind::LimitExceeded { .. }));
        assert_eq!(rt.get(diary.entries()).unwrap(), ["short"]);
    }

    fn deleted_state_begins_anew(rt: Runtime) {
        let account = Account::of(1);
        assert!(rt.get((account.deposit(5), account.close())).unwrap().1 && !delete_state());
        assert_eq!(balance(1), 0);
                rt.get(account.stop()).unwrap();

        assert_eq!(balance(1), 0);
    }

    // Guarantee: A reminder fires once, not early, and also after a restart.
    // Also tested by `reminders_survive_a_restart`.
    fn reminders_are_replaced_repeated_and_cancelled(rt: Runtime) {
        let (began, delay) = (Instant::now(), Duration::from_millis(300));
        Account::of(1).remind("interest", Duration::from_secs(3_600)).deposit(1_000);
        rt.get(Account::of(1).interest_in(delay)).unwrap();
        rt.get(Account::of(2).remind_every("fee", Duration::from_millis(10)).deposit(-1)).unwrap();
        wait_until("both fire", || balance(1) != 0 && balance(2) < -3);
        assert!(began.elapsed() >= delay && balance(1) == 1);
        rt.get(Account::of(2).cancel_reminder("fee")).unwrap();
        rt.get(Account::of(2).remind("end", Duration::from_millis(100)).deposit(1_000_000)).unwrap();
        wait_until("a later one fires", || balance(2) > 0);
        let settled = balance(2);
        rt.get(Account::of(2).remind("end", Duration::from_millis(100)).deposit(1)).unwrap();
        wait_until("another one fires", || balance(2) != settled);
        assert_eq!(balance(2), settled + 1);
    }
}

#[test]
fn reminders_survive_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let rt = in_folder(folder.path());
    let set = |number| Account::of(number).remind("once", Duration::from_millis(500)).deposit(1);
    rt.get((0..2_000).map(set).collect::<Vec<_>>()).unwrap();
    drop(rt);
    let _rt = in_folder(folder.path());
    wait_until("each has fired", || (0..2_000).all(|number| balance(number) > 0));
    assert!((0..2_000).all(|number| balance(number) == 1));
}

#[test]
fn the_journal_of_an_earlier_version_is_upcast() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("default.sqlite"), include_bytes!("version_1.sqlite")).unwrap();
    for cents in [1_801, 1_802] {
        let rt = in_folder(folder.path());
        // The reminders of version 1 are overdue: `add_euros(3)`, and then `rename`.
        wait_until("it fires", || rt.get(Wallet::of(7).add_cents(0)).unwrap().1 == "Countess");
        assert_eq!(rt.get(Wallet::of(7).add_cents(1)).unwrap().0, cents);
    }
}

/// Its constructor sets a timer, which keeps a clone of [`METRONOME_TIMERS`].
#[remote(durable)]
#[derive(Serialize, Deserialize)]
struct Metronome {
    #[serde(skip)]
    has_started: bool,
}

static METRONOME_TIMERS: std::sync::LazyLock<std::sync::Arc<()>> = std::sync::LazyLock::new(Default::default);

#[remote]
impl Metronome {
    fn new(_id: u64) -> Self {
        let counted = METRONOME_TIMERS.clone();
        MetronomeHandle::current().unwrap().every(Duration::from_secs(3_600), move |_| drop(counted.clone()));
        Self { has_started: false }
    }

    #[hook]
    fn started(&mut self) {
        self.has_started = true;
    }

    fn timers(&mut self) -> usize {
        assert!(self.has_started);
        std::sync::Arc::strong_count(&METRONOME_TIMERS) - 1
    }

    fn delete(&mut self) {
        delete_state();
    }

    fn crash(&mut self) {
        panic!("on purpose");
    }
}

both! {
    fn a_constructors_timer_exists_once_after_deletes_and_panics(rt: Runtime) {
        let metronome = Metronome::of(1);
        for _ in 0..2 {
            assert_eq!(rt.get(metronome.timers()).unwrap(), 1);
            rt.get(metronome.crash()).unwrap_err();
            assert_eq!(rt.get(metronome.timers()).unwrap(), 1);
            rt.get(metronome.delete()).unwrap();
        }
    }
}

#[remote]
fn late_amount() -> i64 {
    std::thread::sleep(Duration::from_millis(200));
    1
}

#[test]
fn a_driver_that_returns_delivers_its_calls_to_durable_entities() {
    let (cluster, _rt) = crate::modes::cluster(&[&[("CPU", 2.0)]]);
    let other = Runtime::builder().address(cluster.address());
    let leave = move || {
        let _rt = other.init().unwrap();
        Account::of(1).deposit(late_amount.remote());
        for _ in 1..20 {
            drop(Account::of(1).deposit(1));
        }
    };
    std::thread::spawn(leave).join().unwrap();
    assert_eq!(Account::of(1).deposit(0).get(), Ok(OPENING_BALANCE + 20));
}
