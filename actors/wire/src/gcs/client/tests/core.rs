//! Tests of the client's core against shard cores, without a runtime.

use actinic_gcs::{
    shard::{Change, Filter, Request, SubscriptionId},
    spec::CheckpointState,
    tables::{
        HistoryWrite, KeyValueRead, KeyValueWrite, NodeWrite, ObjectRead, ObjectWrite, PageRequest, TaskRead, TaskWrite,
    },
    NodeId, ObjectId,
};
use bytes::Bytes;

use super::*;
use crate::gcs::client::{
    core::{ClientCore, ClientEffect, ATTEMPTS_MAX, RETRY_AFTER_MS, SPAN_MAX, VALUE_BYTES_MAX, WINDOW},
    GcsError,
};

struct Cluster {
    client: ClientCore<u64>,
    shards: Vec<ShardCore<MemoryStore>>,
    effects: Vec<ClientEffect<u64>>,
}

impl Cluster {
    fn new(shards: usize) -> Self {
        let cores = (0..shards).map(|_| shard()).collect();
        Self { client: ClientCore::new(shards), shards: cores, effects: Vec::new() }
    }

    fn run(&mut self) {
        while !self.step().is_empty() {}
    }

    /// Exchanges messages with all shards once. Returns what was sent.
    fn step(&mut self) -> Vec<(usize, Vec<Frame>)> {
        let sent = self.client.frames(Millis(0));
        for (shard, frames) in sent.clone() {
            self.deliver(Millis(0), shard, frames);
        }
        sent
    }

    /// Passes the frames to a shard, and its answers to the client.
    fn deliver(&mut self, now: Millis, shard: usize, frames: Vec<Frame>) {
        for frame in frames {
            for said in answer(&mut self.shards[shard], frame) {
                self.client.on_answer(now, shard, said, &mut self.effects);
            }
        }
    }

    fn outcome(&mut self, waiter: u64) -> Result<Reply, GcsError> {
        let is_outcome = |effect: &ClientEffect<u64>| match effect {
            ClientEffect::Done { waiter: found, .. } => *found == waiter,
            _ => false,
        };
        let at = self.effects.iter().position(is_outcome).expect("an outcome");
        let ClientEffect::Done { outcome, .. } = self.effects.remove(at) else { panic!("it is one") };
        outcome
    }

    fn changes(&mut self) -> Vec<Change> {
        let change = |effect| match effect {
            ClientEffect::Changed { change, .. } => Some(change),
            _ => None,
        };
        self.effects.drain(..).filter_map(change).collect()
    }
}

fn put(key: &str) -> Write {
    let key = Bytes::copy_from_slice(key.as_bytes());
    let value = Bytes::from_static(b"value");
    KeyValueWrite::Put { namespace: "default".into(), key, value, overwrite: true }.into()
}

fn numbers(sent: &[(usize, Vec<Frame>)]) -> Vec<u64> {
    let number = |frame: &Frame| match frame {
        Frame::Request { request, .. } => Some(request.0),
        _ => None,
    };
    sent.iter().flat_map(|(_, frames)| frames).filter_map(number).collect()
}

#[test]
fn a_listing_of_all_shards_gives_every_key_once_and_in_order() {
    let mut cluster = Cluster::new(5);
    let keys: Vec<String> = (0..100).map(|n| format!("{n:03}")).collect();
    for key in &keys {
        cluster.client.write(put(key), 0);
    }
    cluster.run();
    assert!(cluster.shards.iter().all(|shard| shard.applied() > 0), "keys are spread");
    let mut seen = Vec::new();
    let mut after = None;
    loop {
        let page = PageRequest { after, limit: 7 };
        let read = KeyValueRead::List { namespace: "default".into(), prefix: Bytes::new(), page };
        cluster.client.read(read.into(), 1);
        cluster.run();
        let Ok(Reply::Keys(page)) = cluster.outcome(1) else { panic!("no keys") };
        assert!(page.items.len() <= 7);
        seen.extend(page.items);
        after = page.next;
        if after.is_none() {
            break;
        }
    }
    assert_eq!(seen, keys);
}

