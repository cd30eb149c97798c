//! Tests of the ledger, alone and as several partitions with crashes and a network that loses, repeats and reorders.

use actinic_actors_base::sorted::{SortedMap, SortedSet};

use super::*;

type Rows = SortedMap<Vec<u8>, Vec<u8>>;

/// A partition with a disk. Its state is the list of the messages that have taken effect.
/// Changes, the end of the outbox, an effect, and the receipt to acknowledge.
type Write = (Vec<Change>, u64, Option<Bytes>, Option<Receipt>);

struct Node {
    core: LedgerCore,
    epoch: u64,
    disk: Rows,
    effects: Vec<Bytes>,
    unwritten: Vec<Write>,
}

fn apply(disk: &mut Rows, changes: Vec<Change>) {
    for change in changes {
        match change {
            Change::Put(key, value) => drop(disk.insert(key, value)),
            Change::Delete(keys) => disk.retain(|key, _| !keys.contains(key)),
        }
    }
}

/// The third byte of a simulated message chooses its lane.
fn lane(message: &[u8]) -> Lane {
    match message.get(2) {
        Some(&group @ 0..2) => Lane::Serial(group.into()),
        Some(2) => Lane::Parallel,
        _ => Lane::Exclusive,
    }
}

/// Asserts that the messages of a sender are in the order of their steps, unless their methods can overlap.
fn assert_order(effects: &[Bytes], seed: u64) {
    for (at, first) in effects.iter().enumerate() {
        for overtaken in effects[at..].iter().filter(|second| second[1] == first[1] && second[3..] < first[3..]) {
            let lanes = [lane(first), lane(overtaken)];
            assert!(!lanes.contains(&Lane::Exclusive), "seed {seed}");
            assert!(lanes[0] != lanes[1] || lanes[0] == Lane::Parallel, "seed {seed}");
        }
    }
}

fn loaded(partition: u16, epoch: u64, disk: &Rows) -> LedgerCore {
    loaded_at(0, partition, epoch, disk)
}

fn loaded_at(now: UnixMs, partition: u16, epoch: u64, disk: &Rows) -> LedgerCore {
    let mut core =
        LedgerCore::new(partition, epoch, now, |message| Addressee { entity: message[0].into(), lane: lane(message) });
    for (key, value) in disk {
        core.load(key, value, now).unwrap();
    }
    core
}

#[derive(Default)]
struct World {
    nodes: Vec<Node>,
    network: Vec<Outgoing>,
    /// The messages that are in a stored outbox, or have been.
    stored: SortedSet<Bytes>,
    now: UnixMs,
}

impl World {
    fn append(&mut self, at: usize, changes: Vec<Change>, effect: Option<Bytes>, receipt: Option<Receipt>) {
        let node = &mut self.nodes[at];
        node.unwritten.push((changes, node.core.outbox_end(), effect, receipt));
    }

    fn write(&mut self, at: usize, loses_answers: bool) {
        for (changes, end, effect, receipt) in std::mem::take(&mut self.nodes[at].unwritten) {
            for change in &changes {
                if let Change::Put(key, value) = change {
                    self.stored.extend(key.starts_with(OUTBOX).then(|| Bytes::copy_from_slice(&value[2..])));
                }
            }
            let node = &mut self.nodes[at];
            apply(&mut node.disk, changes);
            node.effects.extend(effect);
            self.network.extend(node.core.release(end));
            let Some(receipt) = receipt else { continue };
            let sender = receipt.sender as usize;
            let mut changes = Vec::new();
            let core = &mut self.nodes[sender].core;
            self.network.extend(match loses_answers {
                true if receipt.number % 3 == 0 => core.on_failed(receipt.number, Failure::Interrupted, self.now).1,
                true if receipt.number % 2 == 0 => core.on_failed(receipt.number, Failure::Unavailable, self.now).1,
                true => core.on_failed(receipt.number, Failure::OfMessage, self.now).1,
                false => core.on_delivered(receipt.number, &mut changes),
            });
            self.append(sender, changes, None, None);
        }
    }

