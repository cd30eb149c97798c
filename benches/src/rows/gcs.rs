//! The control store: writes and reads of one client. The rows vary the number of pending requests (256 or one), the number of replicas
//! (one or three), and the durability.
//!
//! The replicas are servers in this process, connected as in a cluster: each has its own threads, its RocksDB and its TCP
//! connections over loopback. Values have 128 bytes.

use std::time::Instant;

use actinic_gcs::replica::ReplicaWork;
use actinic_gcs::shard::Request;
use actinic_gcs::store::Durability;
use actinic_gcs::tables::{KeyValueRead, KeyValueWrite, Reply};

use crate::floors::{each, rate, redis, rocks};
use crate::gcs_group::{on_disk, Group};
use crate::row::{Ctx, Goal, Measure, Outcome, Reference, Row, Unit};

const IN_FLIGHT: usize = 256;
const WRITES: usize = 50_000;
const READS: usize = 200_000;
const ONE_BY_ONE: usize = 1_000;

pub(super) fn rows() -> Vec<Row> {
    use Durability::{Buffered, Fsync, Memory};

    let writes_goal = Goal { text: "100 k/s", figure: Some(1e5), ..Goal::NONE };
    let reads_goal = Goal { text: "1 M/s", figure: Some(1e6), ..Goal::NONE };
    let with_fsync = || with_redis(&rocks::FSYNC, &redis::ALWAYS);
    let buffered = || with_redis(&rocks::BUFFERED, &redis::EVERY_SECOND);
    vec![
        rate_row("GCS writes, 3 replicas, fsync", writes_goal, |ctx| write::<3>(ctx, Fsync), with_fsync()),
        rate_row("GCS writes, 3 replicas, buffered", Goal::NONE, |ctx| write::<3>(ctx, Buffered), buffered()),
        rate_row("GCS writes, 3 replicas, memory", Goal::NONE, |ctx| write::<3>(ctx, Memory), Vec::new()),
        rate_row("GCS writes, 1 replica, fsync", Goal::NONE, |ctx| write::<1>(ctx, Fsync), with_fsync()),
        rate_row("GCS writes, 1 replica, buffered", Goal::NONE, |ctx| write::<1>(ctx, Buffered), buffered()),
        rate_row("GCS writes, 1 replica, memory", Goal::NONE, |ctx| write::<1>(ctx, Memory), Vec::new()),
        count_row("GCS writes per fsync, 3 replicas, 256 in flight", |ctx| per_fsync::<3>(ctx, |work| work.writes)),
        count_row("GCS entries per fsync, 3 replicas, 256 in flight", |ctx| per_fsync::<3>(ctx, |work| work.entries)),
        count_row("GCS writes per fsync, 1 replica, 256 in flight", |ctx| per_fsync::<1>(ctx, |work| work.writes)),
        mean_row("GCS write, 3 replicas, fsync, one at a time", |ctx| one_by_one::<3>(ctx, Figure::Mean)),
        mean_row("GCS write, 1 replica, fsync, one at a time", |ctx| one_by_one::<1>(ctx, Figure::Mean)),
        percentile_row("GCS write, 3 replicas, fsync, one at a time, p50", |ctx| one_by_one::<3>(ctx, Figure::P50)),
        percentile_row("GCS write, 3 replicas, fsync, one at a time, p99", |ctx| one_by_one::<3>(ctx, Figure::P99)),
        percentile_row("GCS write, 3 replicas, fsync, one at a time, max", |ctx| one_by_one::<3>(ctx, Figure::Max)),
        rate_row("GCS reads, 3 replicas, linearizable", reads_goal, read, redis::if_installed(&[&redis::READ])),
    ]
}

/// The floor, and the peer if Redis is installed.
fn with_redis(floor: &'static Reference, peer: &'static Reference) -> Vec<&'static Reference> {
    let mut references = vec![floor];
    references.extend(redis::if_installed(&[peer]));
    references
}

fn rate_row(name: &'static str, goal: Goal, measure: Measure, references: Vec<&'static Reference>) -> Row {
    Row { name, unit: Unit::PerSecond, goal, measure, references }
}

fn count_row(name: &'static str, measure: Measure) -> Row {
    Row { name, unit: Unit::Count, goal: Goal::NONE, measure, references: Vec::new() }
}