#[test]
fn a_batch_of_tasks_is_split_by_shard_and_answered_once() {
    let mut cluster = Cluster::new(4);
    let tasks = (0..64).map(|n| TaskId::driver(JobId(1)).child(n)).collect();
    cluster.client.write(TaskWrite::Delete(tasks).into(), 9);
    assert_eq!(cluster.step().len(), 4);
    assert_eq!(cluster.outcome(9), Ok(Reply::Done));
    assert!(cluster.effects.is_empty());
    cluster.client.write(TaskWrite::Delete(Vec::new()).into(), 9);
    cluster.run();
    assert_eq!(cluster.outcome(9), Ok(Reply::Done));
}

#[test]
fn a_retry_has_the_original_number_and_is_applied_once() {
    let mut cluster = Cluster::new(1);
    cluster.client.write(put("a"), 3);
    let lost = cluster.client.frames(Millis(0));
    answer(&mut cluster.shards[0], lost[0].1[0].clone());
    cluster.client.on_tick(Millis(RETRY_AFTER_MS - 1), &mut cluster.effects);
    assert!(cluster.client.frames(Millis(RETRY_AFTER_MS - 1)).is_empty());
    cluster.client.on_tick(Millis(RETRY_AFTER_MS), &mut cluster.effects);
    let again = cluster.step();
    assert_eq!(numbers(&again), numbers(&lost));
    assert_eq!(cluster.outcome(3), Ok(Reply::Stored(true)));
    assert_eq!(cluster.shards[0].applied(), 1);
}

#[test]
fn requests_to_a_silent_shard_time_out() {
    let mut cluster = Cluster::new(1);
    cluster.client.write(put("a"), 3);
    for attempt in 0..ATTEMPTS_MAX {
        let now = Millis(u64::from(attempt) * RETRY_AFTER_MS);
        cluster.client.on_tick(now, &mut cluster.effects);
        assert_eq!(numbers(&cluster.client.frames(now)), [1]);
    }
    cluster.client.on_tick(Millis(u64::from(ATTEMPTS_MAX) * RETRY_AFTER_MS), &mut cluster.effects);
    assert_eq!(cluster.outcome(3), Err(GcsError::Unavailable { attempts: ATTEMPTS_MAX }));
    assert_eq!(cluster.client.unanswered(), 0);
}

// Guarantee: Records of states, such as the death of an actor, are sent to the control store until it answers, however long it has no
// leader.
#[test]
fn a_record_is_sent_until_it_is_answered() {
    let mut cluster = Cluster::new(1);
    cluster.client.record(put("a"), 3);
    let mut sent = cluster.client.frames(Millis(0));
    for now in (0..=60_000).step_by(RETRY_AFTER_MS as usize).skip(1) {
        cluster.client.on_tick(Millis(now), &mut cluster.effects);
        sent = cluster.client.frames(Millis(now));
        assert_eq!((numbers(&sent), cluster.effects.len()), (vec![1], 0), "after {now} ms");
    }
    let (shard, last_attempt) = sent.remove(0);
    cluster.deliver(Millis(60_000), shard, last_attempt);
    assert_eq!(cluster.outcome(3), Ok(Reply::Stored(true)));
    assert_eq!(cluster.client.unanswered(), 0);
}

