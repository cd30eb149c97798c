//! Row keys, and the hashes that determine a key's shard.
//!
//! Numbers are big-endian, so keys sort in the order of their ids. A namespace is preceded by its length, so different namespaces and
//! keys never give the same row key. Hashes are stable across builds and machines.

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use crate::{store::Column, ActorId, JobId, ObjectId, TaskId};

/// The key hash of all tables that must be consistent as a whole: nodes, jobs, the actor directory and placement groups.
pub const DIRECTORY: u64 = 0;

/// The namespace of the values that describe the cluster. These values are in the [`DIRECTORY`], so that a node can read them before it has
/// learned the number of shards.
pub const CLUSTER_NAMESPACE: &str = "_actinic";
/// The namespace of submissions. All namespaces that begin with this text are in the same shard.
pub const SUBMISSIONS_NAMESPACE: &str = "actinic.submissions";
/// The prefix of the namespaces that store entities. Each partition of entities has its own namespace.
pub const STORAGE_PREFIX: &str = "actinic.storage/";

/// The row key of a 128-bit id: a node, function, actor, task or placement group.
#[must_use]
pub fn wide(id: u128) -> Bytes {
    Bytes::copy_from_slice(&id.to_be_bytes())
}

/// The row key of a job.
#[must_use]
pub fn job(id: JobId) -> Bytes {
    Bytes::copy_from_slice(&id.0.to_be_bytes())
}

/// The row key of an object. The keys of all objects of a task begin with the task's id.
#[must_use]
pub fn object(id: ObjectId) -> Bytes {
    join(&id.task.0.to_be_bytes(), &id.index.to_be_bytes())
}

/// The row key of a call log entry.
#[must_use]
pub fn call(actor: ActorId, position: u64) -> Bytes {
    join(&actor.0.to_be_bytes(), &position.to_be_bytes())
}

/// The row key of an event or a change.
#[must_use]
pub fn number(number: u64) -> Bytes {
    Bytes::copy_from_slice(&number.to_be_bytes())
}

/// The row key of `key` in `namespace`, for a user's value or an actor's name. If `key` is only a prefix, the result is the prefix of all
/// matching row keys. A namespace longer than [`super::limits::NAME_BYTES_MAX`] has no rows.
#[must_use]
pub fn scoped(namespace: &str, key: &[u8]) -> Bytes {
    let mut bytes = Vec::with_capacity(2 + namespace.len() + key.len());
    put_scoped(namespace, key, &mut bytes);
    Bytes::from(bytes)
}

/// Appends the row key of [`scoped`] to `bytes`.
pub(crate) fn put_scoped(namespace: &str, key: &[u8], bytes: &mut Vec<u8>) {
    let namespace_len = u16::try_from(namespace.len()).unwrap_or(u16::MAX);
    bytes.extend_from_slice(&namespace_len.to_be_bytes());
    bytes.extend_from_slice(namespace.as_bytes());
    bytes.extend_from_slice(key);
}

/// The number at the end of a row key from [`number`] or [`call`].
pub(crate) fn trailing_number(key: &[u8]) -> Option<u64> {
    key.last_chunk::<8>().map(|bytes| u64::from_be_bytes(*bytes))
}

/// The key hash of a 128-bit id.
#[must_use]
pub fn hash_wide(id: u128) -> u64 {
    xxh3_64(&id.to_be_bytes())
}

/// The key hash of a task and of every object that it creates.
#[must_use]
pub fn hash_task(id: TaskId) -> u64 {
    hash_wide(id.0)
}

/// The key hash of `key` in `namespace`.
#[must_use]
pub fn hash_scoped(namespace: &str, key: &[u8]) -> u64 {
    xxh3_64(&scoped(namespace, key))
}

/// The key hash of a value. A namespace that the runtime writes in batches is not split across shards.
#[must_use]
pub fn hash_value(namespace: &str, key: &[u8]) -> u64 {
    match namespace {
        CLUSTER_NAMESPACE => DIRECTORY,
        _ if namespace.starts_with(SUBMISSIONS_NAMESPACE) => hash_scoped(SUBMISSIONS_NAMESPACE, &[]),
        _ if namespace.starts_with(STORAGE_PREFIX) => hash_scoped(namespace, &[]),
        _ => hash_scoped(namespace, key),
    }
}