    fn deliver(&mut self, Outgoing { receipt, message }: Outgoing) {
        let at = usize::from(message[0]);
        let mut changes = Vec::new();
        let seen = self.nodes[at].core.begin(&receipt, self.now);
        if seen == Seen::Early {
            let sender = &mut self.nodes[receipt.sender as usize].core;
            return self.network.extend(sender.on_failed(receipt.number, Failure::Unavailable, self.now).1);
        }
        let is_new = seen == Seen::Never;
        if is_new {
            self.nodes[at].core.record(&receipt, Bytes::new(), None, &mut changes);
        }
        self.append(at, changes, is_new.then_some(message), Some(receipt));
    }

    fn crash(&mut self, at: usize) {
        for receipt in std::mem::take(&mut self.nodes[at].unwritten).into_iter().filter_map(|write| write.3) {
            let sender = &mut self.nodes[receipt.sender as usize].core;
            self.network.extend(sender.on_failed(receipt.number, Failure::Unavailable, self.now).1);
        }
        let node = &mut self.nodes[at];
        node.epoch += 1;
        node.core = loaded(at as u16, node.epoch, &node.disk);
        self.network.extend(node.core.release(node.core.outbox_end()));
    }

    fn step(&mut self, random: &mut fastrand::Rng, step: u32) {
        let at = random.usize(..self.nodes.len());
        let mut changes = Vec::new();
        self.now += random.u64(..100);
        match random.u8(..20) {
            0..5 => {
                let to = random.u8(..self.nodes.len() as u8);
                self.nodes[at].core.post(
                    to.into(),
                    [&[to, at as u8, random.u8(..5)][..], &step.to_be_bytes()].concat().into(),
                    self.now,
                    &mut changes,
                );
                self.append(at, changes, None, None);
            }
            5..10 => self.write(at, random.u8(..5) == 0),
            10..17 if !self.network.is_empty() => {
                let chosen = random.usize(..self.network.len());
                let message =
                    if random.u8(..3) == 0 { self.network[chosen].clone() } else { self.network.swap_remove(chosen) };
                self.deliver(message);
            }
            17 => self.crash(at),
            _ => {
                let again = self.nodes[at].core.on_time(self.now, &mut changes);
                self.network.extend(again);
                self.append(at, changes, None, None);
            }
        }
    }
}

#[test]
fn each_stored_message_takes_effect_once_despite_crashes() {
    for seed in 0..300 {
        let node = |at| Node {
            core: loaded(at, 1, &Rows::new()),
            epoch: 1,
            disk: Rows::new(),
            effects: Vec::new(),
            unwritten: Vec::new(),
        };
        let mut world = World { nodes: (0..3).map(node).collect(), ..World::default() };
        let mut random = fastrand::Rng::with_seed(seed);
        for step in 0..400 {
            world.step(&mut random, step);
        }
        // Without a crash, only the retries can deliver the rest.
        for at in (0..3).filter(|_| seed % 2 == 0) {
            world.crash(at);
        }
        for _ in 0..50 {
            world.now += RETRY_MS.1;
            world.network.extend(world.nodes.iter_mut().flat_map(|node| node.core.on_time(world.now, &mut Vec::new())));
            for message in std::mem::take(&mut world.network) {
                world.deliver(message);
            }
            for at in 0..3 {
                world.write(at, false);
            }
        }
        for node in &world.nodes {
            assert_order(&node.effects, seed);
        }
        let mut effects: Vec<&Bytes> = world.nodes.iter().flat_map(|node| &node.effects).collect();
        effects.sort();
        assert_eq!(effects, world.stored.iter().collect::<Vec<_>>(), "seed {seed}");
        assert!(world.nodes.iter().all(|node| node.disk.keys().all(|key| key.starts_with(RECEIPT))), "seed {seed}");
    }
}

