//! Task specifications: the lineage. A specification never changes.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{keys, limits, Applied, Bound, Reply, Route, Txn, DIRECTORY};
use crate::{shard::shard_of, sorted::SortedMap, spec::TaskSpec, store::Column, TaskId};

/// A write of the lineage. A batch is atomic within a shard; [`super::Write::split`] creates one batch for each shard.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum TaskWrite {
    /// Stores specifications. Returns [`Reply::Done`].
    Put(Vec<Arc<TaskSpec>>),
    /// Deletes specifications, if they exist. Returns [`Reply::Done`].
    Delete(Vec<TaskId>),
}

/// A read of the lineage.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum TaskRead {
    /// Specifications by id: [`Reply::Tasks`]. A shard accepts only its own ids; the client splits a read that spans several shards.
    Get(Vec<TaskId>),
}

impl TaskWrite {
    pub(super) fn key_hash(&self) -> u64 {
        let first = match self {
            Self::Put(specs) => specs.first().map(|spec| spec.id),
            Self::Delete(ids) => ids.first().copied(),
        };
        first.map_or(DIRECTORY, keys::hash_task)
    }

    pub(super) fn split(self, shards: usize) -> Vec<(usize, Self)> {
        let shard_of_task = |id| shard_of(keys::hash_task(id), shards);
        match self {
            Self::Put(specs) => group_by_shard(specs, |spec| shard_of_task(spec.id), Self::Put),
            Self::Delete(ids) => group_by_shard(ids, |id| shard_of_task(*id), Self::Delete),
        }
    }

    pub(super) fn apply(&self, txn: &mut Txn<'_>) -> Applied {
        match self {
            Self::Put(specs) => {
                Bound::BatchLen.check(specs.len(), limits::BATCH_LEN_MAX)?;
                for spec in specs {
                    txn.put_record(Column::Tasks, keys::wide(spec.id.0), &**spec)?;
                }
            }
            Self::Delete(ids) => {
                Bound::BatchLen.check(ids.len(), limits::BATCH_LEN_MAX)?;
                for id in ids {
                    txn.delete(Column::Tasks, keys::wide(id.0));
                }
            }
        }
        Ok(Reply::Done)
    }
}

fn group_by_shard<T>(
    items: Vec<T>,
    shard_of_item: impl Fn(&T) -> usize,
    make_write: impl Fn(Vec<T>) -> TaskWrite,
) -> Vec<(usize, TaskWrite)> {
    let mut parts: SortedMap<usize, Vec<T>> = SortedMap::new();
    for item in items {
        parts.entry(shard_of_item(&item)).or_default().push(item);
    }
    parts.into_iter().map(|(shard, items)| (shard, make_write(items))).collect()
}

impl TaskRead {
    pub(super) fn route(&self) -> Route {
        let Self::Get(ids) = self;
        match ids.first() {
            Some(id) => Route::Key(keys::hash_task(*id)),
            None => Route::Key(DIRECTORY),
        }
    }

    pub(super) fn answer(&self, txn: &Txn<'_>) -> Applied {
        let Self::Get(ids) = self;
        Bound::BatchLen.check(ids.len(), limits::BATCH_LEN_MAX)?;
        let specs = ids.iter().map(|id| txn.record(Column::Tasks, &keys::wide(id.0))).collect::<Result<_, _>>()?;
        Ok(Reply::Tasks(specs))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        spec::TaskArg,
        tables::{TableError, Write},
        testing::{task, Bench},
    };

    #[test]
    fn specs_are_kept_until_they_are_forgotten() {
        let mut bench = Bench::new();
        let specs: Vec<_> = (0..3).map(|n| Arc::new(task(n))).collect();
        let ids: Vec<_> = specs.iter().map(|spec| spec.id).collect();
        bench.apply(TaskWrite::Put(specs)).unwrap();
        bench.apply(TaskWrite::Delete(vec![ids[1], TaskId(0)])).unwrap();
        let expected = vec![Some(Box::new(task(0))), None, Some(Box::new(task(2)))];
        assert_eq!(bench.read(TaskRead::Get(ids)), Ok(Reply::Tasks(expected)));
        assert!(bench.changes.is_empty());
    }

    #[test]
    fn a_batch_with_one_spec_too_large_writes_none() {
        let mut bench = Bench::new();
        let mut large = task(2);
        large.args.push(TaskArg::Inline(vec![0; limits::RECORD_BYTES_MAX].into()));
        let refused = bench.apply(TaskWrite::Put(vec![Arc::new(task(1)), Arc::new(large)]));
        assert!(matches!(refused, Err(TableError::TooLarge { what: Bound::RecordBytes, .. })));
        assert_eq!(bench.store.rows(Column::Tasks), 0);
    }

    #[test]
    fn a_batch_too_long_is_refused() {
        let ids = (0..=limits::BATCH_LEN_MAX as u128).map(TaskId).collect();
        let refused = Bench::new().apply(TaskWrite::Delete(ids));
        assert!(matches!(refused, Err(TableError::TooLarge { what: Bound::BatchLen, .. })));
    }

    #[test]
    fn a_split_batch_keeps_every_spec_and_each_part_is_of_one_shard() {
        let specs: Vec<_> = (0..100).map(|n| Arc::new(task(n))).collect();
        let parts = Write::from(TaskWrite::Put(specs.clone())).split(4);
        assert_eq!(parts.len(), 4);
        let mut seen = 0;
        for (shard, part) in parts {
            let Write::Task(TaskWrite::Put(part)) = part else { panic!("not a put") };
            assert!(part.iter().all(|spec| shard_of(keys::hash_task(spec.id), 4) == shard));
            seen += part.len();
        }
        assert_eq!(seen, specs.len());
    }
}
