//! The rules of `docs/reference/entities.md`, checked together in each run.

use actinic::{
    prelude::*,
    simulation::{shared, Simulation},
    topic::DurableTopic,
    workflow::Status,
    TaskErrorKind,
};
use futures::{future::join_all, join, StreamExt};
use tokio::time::sleep;

use crate::program::{order, witness, Account, Began, Cache, Subscription, DAY};

const ACCOUNTS: u64 = 4;
const ROUNDS: u64 = 6;

async fn rest(sim: &Simulation) {
    sleep(Duration::from_millis(sim.random(0..300))).await;
}

/// Returns the number of units of each transfer.
async fn deposit_and_transfer(sim: &Simulation) -> Vec<u64> {
    let mut counts = Vec::new();
    for round in 0..ROUNDS {
        let [from, to, count] = [0..ACCOUNTS, 0..ACCOUNTS, 1..5].map(|range| sim.random(range));
        let account = || Account::of(from).idempotent(format!("round {round}"));
        sim.until_ok(|| async { account().deposit(100).await }).await;
        sim.until_ok(|| async { account().transfer(to, count).await }).await;
        counts.push(count);
        rest(sim).await;
    }
    counts
}

/// Calls without a key, three at a time. Returns for each mark whether it has certainly taken effect, or certainly not.
async fn mark(sim: &Simulation) -> Vec<(u64, Option<bool>)> {
    let mut outcomes = Vec::new();
    for round in 0..ROUNDS {
        let marks = 3 * round..3 * round + 3;
        let calls = async { join_all(marks.clone().map(|mark| Account::of(0_u64).mark(mark))).await };
        let results = sim.request(calls).await;
        let outcome = |mark: u64| match &results.as_ref().ok()?[(mark % 3) as usize] {
            Ok(()) => Some(true),
            Err(error) => error.is_safe_to_retry().then_some(false),
        };
        outcomes.extend(marks.map(|mark| (mark, outcome(mark))));
        rest(sim).await;
    }
    outcomes
}

async fn touch_caches(sim: &Simulation) {
    let touch = |start| async move {
        sleep(Duration::from_millis(start)).await;
        let key = sim.random(0..2);
        drop(sim.request(async { join_all([(); 3].map(|()| Cache::of(key).touch())).await }).await);
    };
    join_all((0..2 * ROUNDS).map(|round| touch(round * 250))).await;
}

async fn pay_and_order(sim: &Simulation) {
    sim.until_ok(|| async { Account::of(1_u64).idempotent("payment").pay("payment".to_owned()).await }).await;
    for id in 0..2_u64 {
        sim.until_ok(|| async { order(id.to_string()).start(id).await }).await;
    }
    sim.until_ok(|| async { order("0").signal("packed", ()).await }).await;
}

/// Returns the alarms that must ring.
async fn set_alarms(sim: &Simulation) -> Vec<u64> {
    let mut rung = Vec::new();
    for number in 0..3 {
        let subscription = || Subscription::of(0_u64).idempotent(number.to_string());
        let delay = Duration::from_millis(sim.random(0..250));
        sim.until_ok(|| async { subscription().set_alarm(number, delay).await }).await;
        if number == 0 || !sim.until_ok(|| async { subscription().cancel_alarm(number).await }).await {
            rung.push(number);
        }
    }
    rung
}

async fn published(count: usize) -> actinic::Result<Vec<u64>> {
    let subscription = DurableTopic::<u64>::new("transfers").subscribe_async("audit").await?;
    Ok(subscription.take(count).collect::<Vec<_>>().await.into_iter().collect::<Result<_, _>>()?)
}

fn check_transfers(accounts: &[Account]) {
    assert_eq!(
        accounts.iter().map(|account| account.balance).sum::<i64>(),
        100 * ROUNDS as i64,
        "money is lost or made"
    );
    for (from, sender) in (0..).zip(accounts) {
        for (to, count) in &sender.sent {
            let received = accounts[*to as usize].received.get(&from).cloned().unwrap_or_default();
            assert_eq!(received, (1..=*count).collect::<Vec<_>>(), "messages take effect once, and in their order");
        }
    }
}