#[test]
fn receipts_below_the_floor_and_of_silent_callers_are_deleted() {
    let mut core = loaded(0, 1, &Rows::new());
    let mut disk = Rows::new();
    let caller = u128::MAX;
    for number in 0..100 {
        let receipt = Receipt {
            sender: caller,
            number,
            previous: Vec::new(),
            floor: Floor::of(
                number,
                [(3, true), (number.saturating_sub(1), false)]
                    .into_iter()
                    .filter(|(open, _)| *open == 3 && number > 4 || *open + 1 == number),
            ),
        };
        let mut changes = Vec::new();
        assert_eq!(core.begin(&receipt, 0), Seen::Never);
        assert_eq!(core.begin(&receipt, 0), Seen::Running);
        core.record(&receipt, vec![number as u8].into(), None, &mut changes);
        apply(&mut disk, changes);
    }
    // Those of the last two calls, and of call 3, which is still open.
    assert_eq!(disk.len(), 3);
    let mut core = loaded(0, 2, &disk);
    assert_eq!(
        core.begin(&Receipt { sender: caller, number: 99, floor: Floor::default(), previous: Vec::new() }, 0),
        Seen::Done(vec![99].into())
    );
    assert_eq!(
        core.begin(&Receipt { sender: caller, number: 5, floor: Floor::default(), previous: Vec::new() }, 0),
        Seen::Done(Bytes::new())
    );
    let mut changes = Vec::new();
    core.on_time(SESSION_MS, &mut changes);
    apply(&mut disk, changes);
    assert!(disk.is_empty());
}

#[test]
fn a_repeating_reminder_skips_missed_ticks_and_keeps_its_phase() {
    let mut core = loaded(0, 1, &Rows::new());
    let mut changes = Vec::new();
    core.remind("a".into(), 50, 0, "early".into(), &mut changes);
    core.remind("a".into(), 100, 30, "tick".into(), &mut changes);
    assert_eq!(core.next_due(0), 100);
    core.on_time(200, &mut changes);
    assert_eq!(core.release(core.outbox_end()).len(), 1);
    core.on_time(220, &mut changes);
    assert_eq!((core.outbox_len(), core.next_due(220)), (1, 250));
    let mut disk = Rows::new();
    apply(&mut disk, changes);
    assert_eq!(loaded_at(220, 0, 2, &disk).next_due(220), 250);
}

#[test]
fn a_far_reminder_skips_a_tick_while_the_last_one_waits() {
    const DAY_MS: u64 = 86_400_000;
    let mut core = loaded(0, 1, &Rows::new());
    let mut disk = Rows::new();
    let mut changes = Vec::new();
    core.remind("a".into(), DAY_MS, DAY_MS, "tick".into(), &mut changes);
    for day in 1..4 {
        apply(&mut disk, std::mem::take(&mut changes));
        core.reminders.on_queued(day);
        core.reminders.on_stored(day, (day - 1) * DAY_MS);
        assert_eq!(core.backlog().first_reminder, None);
        let (read, keys) = core.reminders.begin_page(day * DAY_MS).unwrap();
        for (key, value) in disk.range(keys) {
            core.reminders.load(key, value, day * DAY_MS).unwrap();
        }
        core.reminders.end_page(None, day * DAY_MS);
        core.reminders.end_read(read, day * DAY_MS);
        core.on_time(day * DAY_MS, &mut changes);
        assert_eq!((core.outbox_len(), core.backlog().first_reminder), (1, Some((day + 1) * DAY_MS)));
    }
}

