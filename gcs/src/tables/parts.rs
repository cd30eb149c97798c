//! Splits a read of several ids by shard.
//!
//! Invariants:
//! - Each id is in exactly one part.
//! - A read that exceeds a limit is not split, so that it is refused regardless of the number of shards.

use super::{keys, limits, ObjectRead, Read, TaskRead};
use crate::{shard::shard_of, sorted::SortedMap, TaskId};

/// The part of a read that one shard answers.
#[derive(Clone, Debug, PartialEq)]
pub struct ReadPart {
    pub shard: usize,
    pub read: Read,
    /// The position of each answer among the answers to the whole read.
    pub places: Vec<usize>,
}

impl Read {
    /// Splits a read of several ids by shard, in the order of the shards. Empty if the read is not split: one shard can answer all of
    /// it, or it has too many ids.
    ///
    /// # Panics
    /// If `shards` is zero.
    #[must_use]
    pub fn split(&self, shards: usize) -> Vec<ReadPart> {
        match self {
            Self::Task(TaskRead::Get(ids)) => split_ids(ids, |id| *id, shards, |ids| TaskRead::Get(ids).into()),
            Self::Object(ObjectRead::Get(ids)) => {
                split_ids(ids, |id| id.task, shards, |ids| ObjectRead::Get(ids).into())
            }
            _ => Vec::new(),
        }
    }
}

/// Groups `ids` by the shard of their task. `make_read` builds the read for the ids of one shard.
fn split_ids<T: Copy>(
    ids: &[T],
    task_of: impl Fn(&T) -> TaskId,
    shards: usize,
    make_read: impl Fn(Vec<T>) -> Read,
) -> Vec<ReadPart> {
    if ids.len() < 2 || ids.len() > limits::BATCH_LEN_MAX {
        return Vec::new();
    }
    let mut by_shard: SortedMap<usize, (Vec<T>, Vec<usize>)> = SortedMap::new();
    for (place, id) in ids.iter().enumerate() {
        let shard = shard_of(keys::hash_task(task_of(id)), shards);
        let (shard_ids, places) = by_shard.entry(shard).or_default();
        shard_ids.push(*id);
        places.push(place);
    }
    if by_shard.len() < 2 {
        return Vec::new();
    }
    by_shard.into_iter().map(|(shard, (ids, places))| ReadPart { shard, read: make_read(ids), places }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{tables::Route, JobId, ObjectId};

    fn tasks(count: u64) -> Vec<TaskId> {
        (0..count).map(|n| TaskId::driver(JobId(1)).child(n)).collect()
    }

    #[test]
    fn each_id_is_read_from_its_shard_and_keeps_its_place() {
        let ids: Vec<ObjectId> = tasks(100).into_iter().map(|task| ObjectId { task, index: 0 }).collect();
        let parts = Read::from(ObjectRead::Get(ids.clone())).split(4);
        assert_eq!(parts.iter().map(|part| part.shard).collect::<Vec<_>>(), [0, 1, 2, 3]);
        let mut seen = vec![None; ids.len()];
        for ReadPart { shard, read, places } in parts {
            let Read::Object(ObjectRead::Get(part)) = &read else { panic!("{read:?}") };
            assert_eq!(part.len(), places.len());
            for (id, place) in part.iter().zip(places) {
                assert_eq!(Read::from(ObjectRead::Get(vec![*id])).route(), Route::Key(keys::hash_task(id.task)));
                assert_eq!(shard_of(keys::hash_task(id.task), 4), shard);
                assert_eq!(seen[place], None);
                seen[place] = Some(*id);
            }
        }
        assert_eq!(seen, ids.into_iter().map(Some).collect::<Vec<_>>());
    }

    #[test]
    fn requests_for_one_shard_and_refused_ones_are_not_split() {
        assert!(Read::from(TaskRead::Get(tasks(50))).split(1).is_empty());
        assert!(Read::from(TaskRead::Get(tasks(1))).split(4).is_empty());
        assert!(Read::from(TaskRead::Get(Vec::new())).split(4).is_empty());
        assert!(Read::from(TaskRead::Get(tasks(limits::BATCH_LEN_MAX as u64 + 1))).split(4).is_empty());
    }
}