/// The key hash of a stored row of a distributed table. `None` for a row of the [`DIRECTORY`], and for a row that is local to its shard.
#[must_use]
pub fn hash_row(column: Column, key: &[u8]) -> Option<u64> {
    match column {
        Column::Functions
        | Column::Checkpoints
        | Column::CallLogHeads
        | Column::CallLog
        | Column::Tasks
        | Column::Objects => key.first_chunk().map(|id| hash_wide(u128::from_be_bytes(*id))),
        Column::KeyValue => {
            let (len, rest) = key.split_first_chunk()?;
            let namespace_len = usize::from(u16::from_be_bytes(*len));
            let (namespace, key) = rest.split_at_checked(namespace_len)?;
            let namespace = std::str::from_utf8(namespace).ok()?;
            Some(hash_value(namespace, key))
        }
        _ => None,
    }
}

fn join(first: &[u8], second: &[u8]) -> Bytes {
    Bytes::from([first, second].concat())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn scoped_keys_are_equal_only_if_both_parts_are(
            a in ("[a-c]{0,3}", "[a-c]{0,3}"), b in ("[a-c]{0,3}", "[a-c]{0,3}"),
        ) {
            let row_key = |(namespace, key): &(String, String)| scoped(namespace, key.as_bytes());
            prop_assert_eq!(row_key(&a) == row_key(&b), a == b);
        }

        #[test]
        fn object_keys_sort_as_objects_do(a in any::<(u128, u32)>(), b in any::<(u128, u32)>()) {
            let id = |(task, index)| ObjectId { task: TaskId(task), index };
            let a = id(a);
            let b = id(b);
            prop_assert_eq!(object(a).cmp(&object(b)), a.cmp(&b));
        }
    }

    #[test]
    fn an_object_lives_with_its_task() {
        let task = TaskId(77);
        assert!(object(ObjectId::of_put(task, 3)).starts_with(&wide(task.0)));
    }

    #[test]
    fn a_stored_row_has_the_hash_of_the_write_that_made_it() {
        use crate::{
            spec::CheckpointState,
            store::Store,
            tables::{HistoryWrite, KeyValueWrite, Write},
            testing::Bench,
        };
        let key = Bytes::from("key");
        let value = Bytes::from("value");
        let put = |namespace: &str| {
            let namespace = namespace.into();
            Write::from(KeyValueWrite::Put { namespace, key: key.clone(), value: value.clone(), overwrite: true })
        };
        let batch = |namespace: &str| {
            let namespace = namespace.into();
            let puts = vec![(key.clone(), value.clone())];
            Write::from(KeyValueWrite::Batch { namespace, guard: "g".into(), expected: None, deletes: vec![], puts })
        };
        let state = CheckpointState::Inline(value.clone());
        let checkpoint = HistoryWrite::Checkpoint { actor: ActorId(9), incarnation: 0, through: 0, state }.into();
        let writes = [
            put("shop"),
            put(""),
            put(CLUSTER_NAMESPACE),
            batch("actinic.storage/shop/7"),
            batch(SUBMISSIONS_NAMESPACE),
            checkpoint,
        ];
        for write in writes {
            let mut bench = Bench::new();
            bench.apply(write.clone()).unwrap();
            let rows = bench.store.view().unwrap().rows(None, usize::MAX).unwrap();
            assert!(!rows.is_empty(), "{write:?}");
            for (column, key, _) in &rows {
                assert_eq!(hash_row(*column, key), Some(write.key_hash()), "{write:?}");
            }
        }
        assert!((1..100).all(|shards| crate::shard::shard_of(DIRECTORY, shards) == 0));
    }

    #[test]
    fn key_hashes_never_change() {
        assert_eq!(hash_wide(1), 4_706_896_644_969_173_947);
        assert_eq!(hash_scoped("default", b"key"), xxh3_64(b"\x00\x07defaultkey"));
    }
}