#[test]
fn a_caller_does_not_wait_for_ever_behind_records() {
    let mut cluster = Cluster::new(1);
    for _ in 0..=WINDOW as u64 {
        cluster.client.record(put("a"), 0);
    }
    cluster.client.write(put("b"), 1);
    for attempt in 0..ATTEMPTS_MAX {
        assert!(cluster.effects.is_empty());
        let now = Millis(u64::from(attempt) * RETRY_AFTER_MS);
        cluster.client.on_tick(now, &mut cluster.effects);
        cluster.client.frames(now);
    }
    assert_eq!(cluster.outcome(1), Err(GcsError::Unavailable { attempts: ATTEMPTS_MAX }));
    cluster.client.on_answer(Millis(0), 0, AnswerFrame::Reopened, &mut cluster.effects);
    cluster.run();
    assert_eq!((cluster.effects.len(), cluster.client.unanswered()), (WINDOW + 1, 0), "no record is lost");
}

#[test]
fn a_shard_is_sent_no_more_than_its_window() {
    let mut cluster = Cluster::new(1);
    let count = 3 * WINDOW as u64;
    for n in 0..count {
        cluster.client.write(put("a"), n);
    }
    let first = cluster.client.frames(Millis(0));
    assert_eq!(numbers(&first).len(), WINDOW);
    assert!(cluster.client.frames(Millis(0)).is_empty());
    for (shard, frames) in first {
        cluster.deliver(Millis(0), shard, frames);
    }
    cluster.run();
    assert_eq!(cluster.effects.len() as u64, count);
}

#[test]
fn large_values_are_sent_after_each_other() {
    let mut cluster = Cluster::new(1);
    let value = Bytes::from(vec![0; 1 << 20]);
    for n in 0..100_u64 {
        let key = Bytes::from(n.to_be_bytes().to_vec());
        let write = KeyValueWrite::Put { namespace: "".into(), key, value: value.clone(), overwrite: true };
        cluster.client.write(write.into(), n);
    }
    let mut most = 0;
    loop {
        let sent = numbers(&cluster.step()).len();
        if sent == 0 {
            break;
        }
        most = sent.max(most);
    }
    assert_eq!(most * value.len(), VALUE_BYTES_MAX);
    assert_eq!(cluster.effects.len(), 100);
}

#[test]
fn a_reopened_shard_loses_no_change_and_no_request() {
    let mut cluster = Cluster::new(1);
    cluster.client.subscribe(SubscriptionId(1), Filter::values("default", b""));
    cluster.client.write(put("a"), 0);
    cluster.run();
    assert_eq!(cluster.changes().len(), 1);
    // The first write is applied, but its answer and its change are lost with the shard. The second never arrives.
    cluster.client.write(put("b"), 1);
    cluster.client.write(put("c"), 2);
    let lost = cluster.client.frames(Millis(0));
    answer(&mut cluster.shards[0], lost[0].1[0].clone());
    let store = cluster.shards.remove(0).into_store();
    cluster.shards.push(ShardCore::open(store, ShardLimits::default()).unwrap());
    cluster.client.on_answer(Millis(0), 0, AnswerFrame::Reopened, &mut cluster.effects);
    cluster.run();
    assert_eq!(cluster.outcome(1), Ok(Reply::Stored(true)));
    assert_eq!(cluster.outcome(2), Ok(Reply::Stored(true)));
    let sequences: Vec<u64> = cluster.changes().iter().map(|change| change.sequence).collect();
    assert_eq!(sequences, [2, 3]);
}

#[test]
fn a_subscription_receives_changes_of_all_shards_until_it_ends() {
    let mut cluster = Cluster::new(3);
    cluster.client.subscribe(SubscriptionId(1), Filter::values("default", b""));
    for n in 0..30 {
        cluster.client.write(put(&n.to_string()), n);
    }
    cluster.run();
    assert_eq!(cluster.changes().len(), 30);
    cluster.client.unsubscribe(SubscriptionId(1));
    cluster.client.write(put("later"), 0);
    cluster.run();
    assert!(cluster.changes().is_empty());
}