fn check_marks(stored: &[u64], outcomes: &[(u64, Option<bool>)]) {
    for (mark, has_run) in outcomes {
        let count = stored.iter().filter(|stored| *stored == mark).count();
        assert!(count <= 1, "call {mark} has taken effect twice");
        assert!(has_run.is_none_or(|has_run| has_run == (count == 1)), "the answer of call {mark} is wrong");
    }
    let answered: Vec<_> = stored.iter().filter(|mark| outcomes.contains(&(**mark, Some(true)))).collect();
    assert!(answered.is_sorted(), "calls have changed their order: {stored:?}");
}

// Guarantee: Under crashes, pauses, cuts, drains and storage faults, calls, messages, reminders, topics and workflows keep their rules.
// Also tested by `a_single_replica_keeps_the_books`, `thirty_days_have_thirty_daily_reminders`.
#[actinic::test(seeds = 60)]
async fn entities_keep_their_rules_under_faults(sim: Simulation) {
    shared::<Began>().unwrap();
    let (mut counts, marks, (), (), alarms) =
        join!(deposit_and_transfer(&sim), mark(&sim), touch_caches(&sim), pay_and_order(&sim), set_alarms(&sim));
    // A reader keeps activating the subscription, which must not postpone its bill.
    for _ in 0..3 {
        sleep(DAY * 2 / 5).await;
        sim.until_ok(|| async { Subscription::of(0_u64).state().await }).await;
    }
    sim.heal().await;

    // After the faults, each request succeeds at once.
    let accounts = async { join_all((0..ACCOUNTS).map(|id| Account::of(id).state())).await };
    let accounts: Vec<Account> = sim.request(accounts).await.unwrap().into_iter().map(Result::unwrap).collect();
    check_transfers(&accounts);
    check_marks(&accounts[0].marks, &marks);
    let mut messages = sim.request(published(counts.len())).await.unwrap().unwrap();
    messages.sort_unstable();
    counts.sort_unstable();
    assert_eq!(messages, counts, "each publication arrives once");
    let mut subscription = sim.request(async { Subscription::of(0_u64).state().await }).await.unwrap().unwrap();
    subscription.alarms.sort_unstable();
    assert_eq!(subscription.alarms, alarms, "an alarm rings once, unless it is cancelled");
    assert_eq!(subscription.bills, 1, "a periodic reminder keeps its due time");
    let orders = sim.request(async { join!(async { order("0").status().await }, async { order("1").status().await }) });
    assert_eq!(orders.await.unwrap(), (Ok(Status::Done(true)), Ok(Status::Done(false))));
    witness(|witness| {
        assert_eq!(witness.violations, [""; 0]);
        let charges: Vec<_> = witness.charges.iter().map(|(purpose, keys)| (purpose.as_str(), keys.len())).collect();
        assert_eq!(charges, [("order 0", 1), ("order 1", 1), ("payment", 1), ("refund 1", 1)]);
    });
    assert_eq!(accounts[1].payments, 1);
}

#[actinic::test(seeds = 5)]
async fn thirty_days_have_thirty_daily_reminders(sim: Simulation) {
    sim.until_ok(|| async { Subscription::of(0_u64).state().await }).await;
    sleep(30 * DAY + DAY / 2).await;
    assert_eq!(sim.until_ok(|| async { Subscription::of(0_u64).state().await }).await.bills, 30);
}

#[actinic::test(seeds = 10, replicas = 1)]
async fn a_single_replica_keeps_the_books(sim: Simulation) {
    deposit_and_transfer(&sim).await;
    sim.heal().await;
    let state = |id| sim.until_ok(move || async move { Account::of(id).state().await });
    check_transfers(&join_all((0..ACCOUNTS).map(state)).await);
}

// Guarantee: A cycle of calls between replicas gives `Deadlock`.
#[actinic::test(seeds = 10)]
async fn entities_that_await_each_other_get_a_deadlock(sim: Simulation) {
    sim.heal().await;
    let ids = [0; 3].map(|_| sim.random(0..1 << 40));
    let start = sim.elapsed();
    let ask = |at: usize| sim.request(async move { Account::of(ids[at]).ask(ids[(at + 1) % 3]).await });
    let errors: Vec<_> = join_all((0..3).map(ask)).await.into_iter().filter_map(|asked| asked.unwrap().err()).collect();
    assert!(
        matches!(&errors[..], [only] if matches!(only.origin().kind(), TaskErrorKind::Deadlock { .. })),
        "{errors:?}"
    );
    assert!(sim.elapsed() - start < Duration::from_secs(10));
}
