//! `Presence`: the component that keeps a host of its replica in the directory, renews the host's lease, and removes silent replicas.
//! [`BeatCore`] and [`LeaseCore`] make the decisions.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use actinic_actors::{
    entities::{
        component::{Component, Next},
        core::{
            beats::{host_id, BeatCore, ROUND, ROUND_OF_MOVES},
            directory::{self as core, Build, Directory},
            lease::{LeaseCore, LEASE},
        },
    },
    runtime::engine::Engine,
};
use actinic_gcs::JobId;
use xxhash_rust::xxh3::xxh3_64;

use super::{roster::Counts, Replica, Stage};
use crate::{
    entity::{
        pace,
        route::{
            client::Client,
            directory::{self, Roster},
            keeper::own_build,
            member::Member,
        },
        warning::warn,
    },
    error::Result,
};

/// The result of a round. In a round, a replica writes its count, and then reads the directory and the counts of all replicas.
struct Round {
    began: Duration,
    ended: Duration,
    directory: Arc<Directory>,
    counts: Counts,
}

struct Hosted {
    member: Arc<Member>,
    lease: LeaseCore,
    /// The directory entry of this host. `None` once the entry is known to be in the directory.
    joins_as: Option<core::Member>,
}

pub(super) struct Presence {
    replica: Arc<Replica>,
    client: Arc<Client>,
    beats: BeatCore,
    /// The number of rounds so far. The id of a new host is derived from it.
    round_count: u64,
    /// The epoch of the counts, as last read.
    epoch: u64,
    /// The replicas whose counts the next round deletes.
    forgotten: Vec<JobId>,
    /// The round that one step has read, and that the next step judges.
    round: Option<Round>,
    hosted: Option<Hosted>,
    /// The latest directory in which no partition had to move.
    settled: Option<Arc<Directory>>,
}

impl Presence {
    pub(super) fn new(replica: Arc<Replica>, client: Arc<Client>) -> Self {
        let beats = BeatCore::new(replica.job);
        Self {
            replica,
            client,
            beats,
            round_count: 0,
            epoch: 0,
            forgotten: Vec::new(),
            round: None,
            hosted: None,
            settled: None,
        }
    }

    /// Runs a round, and keeps its result for the next step.
    fn run_round(&mut self) -> Result<Next> {
        let roster = &self.replica.roster;
        let began = pace::lease_time();
        self.round_count += 1;
        if let Some(hosted) = &self.hosted
            && let Some((_, lease)) = &hosted.member.host.routed
        {
            lease.shorten(began + self.beats.lease());
        }
        let own_count = self.beats.count(self.round_count);
        roster.beat(self.epoch, (self.replica.job, own_count), &self.forgotten)?;
        let (directory, counts) = roster.read_with_counts()?;
        self.round = Some(Round { began, ended: pace::lease_time(), directory, counts });
        Ok(Next::Now)
    }

    fn start_host(&self, engine: &Arc<Engine>) -> Result<Hosted> {
        let Replica { job, url, release, roster, exchange, .. } = &*self.replica;
        let build = Build { class_count: 0, versions: 0, executable: xxh3_64(release.as_bytes()), ..own_build(engine) };
        let entry = core::Member {
            node: engine.id,
            build,
            endpoint: Some(exchange.endpoint()),
            ..directory::entry(host_id(*job, self.round_count), *job, url, release.clone())
        };
        let peers = 1;
        let member = Member::start(engine, &self.client, url.clone(), (&entry, Roster::Stored(roster.clone())), peers)?;
        if let Err(error) = member.host.open() {
            member.end("its storage cannot be opened", Instant::now());
            return Err(error.into());
        }
        member.serve(engine);
        *self.replica.member.lock() = Some(member.clone());
        Ok(Hosted { member, lease: LeaseCore::new(entry.actor), joins_as: Some(entry) })
    }

    fn renew(&mut self, round: &Round) {
        let Some(Hosted { member, lease, joins_as }) = &mut self.hosted else { return };
        let is_joining = joins_as.is_some();
        if is_joining {
            return;
        }
        let end_of_lease = |host| self.beats.end_of_lease(host);
        let view = lease.on_read((round.began, round.ended), round.directory.clone(), self.beats.lease(), end_of_lease);
        match view {
            Some(view) => member.on_view(view),
            None => {
                if self.replica.stage() == Stage::Serves {
                    warn(|| "this replica was removed from the service after a silence, and joins again".to_owned());
                }
                member.end("its replica has left the service", Instant::now());
            }
        }
    }