#[test]
fn a_read_of_many_ids_keeps_their_order_across_shards() {
    let mut cluster = Cluster::new(4);
    let objects: Vec<ObjectId> =
        (0..100).map(|n| ObjectId { task: TaskId::driver(JobId(1)).child(n), index: 0 }).collect();
    for (n, object) in objects.iter().enumerate().filter(|(n, _)| n % 3 > 0) {
        cluster.client.write(ObjectWrite::SetSize { object: *object, size_bytes: n as u64 }.into(), 0);
    }
    cluster.run();
    cluster.effects.clear();
    // An id that is requested twice is answered twice.
    let asked: Vec<ObjectId> = objects.iter().rev().chain(&objects[..5]).copied().collect();
    cluster.client.read(ObjectRead::Get(asked.clone()).into(), 7);
    assert_eq!(cluster.step().len(), 4, "one request for each shard");
    let Ok(Reply::Objects(found)) = cluster.outcome(7) else { panic!("no objects") };
    assert!(cluster.effects.is_empty());
    let sizes: Vec<_> = found.into_iter().map(|info| info.map(|info| (info.id, info.size_bytes))).collect();
    let size = |object: &ObjectId| {
        let n = objects.iter().position(|other| other == object).unwrap();
        (n % 3 > 0).then_some((*object, Some(n as u64)))
    };
    assert_eq!(sizes, asked.iter().map(size).collect::<Vec<_>>());
    let tasks = objects.iter().map(|object| object.task).collect::<Vec<_>>();
    cluster.client.read(TaskRead::Get(tasks).into(), 8);
    cluster.run();
    assert_eq!(cluster.outcome(8), Ok(Reply::Tasks(vec![None; 100])));
}

#[test]
fn one_unanswered_part_fails_the_whole_read() {
    let mut cluster = Cluster::new(2);
    let tasks = (0..20).map(|n| TaskId::driver(JobId(1)).child(n)).collect();
    cluster.client.read(TaskRead::Get(tasks).into(), 7);
    let sent = cluster.client.frames(Millis(0));
    let (shard, first_part) = sent[0].clone();
    cluster.deliver(Millis(0), shard, first_part);
    assert!(cluster.effects.is_empty());
    for attempt in 1..=ATTEMPTS_MAX {
        cluster.client.on_tick(Millis(u64::from(attempt) * RETRY_AFTER_MS), &mut cluster.effects);
    }
    assert_eq!(cluster.outcome(7), Err(GcsError::Unavailable { attempts: ATTEMPTS_MAX }));
}

#[test]
fn an_unanswered_request_stays_within_the_shard_s_window() {
    let mut cluster = Cluster::new(1);
    for n in 0..2 * SPAN_MAX {
        cluster.client.write(put("a"), n);
    }
    let mut sent = cluster.client.frames(Millis(0)).remove(0).1;
    // The first request never arrives; all others are answered.
    let lost = sent.remove(0);
    while !sent.is_empty() {
        cluster.deliver(Millis(0), 0, sent);
        sent = cluster.client.frames(Millis(0)).pop().map(|(_, frames)| frames).unwrap_or_default();
    }
    assert_eq!(cluster.shards[0].applied(), SPAN_MAX - 1);
    cluster.deliver(Millis(0), 0, vec![lost]);
    assert_eq!(cluster.outcome(0), Ok(Reply::Stored(true)));
    cluster.run();
    assert_eq!(cluster.shards[0].applied(), 2 * SPAN_MAX);
    assert_eq!(cluster.client.unanswered(), 0);
}

/// The numbers of the subscriptions in these frames.
fn subscribed(sent: &[(usize, Vec<Frame>)]) -> Vec<(SubscriptionId, Option<u64>)> {
    let number = |frame: &Frame| match frame {
        Frame::Subscribe { subscription, from, .. } => Some((*subscription, *from)),
        _ => None,
    };
    sent.iter().flat_map(|(_, frames)| frames).filter_map(number).collect()
}

