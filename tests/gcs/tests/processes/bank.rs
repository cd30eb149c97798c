//! A bank: transfers between accounts by compare-and-swap, while replicas are killed. Every reader must find the same
//! total at every moment. No acknowledged transfer may be lost, and none may be applied twice.
//!
//! A transfer consists of repeatable steps on single rows. So if a teller stops, another one can continue its transfer.
//! The steps: write the transfer; debit one account and credit the other, where each account records the transfer; mark
//! the transfer as done, which acknowledges it; remove the record from both accounts.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    thread,
};

use actinic_gcs_tests::{
    client::{Client, Unknown},
    cluster::{Cluster, Contacts},
    duration,
    rng::Rng,
    seed, trouble,
};
use bytes::Bytes;
use serde::{de::DeserializeOwned, Deserialize, Serialize};

use super::PROGRAM;

const ACCOUNTS: usize = 8;
const TELLERS: u64 = 4;
const INITIAL: i64 = 1_000;
/// The percentage of transfers during which the teller stops.
const DEATHS: u64 = 3;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Account {
    /// The number of changes, so that all versions of a row are different.
    version: u64,
    balance: i64,
    /// The transfers that have changed the balance and are still recorded.
    seen: BTreeSet<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Transfer {
    from: usize,
    to: usize,
    amount: i64,
    done: bool,
}

fn encoded(row: &impl Serialize) -> Bytes {
    serde_json::to_vec(row).unwrap().into()
}

fn decoded<T: DeserializeOwned>(row: &Bytes) -> T {
    serde_json::from_slice(row).unwrap()
}

fn account_key(account: usize) -> String {
    format!("account/{account}")
}

fn transfer_key(id: u64) -> String {
    format!("transfer/{id:016x}")
}

/// Carries out transfers.
struct Teller {
    client: Client,
}

impl Teller {
    fn new(contacts: &Contacts) -> Self {
        Self { client: Client::connect(contacts, "bank") }
    }

    /// Applies `change` to a row until it is stored. `change` returns `None` if there is nothing to do.
    fn update<T: Serialize + DeserializeOwned>(&self, key: &str, change: impl Fn(T) -> Option<T>) {
        loop {
            let row = self.client.get(key).expect("the row was put before");
            let Some(new) = change(decoded(&row)) else { return };
            // If the result is unknown, the row shows it.
            if self.client.swap(key, Some(row), Some(encoded(&new))) == Ok(true) {
                return;
            }
        }
    }

    fn book(&self, account: usize, transfer: u64, amount: i64) {
        self.update(&account_key(account), |account: Account| {
            let Account { version, balance, mut seen } = account;
            let new = seen.insert(transfer);
            new.then_some(Account { version: version + 1, balance: balance + amount, seen })
        });
    }

    fn forget(&self, account: usize, transfer: u64) {
        self.update(&account_key(account), |account: Account| {
            let Account { version, balance, mut seen } = account;
            let known = seen.remove(&transfer);
            known.then_some(Account { version: version + 1, balance, seen })
        });
    }

    /// Writes a transfer.
    fn note(&self, id: u64, transfer: &Transfer) {
        // Only this teller writes this row. If it exists, an earlier attempt was applied.
        while self.client.put_new(&transfer_key(id), encoded(transfer)) == Err(Unknown) {}
    }

    /// Carries out the first `steps` of a transfer. Returns whether it is acknowledged.
    fn carry_out(&self, id: u64, transfer: &Transfer, steps: u64) -> bool {
        let Transfer { from, to, amount, .. } = *transfer;
        if steps > 0 && !transfer.done {
            self.book(from, id, -amount);
        }
        if steps > 1 && !transfer.done {
            self.book(to, id, amount);
        }
        if steps > 2 {
            let done = |transfer: Transfer| (!transfer.done).then_some(Transfer { done: true, ..transfer });
            self.update(&transfer_key(id), done);
        }
        if steps > 3 {
            self.forget(from, id);
        }
        if steps > 4 {
            self.forget(to, id);
        }
        steps > 2
    }

    fn accounts(&self) -> Vec<Account> {
        (0..ACCOUNTS).map(|account| decoded(&self.client.get(&account_key(account)).unwrap())).collect()
    }

    fn transfer(&self, id: u64) -> Transfer {
        decoded(&self.client.get(&transfer_key(id)).expect("a transfer that an account has seen was noted"))
    }
}

/// Makes transfers until it is stopped. Returns the acknowledged ones.
fn work(contacts: &Contacts, number: u64, mut rng: Rng, stop: &AtomicBool) -> Vec<(u64, Transfer)> {
    let mut teller = Teller::new(contacts);
    let mut acknowledged = Vec::new();
    let mut count = 0;
    while !stop.load(Ordering::Relaxed) {
        count += 1;
        let id = number << 32 | count;
        let from = rng.index(ACCOUNTS);
        let to = (from + 1 + rng.index(ACCOUNTS - 1)) % ACCOUNTS;
        let transfer = Transfer { from, to, amount: 1 + rng.below(100) as i64, done: false };
        teller.note(id, &transfer);
        let dies = rng.chance(DEATHS);
        let steps = if dies { rng.below(5) } else { 5 };
        if teller.carry_out(id, &transfer, steps) {
            acknowledged.push((id, transfer));
        }
        if dies {
            teller = Teller::new(contacts);
        }
    }
    acknowledged
}

/// A consistent snapshot of all rows, if possible: two reads without a change between them.
fn snapshot(teller: &Teller) -> Option<Vec<Account>> {
    let keys: Vec<String> = (0..ACCOUNTS).map(account_key).collect();
    let first = teller.client.get_all(&keys)?;
    let second = teller.client.get_all(&keys)?;
    (first == second).then(|| first.iter().map(|row| decoded(row.as_ref().unwrap())).collect())
}

/// The total of a snapshot: the balances, and the transfers that have left one account and not reached the other.
fn money(teller: &Teller, accounts: &[Account]) -> i64 {
    let seen: BTreeSet<u64> = accounts.iter().flat_map(|account| account.seen.iter().copied()).collect();
    let on_its_way = |id: &u64| {
        let Transfer { from, to, amount, .. } = teller.transfer(*id);
        let left = accounts[from].seen.contains(id);
        let reached = accounts[to].seen.contains(id);
        // Both accounts remove records in the order in which they were added.
        if left && !reached {
            amount
        } else {
            0
        }
    };
    accounts.iter().map(|account| account.balance).sum::<i64>() + seen.iter().map(on_its_way).sum::<i64>()
}

/// Checks the total repeatedly. Returns the number of checks.
fn audit(contacts: &Contacts, stop: &AtomicBool) -> u64 {
    let teller = Teller::new(contacts);
    let mut audits = 0;
    while !stop.load(Ordering::Relaxed) {
        if let Some(accounts) = snapshot(&teller) {
            assert_eq!(money(&teller, &accounts), INITIAL * ACCOUNTS as i64, "{accounts:?}");
            audits += 1;
        }
    }
    audits
}

/// Completes the transfers of stopped tellers. Returns all transfers.
fn recover(teller: &Teller) -> BTreeMap<u64, Transfer> {
    let id = |key: &String| u64::from_str_radix(key.strip_prefix("transfer/").unwrap(), 16).unwrap();
    let ids: Vec<u64> = teller.client.keys("transfer/").iter().map(id).collect();
    for id in &ids {
        let transfer = teller.transfer(*id);
        let seen = |account: usize| {
            let account: Account = decoded(&teller.client.get(&account_key(account)).unwrap());
            account.seen.contains(id)
        };
        if !transfer.done || seen(transfer.from) || seen(transfer.to) {
            teller.carry_out(*id, &transfer, 5);
        }
    }
    ids.into_iter().map(|id| (id, teller.transfer(id))).collect()
}

// Guarantee of a replicated control store: While `kill -9` ends one, most or all replica processes, transfers by compare-and-swap are
// neither lost nor applied twice.
#[test]
fn transfers_preserve_the_total_while_replicas_are_killed() {
    let mut rng = Rng::new(seed("bank"));
    let mut cluster = Cluster::start(PROGRAM, 1);
    let contacts = cluster.contacts().clone();
    let teller = Teller::new(&contacts);
    for account in 0..ACCOUNTS {
        let row = Account { version: 0, balance: INITIAL, seen: BTreeSet::new() };
        assert_eq!(teller.client.put_new(&account_key(account), encoded(&row)), Ok(true));
    }
    let stop = AtomicBool::new(false);
    let audits = AtomicU64::new(0);
    let (troubles, acknowledged) = thread::scope(|scope| {
        let contacts = &contacts;
        let stop = &stop;
        let tellers: Vec<_> = (1..=TELLERS)
            .map(|number| (number, rng.fork()))
            .map(|(number, rng)| scope.spawn(move || work(contacts, number, rng, stop)))
            .collect();
        let auditor = scope.spawn(move || audit(contacts, stop));
        let troubles = trouble::make(&mut cluster, &mut rng, duration());
        stop.store(true, Ordering::Relaxed);
        let acknowledged: Vec<_> = tellers.into_iter().flat_map(|teller| teller.join().unwrap()).collect();
        audits.store(auditor.join().unwrap(), Ordering::Relaxed);
        (troubles, acknowledged)
    });
    drop(teller);
    // Only the data on the disks remains.
    cluster.kill(&[0, 1, 2]);
    cluster.spawn_all();
    let teller = Teller::new(&contacts);
    let before = money(&teller, &snapshot(&teller).expect("there are no other tellers"));
    assert_eq!(before, INITIAL * ACCOUNTS as i64);
    let transfers = recover(&teller);
    for (id, transfer) in &acknowledged {
        let expected = Transfer { done: true, ..transfer.clone() };
        assert_eq!(transfers.get(id), Some(&expected), "transfer {id:x} was acknowledged");
    }
    let mut balances = [INITIAL; ACCOUNTS];
    for Transfer { from, to, amount, done } in transfers.values() {
        assert!(done, "all transfers were completed");
        balances[*from] -= amount;
        balances[*to] += amount;
    }
    let accounts = teller.accounts();
    assert!(accounts.iter().all(|account| account.seen.is_empty()), "{accounts:?}");
    let found: Vec<i64> = accounts.iter().map(|account| account.balance).collect();
    assert_eq!(found, balances, "each transfer was applied once");
    let audits = audits.into_inner();
    let acknowledged = acknowledged.len();
    println!(
        "bank: {acknowledged} transfers acknowledged, {} completed for stopped tellers, {audits} audits; {troubles}",
        transfers.len() - acknowledged
    );
    assert!(acknowledged > 20 && audits > 0, "too few operations");
}