#[test]
fn the_backlog_follows_failures_retries_and_late_reminders() {
    let mut core = loaded(0, 1, &Rows::new());
    let mut changes = Vec::new();
    let figures = |core: &LedgerCore| (core.backlog().waiting, core.backlog().set_aside, core.backlog().waiting_since);
    for now in [10, 20] {
        core.post(1, "a".into(), now, &mut changes);
    }
    let first = core.release(core.outbox_end())[0].receipt.number;
    assert_eq!(figures(&core), (2, 0, Some(10)));
    core.on_own_failure(
        first,
        actinic_actors_base::call_policy::CallPolicy::default().max_attempts(1),
        "no",
        30,
        &mut changes,
    );
    assert_eq!(figures(&core), (1, 1, Some(20)));
    let mut disk = Rows::new();
    apply(&mut disk, std::mem::take(&mut changes));
    assert_eq!(figures(&loaded(0, 2, &disk)), (1, 1, Some(0)));
    core.resolve(first, true, &mut changes);
    assert_eq!(figures(&core), (2, 0, Some(10)));
    for number in [first, first + 1] {
        drop(core.on_delivered(number, &mut changes));
    }
    assert_eq!(core.backlog(), Backlog::default());
    for (name, due) in [("late", 50), ("timely", 60)] {
        core.remind(name.into(), due, 0, "a".into(), &mut changes);
    }
    core.on_time(60 + LATE_MS, &mut changes);
    assert_eq!(core.backlog().late_reminders, 1);
}

#[test]
fn a_failing_message_is_retried_a_bounded_number_of_times() {
    let mut core = loaded(0, 1, &Rows::new());
    core.post(1, "poison".into(), 0, &mut Vec::new());
    let number = core.release(core.outbox_end())[0].receipt.number;
    let mut now = 0;
    let mut attempts = 1;
    while core.on_failed(number, Failure::OfMessage, now).0 {
        now += RETRY_MS.1;
        attempts += core.on_time(now, &mut Vec::new()).len();
    }
    assert_eq!((attempts, core.outbox_len(), core.is_sending()), (ATTEMPTS_MAX as usize, 1, false));
}

#[test]
fn messages_wait_in_order_for_an_unavailable_entity() {
    let mut core = loaded(0, 1, &Rows::new());
    let texts = |sent: &[Outgoing]| sent.iter().map(|outgoing| outgoing.message.clone()).collect::<Vec<_>>();
    for message in ["a1", "a2"] {
        core.post(1, message.into(), 0, &mut Vec::new());
    }
    let first = core.release(core.outbox_end());
    for sent in first.iter().rev() {
        assert!(core.on_failed(sent.receipt.number, Failure::Unavailable, 0).0);
    }
    for message in ["a3", "b1"] {
        core.post(1, message.into(), 0, &mut Vec::new());
    }
    assert_eq!(texts(&core.release(core.outbox_end())), ["b1"]);
    assert_eq!(texts(&core.on_time(RETRY_MS.1, &mut Vec::new())), ["a1"]);
    assert_eq!(texts(&core.on_delivered(first[0].receipt.number, &mut Vec::new())), ["a2", "a3"]);
}

#[test]
fn a_message_overtakes_only_one_that_has_failed_by_itself() {
    let [mut sender, mut receiver] = [0, 1].map(|partition| loaded(partition, 1, &Rows::new()));
    for message in ["a1", "a2", "b1", "b2"] {
        sender.post(1, message.into(), 0, &mut Vec::new());
    }
    let sent: Vec<_> = sender.release(sender.outbox_end()).into_iter().map(|outgoing| outgoing.receipt).collect();
    // The method of `a1` is interrupted. In its second attempt, it panics.
    assert_eq!(receiver.begin(&sent[0], 0), Seen::Never);
    receiver.forget(&sent[0], Failure::Unavailable);
    assert_eq!([1, 0].map(|at| receiver.begin(&sent[at], 0)), [Seen::Early, Seen::Never]);
    receiver.forget(&sent[0], Failure::OfMessage);
    assert_eq!([1, 3].map(|at| receiver.begin(&sent[at], 0)), [Seen::Never, Seen::Early]);
    // `b1` cannot be decoded, so it never begins.
    sender.on_failed(sent[2].number, Failure::OfMessage, 0);
    sender.on_failed(sent[3].number, Failure::Unavailable, 0);
    let again = sender.on_time(RETRY_MS.1, &mut Vec::new());
    assert_eq!(receiver.begin(&again[1].receipt, 0), Seen::Never);
}

