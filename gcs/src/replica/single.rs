//! A shard with one replica, driven by synchronous calls. For tools, and for reads before the runtime has started.
//!
//! There is no thread and no timer. A reply is as durable as the store.

use super::{Bootstrap, DiskCore, ReplicaConfig, ReplicaCore, ReplicaEffect, ReplicaFailed, ReplicaId};
use crate::{
    shard::{ClientId, Effect, Request, RequestError, RequestId, ShardLimits},
    sorted::SortedMap,
    store::Store,
    tables::Reply,
    Millis,
};

/// The number of requests that are sent together: what a shard remembers of a client.
const TOGETHER_MAX: usize = 1_024;

type Replies = SortedMap<RequestId, Result<Reply, RequestError>>;

pub struct SingleReplica<S> {
    core: ReplicaCore,
    disk: DiskCore<S>,
    client: ClientId,
    asked: u64,
}

impl<S: Store> SingleReplica<S> {
    /// Opens the only replica of a shard, or initializes it if `store` is empty. `client` must be a new id.
    ///
    /// # Errors
    /// As [`DiskCore::open`].
    pub fn open(store: S, client: ClientId, limits: ShardLimits) -> Result<Self, ReplicaFailed> {
        let id = ReplicaId(1);
        let bootstrap = Bootstrap::Found([(id, String::new())].into());
        let (disk, recovered) = DiskCore::open(store, &bootstrap, limits)?;
        let core = ReplicaCore::open(ReplicaConfig::new(id, 0), recovered)?;
        let mut this = Self { core, disk, client, asked: 0 };
        this.work(Vec::new(), &mut Replies::new())?;
        Ok(this)
    }

    /// Sends a request and returns the reply.
    ///
    /// # Errors
    /// [`ReplicaFailed`] if the store fails.
    pub fn ask(&mut self, now: Millis, what: impl Into<Request>) -> Result<Result<Reply, RequestError>, ReplicaFailed> {
        self.ask_all(now, [what])?.pop().ok_or(ReplicaFailed::Stopped)
    }

    /// Sends requests and returns their replies, in the same order. Up to [`TOGETHER_MAX`] writes share an fsync.
    ///
    /// # Errors
    /// [`ReplicaFailed`] if the store fails.
    pub fn ask_all<R: Into<Request>>(
        &mut self,
        now: Millis,
        all: impl IntoIterator<Item = R>,
    ) -> Result<Vec<Result<Reply, RequestError>>, ReplicaFailed> {
        let (first, mut replies) = (self.asked + 1, Replies::new());
        let mut all = all.into_iter().peekable();
        while all.peek().is_some() {
            let mut effects = Vec::new();
            for what in all.by_ref().take(TOGETHER_MAX) {
                self.asked += 1;
                self.core.on_request(now, self.client, RequestId(self.asked), what.into(), &mut effects);
            }
            self.work(effects, &mut replies)?;
        }
        (first..=self.asked).map(|request| replies.remove(&RequestId(request)).ok_or(ReplicaFailed::Stopped)).collect()
    }

    /// Carries out effects, and runs both halves until they are idle.
    fn work(&mut self, mut effects: Vec<ReplicaEffect>, replies: &mut Replies) -> Result<(), ReplicaFailed> {
        loop {
            self.core.poll(&mut effects)?;
            let mut jobs = Vec::new();
            for effect in effects.drain(..) {
                match effect {
                    ReplicaEffect::Disk(job) => jobs.push(job),
                    ReplicaEffect::Client(Effect::Reply { request, outcome, .. }) => {
                        replies.insert(request, outcome);
                    }
                    ReplicaEffect::Refuse { request, error, .. } => {
                        replies.insert(request, Err(error));
                    }
                    _ => {}
                }
            }
            if jobs.is_empty() {
                return Ok(());
            }
            let mut done = Vec::new();
            self.disk.run(jobs, &mut done)?;
            self.disk.flush(&mut done)?;
            done.into_iter().try_for_each(|done| self.core.on_disk(done, &mut effects))?;
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::{
        replica::DiskJob,
        store::{Column, MemoryStore},
        tables::{JobWrite, KeyValueWrite},
        JobId,
    };

    #[test]
    fn tables_are_persisted_after_an_idle_time() {
        let mut alone = SingleReplica::open(MemoryStore::new(), ClientId(1), ShardLimits::default()).unwrap();
        let persists_at = |alone: &mut SingleReplica<MemoryStore>, now| {
            let mut effects = Vec::new();
            alone.core.on_tick(Millis(now), &mut effects);
            effects.iter().filter(|effect| matches!(effect, ReplicaEffect::Disk(DiskJob::Persist))).count()
        };
        alone.ask(Millis(1_000), JobWrite::NextId).unwrap().unwrap();
        assert_eq!([1_000, 2_900].map(|now| persists_at(&mut alone, now)), [0, 0]);
        alone.ask(Millis(2_950), JobWrite::NextId).unwrap().unwrap();
        assert_eq!([3_000, 4_900, 5_000, 9_000].map(|now| persists_at(&mut alone, now)), [0, 0, 1, 0]);
        alone.ask(Millis(9_000), JobWrite::NextId).unwrap().unwrap();
        assert_eq!([9_000, 11_000].map(|now| persists_at(&mut alone, now)), [0, 1]);
    }

    #[test]
    fn the_log_stays_short_between_two_ticks() {
        let mut alone = SingleReplica::open(MemoryStore::new(), ClientId(1), ShardLimits::default()).unwrap();
        let (key, value) = (Bytes::from_static(b"x"), Bytes::from(vec![7; 1 << 20]));
        let write = KeyValueWrite::Put { namespace: "".into(), key, value, overwrite: true };
        for _ in 0..100 {
            alone.ask(Millis(1), write.clone()).unwrap().unwrap();
            assert!(alone.core.status().log_bytes < 20 << 20);
        }
        assert!(alone.disk.into_store().unwrap().rows(Column::Log) < 40, "the log on disk is one compaction longer");
    }

    #[test]
    fn a_single_replica_answers_at_once_and_resumes_after_a_restart() {
        let mut alone = SingleReplica::open(MemoryStore::new(), ClientId(1), ShardLimits::default()).unwrap();
        for number in 1..=3 {
            assert_eq!(alone.ask(Millis(number), JobWrite::NextId).unwrap(), Ok(Reply::JobId(JobId(number as u32))));
        }
        let together = alone.ask_all(Millis(4), (0..3_000).map(|_| JobWrite::NextId)).unwrap();
        assert_eq!(together, (4..3_004).map(|id| Ok(Reply::JobId(JobId(id)))).collect::<Vec<_>>());
        assert!(alone.core.status().work.fsyncs < 20, "requests that are sent together share their fsyncs");
        alone.core.sanity_check();
        alone.disk.sanity_check().unwrap();
        let store = alone.disk.into_store().unwrap();
        let mut again = SingleReplica::open(store, ClientId(2), ShardLimits::default()).unwrap();
        assert_eq!(again.ask(Millis(9), JobWrite::NextId).unwrap(), Ok(Reply::JobId(JobId(3_004))));
    }
}