fn mean_row(name: &'static str, measure: Measure) -> Row {
    let references = with_redis(&rocks::ONE_AT_A_TIME, &redis::ONE_AT_A_TIME);
    let goal =
        Goal { text: "within 2 × of RocksDB", ratio: Some(0.5), of: Some(rocks::ONE_AT_A_TIME.name), figure: None };
    Row { name, unit: Unit::Seconds, goal, measure, references }
}

fn percentile_row(name: &'static str, measure: Measure) -> Row {
    Row { name, unit: Unit::Seconds, goal: Goal::NONE, measure, references: Vec::new() }
}

/// The group of replicas that the runs of a row share. The folder is removed after the servers have ended.
struct Kept<const REPLICAS: usize> {
    durability: Durability,
    group: Group,
    _folder: tempfile::TempDir,
}

/// Checks the answer, so that only completed work is counted.
fn checked(reply: Reply) -> Outcome<()> {
    match reply {
        Reply::Stored(true) | Reply::Value(Some(_)) => Ok(()),
        other => Err(format!("the control store answered {other:?}").into()),
    }
}

fn key(number: usize) -> bytes::Bytes {
    format!("key{:06}", number % 100_000).into()
}

fn put(number: usize) -> KeyValueWrite {
    let value = bytes::Bytes::from_static(&[b'v'; 128]);
    KeyValueWrite::Put { namespace: "bench".into(), key: key(number), value, overwrite: true }
}

fn group<const REPLICAS: usize>(ctx: &mut Ctx, durability: Durability) -> Outcome<&mut Group> {
    let kept = ctx.kept(|_| {
        let folder = tempfile::tempdir()?;
        let group = Group::start(REPLICAS, |id| on_disk(folder.path(), id, durability))?;
        Ok(Kept::<REPLICAS> { durability, group, _folder: folder })
    })?;
    assert_eq!(kept.durability, durability, "invariant: a row has one durability");
    Ok(&mut kept.group)
}

fn write<const REPLICAS: usize>(ctx: &mut Ctx, durability: Durability) -> Outcome<f64> {
    let count = ctx.size(WRITES);
    let group = group::<REPLICAS>(ctx, durability)?;
    rate(count, || group.pipeline(count, IN_FLIGHT, |number| put(number).into(), checked))
}

/// The number of client writes or log entries per fsync, as the leader counts them.
fn per_fsync<const REPLICAS: usize>(ctx: &mut Ctx, counter: fn(&ReplicaWork) -> u64) -> Outcome<f64> {
    let count = ctx.size(WRITES);
    let group = group::<REPLICAS>(ctx, Durability::Fsync)?;
    let before = group.leader()?;
    group.pipeline(count, IN_FLIGHT, |number| put(number).into(), checked)?;
    let after = group.leader()?;
    if after.id != before.id || after.term != before.term {
        return Err("the leader has changed meanwhile".into());
    }
    let fsyncs = after.work.fsyncs - before.work.fsyncs;
    let counted = counter(&after.work) - counter(&before.work);
    Ok(counted as f64 / fsyncs as f64)
}

fn read(ctx: &mut Ctx) -> Outcome<f64> {
    const KEYS: usize = 1_000;
    let count = ctx.size(READS);
    let group = group::<3>(ctx, Durability::Fsync)?;
    group.pipeline(KEYS, IN_FLIGHT, |number| put(number).into(), checked)?;
    let get = |number: usize| KeyValueRead::Get { namespace: "bench".into(), key: key(number % KEYS) };
    rate(count, || group.pipeline(count, IN_FLIGHT, |number| Request::Read(get(number).into()), checked))
}

/// A statistic of single writes.
#[derive(Clone, Copy)]
enum Figure {
    Mean,
    P50,
    P99,
    Max,
}

fn one_by_one<const REPLICAS: usize>(ctx: &mut Ctx, figure: Figure) -> Outcome<f64> {
    let count = ctx.size(ONE_BY_ONE);
    let group = group::<REPLICAS>(ctx, Durability::Fsync)?;
    let mut waits = Vec::with_capacity(count);
    let mean = each(count, || {
        for number in 0..count {
            let start = Instant::now();
            let reply = group.client.write(put(number))?;
            checked(reply)?;
            waits.push(start.elapsed().as_secs_f64());
        }
        Ok(())
    })?;
    waits.sort_by(f64::total_cmp);
    Ok(match figure {
        Figure::Mean => mean,
        Figure::P50 => waits[count / 2],
        Figure::P99 => waits[count * 99 / 100],
        Figure::Max => waits[count - 1],
    })
}