// Guarantee of a replicated control store: A subscriber ignores late messages from an earlier connection.
#[test]
fn messages_of_an_older_connection_are_ignored() {
    let mut cluster = Cluster::new(1);
    cluster.client.subscribe(SubscriptionId(1), Filter::values("default", b""));
    let first = cluster.step();
    for n in 1..=3 {
        cluster.client.write(put("a"), n);
    }
    let lost = cluster.client.frames(Millis(0));
    let mut told: Vec<AnswerFrame> =
        lost[0].1.iter().flat_map(|frame| answer(&mut cluster.shards[0], frame.clone())).collect();
    // The first two changes are lost with the connection. The third arrives late.
    let late = told.pop().unwrap();
    assert!(matches!(&late, AnswerFrame::Change { change, .. } if change.sequence == 3), "{late:?}");
    cluster.client.on_answer(Millis(0), 0, AnswerFrame::Reopened, &mut cluster.effects);
    cluster.client.on_answer(Millis(0), 0, late, &mut cluster.effects);
    let renewed = cluster.client.frames(Millis(0));
    // The connection fails again before anything has arrived.
    cluster.client.on_answer(Millis(0), 0, AnswerFrame::Reopened, &mut cluster.effects);
    assert!(cluster.changes().is_empty());
    let again = cluster.step();
    assert_eq!([subscribed(&first).len(), subscribed(&renewed).len(), subscribed(&again).len()], [1, 1, 1]);
    let (first, _) = subscribed(&first)[0];
    let (second, second_from) = subscribed(&renewed)[0];
    let (third, third_from) = subscribed(&again)[0];
    assert!(first != second && second != third && first != third, "each has a number of its own");
    assert_eq!((second_from, third_from), (Some(0), Some(0)), "it continues after the latest received change");
    // A key that has changed three times is reported once, with its current value.
    let sequences: Vec<u64> = cluster.changes().iter().map(|change| change.sequence).collect();
    assert_eq!(sequences, [3]);
}

#[test]
fn a_queued_subscription_is_sent_once_to_a_reopened_shard() {
    let mut cluster = Cluster::new(1);
    cluster.client.subscribe(SubscriptionId(1), Filter::values("default", b"a"));
    cluster.client.subscribe(SubscriptionId(2), Filter::values("default", b"b"));
    cluster.client.unsubscribe(SubscriptionId(2));
    cluster.client.on_answer(Millis(0), 0, AnswerFrame::Reopened, &mut cluster.effects);
    cluster.client.on_answer(Millis(0), 0, AnswerFrame::Reopened, &mut cluster.effects);
    let sent = cluster.client.frames(Millis(0));
    assert_eq!(sent[0].1.len(), 1, "{sent:?}");
    assert_eq!(subscribed(&sent).len(), 1);
}

#[test]
fn a_heartbeat_overtakes_waiting_requests_and_a_checkpoint_replaces_an_older_one() {
    let mut client = ClientCore::<u64>::new(1);
    for number in 0..10 {
        let state = CheckpointState::Inline(Bytes::copy_from_slice(&[number]));
        let checkpoint = HistoryWrite::Checkpoint { actor: ActorId(7), incarnation: 1, through: 0, state };
        client.record(checkpoint.into(), 0);
        client.record(put("key"), 0);
    }
    client.write(NodeWrite::Heartbeat { node: NodeId(1), lease_ms: 10 }.into(), 1);
    let (_, frames) = client.frames(Millis(0)).remove(0);
    let writes: Vec<&Write> = frames
        .iter()
        .filter_map(|frame| match frame {
            Frame::Request { what, .. } => match &**what {
                Request::Write(write) => Some(write),
                Request::Read(_) => None,
            },
            _ => None,
        })
        .collect();
    assert_eq!(writes.len(), 12);
    assert!(matches!(writes[0], Write::Node(NodeWrite::Heartbeat { .. })));
    let Write::History(HistoryWrite::Checkpoint { state: CheckpointState::Inline(state), .. }) = writes[1] else {
        panic!("{:?}", writes[1])
    };
    assert_eq!(state[..], [9]);
}