    /// Adapts the length of the lease to the time that a round has taken.
    fn adapt_lease(&mut self, taken: Duration) {
        let is_slow = |beats: &BeatCore| beats.lease() > 2 * LEASE;
        let was_slow = is_slow(&self.beats);
        self.beats.adapt(taken);
        *self.replica.lease.lock() = self.beats.lease();
        if is_slow(&self.beats) && !was_slow {
            warn(|| {
                format!("the storage is slow: the renewal of this replica's lease has taken {taken:.1?}, so calls and takeovers take longer")
            });
        }
    }

    fn judge(&mut self, engine: &Arc<Engine>, round: Round) -> Result<Next> {
        let job = self.replica.job;
        let stage = self.replica.stage();
        let silent = self.beats.on_round(round.ended, &round.directory, &round.counts.of_replicas);
        self.epoch = round.counts.epoch;
        self.forgotten =
            round.counts.of_replicas.keys().copied().filter(|replica| self.beats.is_forgotten(*replica)).collect();
        self.renew(&round);
        self.adapt_lease(pace::lease_time() - round.began);
        self.replica.exchange.on_directory(&round.directory);
        if self.hosted.as_ref().is_some_and(|hosted| hosted.member.has_ended()) {
            self.hosted = None;
        }
        // The calls of a draining replica need a host, too.
        let needs_host =
            stage == Stage::Serves || (stage == Stage::Drains && round.directory.successor_of(job).is_none());
        if self.hosted.is_none() && needs_host {
            let hosted = self.start_host(engine)?;
            self.hosted = Some(hosted);
        }
        let mut entry_to_add = self.hosted.as_ref().and_then(|hosted| hosted.joins_as.clone());
        // Join only after another replica has called, since a host that the other replicas cannot reach must get no partition.
        let was_called = self.replica.exchange.was_called();
        let may_join = |directory: &Directory| was_called || directory.successor_of(job).is_none();
        if let Some(entry) = &entry_to_add
            && !may_join(&round.directory)
        {
            self.replica.exchange.ask_for_calls(entry, &round.directory);
            entry_to_add = None;
            if silent.is_empty() && stage == Stage::Serves {
                return Ok(Next::Sleep(ROUND_OF_MOVES));
            }
        }
        if silent.is_empty() && entry_to_add.is_none() && stage == Stage::Serves {
            return Ok(self.rest(round.directory));
        }
        let has_host = self.hosted.is_some();
        let change = |directory: &mut Directory| {
            for replica in &silent {
                directory.evict(*replica);
            }
            if let Some(entry) = &entry_to_add
                && may_join(directory)
            {
                directory.join_as_replica(entry.clone());
            }
            if stage >= Stage::Drains {
                directory.drain_replica(job, has_host, stage >= Stage::Leaves);
            }
        };
        let mut preview = Directory::clone(&round.directory);
        change(&mut preview);
        if preview == *round.directory && entry_to_add.is_none() {
            if stage >= Stage::Leaves && preview.members.iter().all(|member| member.job != job) {
                self.replica.advance(Stage::HasLeft);
                self.replica.exchange.hang_up();
                return Ok(Next::End);
            }
            return Ok(Next::Sleep(ROUND_OF_MOVES));
        }
        let Ok(updated) = self.replica.roster.update(change) else {
            return Ok(Next::Sleep(pace::jitter(job.0.into(), ROUND_OF_MOVES)));
        };
        if let Some(hosted) = &mut self.hosted
            && let Some(entry) = &hosted.joins_as
            && updated.member(entry.actor).is_some()
        {
            hosted.joins_as = None;
        }
        let evicted = round.directory.members.iter().filter(|member| silent.contains(&member.job));
        for endpoint in evicted.filter_map(|member| member.endpoint.as_ref()) {
            warn(|| format!("the replica at {} is silent, and was removed from the service", endpoint.address));
        }
        Ok(Next::Now)
    }

    fn rest(&mut self, directory: Arc<Directory>) -> Next {
        if self.settled.as_ref() == Some(&directory) || directory.is_settled() {
            self.settled = Some(directory);
            return Next::Wait { due: None, routine: Some(ROUND) };
        }
        Next::Sleep(ROUND_OF_MOVES)
    }
}

impl Component for Presence {
    fn step(&mut self, engine: &Arc<Engine>) -> Next {
        if self.replica.stage() == Stage::Closed || engine.is_down() {
            return Next::End;
        }
        let next = match self.round.take() {
            Some(round) => self.judge(engine, round),
            None => self.run_round(),
        };
        next.unwrap_or_else(|error| {
            warn(|| format!("this replica cannot renew its lease, so its entities wait: {error}"));
            Next::Sleep(ROUND_OF_MOVES + pace::jitter(self.replica.job.0.into(), ROUND))
        })
    }
}

impl Drop for Presence {
    fn drop(&mut self) {
        let member = self.replica.member.lock().take();
        if let Some(member) = &member {
            member.end("its replica has ended", Instant::now());
        }
    }
}