#[test]
fn an_interrupted_reader_is_sent_early_and_with_its_followers() {
    let mut core = loaded(0, 1, &Rows::new());
    let mut now = 0;
    for message in ["a1\0", "a2\0", "a3\0"] {
        core.post(1, message.into(), 0, &mut Vec::new());
    }
    let numbers = |sent: Vec<Outgoing>| sent.iter().map(|sent| sent.receipt.number).collect::<Vec<_>>();
    let all = numbers(core.release(core.outbox_end()));
    let unordered = actinic_actors_base::call_policy::CallPolicy::default().ordered(false);
    for expected in [&all[..], &all[..], &all[1..]] {
        core.on_own_failure(all[0], unordered, "no", now, &mut Vec::new());
        for number in &all[1..] {
            drop(core.on_failed(*number, Failure::Interrupted, now));
        }
        now = core.next_due(now);
        assert_eq!(numbers(core.on_time(now, &mut Vec::new())), expected);
    }
}

#[test]
fn a_drain_waits_for_a_bounded_number_of_retries() {
    let mut core = loaded(0, 1, &Rows::new());
    for message in ["a1", "a2"] {
        core.post(1, message.into(), 0, &mut Vec::new());
    }
    let mut sent = core.release(core.outbox_end());
    let mut now = 0;
    let mut attempts = 0;
    let first = sent[0].receipt.number;
    while !sent.is_empty() {
        assert!(core.is_sending());
        for sent in &sent {
            drop(core.on_failed(sent.receipt.number, Failure::Unavailable, now));
        }
        now += RETRY_MS.1;
        attempts += 1;
        sent = core.retry_for_drain(now);
    }
    assert_eq!((attempts, core.is_sending()), (1 + DRAIN_RETRIES_MAX, false));
    // Failures from before the drain do not count.
    assert_eq!([core.begin_drain(0), core.begin_drain(0), core.is_sending()], [true, false, true]);
    assert_eq!(core.retry_for_drain(0).len(), 1);
    assert_eq!((core.on_delivered(first, &mut Vec::new()).len(), core.is_sending()), (1, true));
}

#[test]
fn a_tick_is_withdrawn_also_after_a_crash() {
    let mut core = loaded(0, 1, &Rows::new());
    let mut disk = Rows::new();
    let mut changes = Vec::new();
    for name in ["running", "waiting"] {
        core.remind(name.into(), 5, 0, name.into(), &mut changes);
    }
    core.on_time(5, &mut changes);
    apply(&mut disk, std::mem::take(&mut changes));
    let mut core = loaded(0, 2, &disk);
    let ticks = core.release(core.outbox_end());
    assert_eq!(core.begin(&ticks[0].receipt, 5), Seen::Never);
    for tick in &ticks {
        core.withdraw_ticks(&tick.message, 5, &mut changes);
    }
    apply(&mut disk, std::mem::take(&mut changes));
    let mut core = loaded(0, 3, &disk);
    let seen: Vec<_> = ticks.iter().map(|tick| core.begin(&tick.receipt, 5)).collect();
    assert_eq!(seen, [Seen::Never, Seen::Done(Bytes::new())]);
    for tick in &ticks {
        drop(core.on_delivered(tick.receipt.number, &mut changes));
    }
    apply(&mut disk, changes);
    assert!(core.outbox.ticks.is_empty() && disk.keys().all(|key| key.starts_with(RECEIPT)));
}

#[test]
fn a_period_keeps_its_pace_when_the_clock_steps_back() {
    const HOUR_MS: u64 = 3_600_000;
    let mut core = loaded(0, 1, &Rows::new());
    let mut changes = Vec::new();
    core.remind("tick".into(), 2 * HOUR_MS + 300, 300, vec![0].into(), &mut changes);
    core.remind("once".into(), 2 * HOUR_MS, 0, vec![0].into(), &mut changes);
    core.on_clock_back(HOUR_MS, HOUR_MS);
    assert_eq!(core.next_due(HOUR_MS), HOUR_MS + 301);
    let mut disk = Rows::new();
    apply(&mut disk, changes);
    assert_eq!(loaded(0, 2, &disk).next_due(0), 301);
}
