//! The identity of a durable call, and the stored answers of idempotent calls.
//!
//! The answers to the calls of a step also have a [lasting](crate::entity::handle::step_answers) row.

use std::ops::Range;

use actinic_actors::entities::core::{
    answers::{self, DAY_MS, LAST_DAY},
    ledger::{Receipt, UnixMs},
};
use bytes::Bytes;
use xxhash_rust::xxh3::{xxh3_64, Xxh3};

use super::{
    address::Address,
    json::json,
    rows::{self, Change},
    wire::Input,
};
use crate::{actor::method::MethodEntry, storage::Row, task::task_cell::AnyValue};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Precedes a [stored failure](crate::entity::handle::held_calls) in place of the hash of the arguments. Such a failure answers a call
/// with any arguments.
const FAILURE: [u8; 8] = [0xff; 8];

/// The idempotency key of one call.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct CallKey {
    pub(crate) hash: u128,
    /// A hash of the request that makes the call. When the same request is repeated, the arguments of the call may differ.
    /// If this is set, the answer of a read is stored, too.
    pub(crate) request: Option<u64>,
    /// For the retry of a call with a stored failure: the key of the first try. The retry keeps its `call_id`.
    pub(crate) first: Option<u128>,
    pub(crate) rules: KeyRules,
}

/// How an entity treats a key.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct KeyRules {
    /// See [`step_answers`](crate::entity::handle::step_answers).
    pub(crate) is_lasting: bool,
    /// Whether the `call_id` depends on the arguments, so that a retry with other arguments has its own id.
    pub(crate) names_arguments: bool,
}

impl KeyRules {
    #[expect(clippy::trivially_copy_pass_by_ref, reason = "Serde passes a reference")]
    pub(super) fn are_default(&self) -> bool {
        *self == Self::default()
    }
}

impl CallKey {
    pub(crate) fn new(hash: u128, request: Option<u64>) -> Self {
        Self { hash, request, first: None, rules: KeyRules::default() }
    }
}

#[derive(Clone, Copy)]
pub(crate) struct CallId {
    pub(crate) hash: u128,
    /// The hash from which [`call_id`](crate::entity::call_id) is derived.
    pub(crate) shown: u128,
    /// Whether the caller has given a key, so that the call's answer is stored.
    pub(crate) is_idempotent: bool,
    /// A hash of the arguments of an idempotent call. It precedes the stored answer.
    arguments: [u8; 8],
    /// See [`CallKey::request`].
    request: Option<u64>,
    /// If the arguments contain a list, a hash of the arguments that ignores the order within lists.
    unordered: Option<u64>,
    /// If the arguments contain a `None`, a hash that tells it from `Some(None)`. It is the value of the answer's second row.
    digest: Option<u64>,
    rules: KeyRules,
}

pub(crate) fn hash(parts: &[&[u8]]) -> u128 {
    let mut hasher = Xxh3::new();
    for part in parts {
        hasher.update(&(part.len() as u64).to_be_bytes());
        hasher.update(part);
    }
    hasher.digest128()
}

/// Converts a record to JSON with sorted objects, so that the order within a map does not count.
fn json_of(record: Option<Bytes>) -> Option<Value> {
    let record = record?;
    let mut json = json(&record)?;
    json.sort_all_objects();
    Some(json)
}

fn unordered_hash(seed: u64, value: &Value) -> u64 {
    let inner = match value {
        Value::Array(items) => items.iter().map(|item| unordered_hash(0, item)).fold(0, u64::wrapping_add),
        Value::Object(fields) => {
            let mut hash = 0;
            for (name, value) in fields {
                hash = unordered_hash(hash ^ xxh3_64(name.as_bytes()), value);
            }
            hash
        }
        plain => xxh3_64(plain.to_string().as_bytes()),
    };
    xxhash_rust::xxh3::xxh3_64_with_seed(&inner.to_be_bytes(), seed)
}

/// A hash of a stored value that is the same for each order of its maps, sets and lists.
#[cfg(feature = "workflows")]
pub(crate) fn hash_without_order(value: &[u8]) -> u64 {
    let mut json = json(value).unwrap_or_default();
    json.sort_all_objects();
    unordered_hash(0, &json)
}

/// Whether the parameters contain a `HashSet`. Serde shows a set as a list, but each decoded copy of a set has a different order.
/// Runs user code.
pub(crate) fn has_set(method: &MethodEntry, params: &AnyValue) -> bool {
    const COPIES: usize = 32;
    let codec = method.codec();
    let Ok(stored) = codec.store(params, Vec::new()) else { return false };
    let original = json_of(codec.record(params));
    for _ in 0..COPIES {
        if let Ok(copy) = codec.load(&stored)
            && json_of(codec.record(&copy)) != original
        {
            return true;
        }
    }
    false
}

impl CallId {
    pub(crate) fn new(hash: u128) -> Self {
        Self {
            hash,
            shown: hash,
            is_idempotent: false,
            arguments: [0; 8],
            request: None,
            unordered: None,
            digest: None,
            rules: KeyRules::default(),
        }
    }

    pub(crate) fn of_key(to: &Address, method: &str, key: CallKey) -> Self {
        let hash_of = |key: u128| hash(&[to.as_bytes(), method.as_bytes(), &key.to_be_bytes()]);
        let id = Self::new(hash_of(key.hash));
        let shown = match key.first {
            Some(first) => hash_of(first),
            None => id.hash,
        };
        Self { is_idempotent: true, request: key.request, rules: key.rules, shown, ..id }
    }

    /// The id of a request that stores a failure for this call, instead of running it.
    pub(crate) fn of_failure(self) -> Self {
        Self { arguments: FAILURE, request: None, ..self }
    }

    pub(crate) fn is_of_failure(self) -> bool {
        self.arguments == FAILURE
    }

    pub(crate) fn is_failure(rows: &[Row]) -> bool {
        rows.first().is_some_and(|(_, value)| value.starts_with(&FAILURE))
    }

    /// The id of a message, from its receipt and its content. The content is included, since the numbers of messages repeat after a restore
    /// of the storage.
    pub(crate) fn of_receipt(to: &Address, method: &str, input: &Input, receipt: &Receipt) -> Self {
        // In a simulation the arguments are left out, since the id must not depend on the order of a `HashMap`.
        let is_simulated = crate::entity::pace::simulator().is_some();
        let args: &[u8] = match input {
            Input::Stored(args) if !is_simulated => args,
            _ => &[],
        };
        let sender = receipt.sender.to_be_bytes();
        let number = receipt.number.to_be_bytes();
        Self::new(hash(&[to.as_bytes(), method.as_bytes(), args, &sender, &number]))
    }

    /// Adds the hashes of the arguments to the id of an idempotent call. Runs user code.
    pub(crate) fn with_arguments(self, method: &MethodEntry, params: &AnyValue) -> Self {
        if !self.is_idempotent {
            return self;
        }
        let Some(json) = json_of(method.codec().record(params)) else { return self };
        let text = json.to_string();
        let unordered = match json.as_array() {
            // Skip the first bracket, which opens the list of all arguments.
            Some(values) if text[1..].contains('[') => Some(values.iter().fold(0, unordered_hash)),
            _ => None,
        };
        let arguments = xxh3_64(text.as_bytes());
        let shown = if self.rules.names_arguments {
            let hash_of_arguments = unordered.unwrap_or(arguments);
            hash(&[&self.shown.to_be_bytes(), &hash_of_arguments.to_be_bytes()])
        } else {
            self.shown
        };
        let digest = if text.contains("null") { method.codec().digest(params) } else { None };
        Self { arguments: arguments.to_be_bytes(), unordered, digest, shown, ..self }
    }

    /// The key from which the calls of this call's method get their keys. A repetition with other arguments has another one.
    pub(crate) fn key_of_inner_calls(self) -> u128 {
        let arguments = self.unordered.map_or(self.arguments, u64::to_be_bytes);
        hash(&[b"inner", &self.hash.to_be_bytes(), &arguments])
    }

    /// The answer in the stored rows of this call. `None` if the rows belong to another request with other arguments.
    pub(crate) fn answer_in(self, rows: &[Row], has_set: &dyn Fn() -> bool) -> Option<Bytes> {
        let (_, value) = rows.first()?;
        let (arguments, answer) = value.split_first_chunk()?;
        let is_in_second_key = |hash: Option<u64>| match rows.get(1) {
            Some((key, _)) => rows::number_of(key) == hash,
            None => false,
        };
        let stored_digest = rows.get(1).and_then(|(_, digest)| digest[..].try_into().ok()).map(u64::from_be_bytes);
        let fits_digest = stored_digest.is_none() || stored_digest == self.digest;
        let fits_arguments = (*arguments == self.arguments && fits_digest) || *arguments == FAILURE;
        let differs_only_in_sets = || is_in_second_key(self.unordered) && has_set();
        if fits_arguments || is_in_second_key(self.request) || differs_only_in_sets() {
            Some(Bytes::copy_from_slice(answer))
        } else {
            None
        }
    }

    /// Whether the answer of a successful call is stored.
    pub(crate) fn keeps_answer_of(self, method: &MethodEntry) -> bool {
        self.is_idempotent && (method.is_change() || self.request.is_some())
    }

    /// Whether the rows hold an answer. They hold none if the answer was too large to be stored, or had references.
    pub(crate) fn has_answer(self, rows: &[Row]) -> bool {
        rows.first().is_some_and(|(_, value)| value.len() > self.arguments.len())
    }

    fn lasting_day(self) -> Option<u64> {
        if self.rules.is_lasting {
            Some(LAST_DAY)
        } else {
            None
        }
    }

    /// Deletes the lasting rows of the call with this hash.
    pub(crate) fn forget(hash: u128) -> Change {
        Change::Delete(rows::starting_with(&answers::key(LAST_DAY, hash)))
    }

    /// Empties the answer that has this mark, and deletes the mark. A repetition of the answered call still has no effect.
    pub(crate) fn erase_answer((mark, id): Row) -> Option<[Change; 2]> {
        let (day, _) = answers::split_key(&mark)?;
        let id = id.try_into().ok()?;
        let answer = answers::key(day, u128::from_be_bytes(id));
        // `FAILURE` matches a repetition with any arguments. No bytes follow it, so the answer is empty.
        Some([Change::Put(answer, FAILURE.to_vec()), Change::delete(mark)])
    }

    /// The keys under which the call's answer can be stored: the keys of these days, and the lasting keys.
    pub(crate) fn answer_keys(self, days: Vec<u64>) -> impl Iterator<Item = Range<Vec<u8>>> {
        let days = days.into_iter().chain(self.lasting_day());
        days.map(move |day| rows::starting_with(&answers::key(day, self.hash)))
    }

    /// Stores an answer. The erasure of any of its `owners` erases the answer, too.
    pub(crate) fn write_answer(self, answer: &[u8], owners: &[u64], now: UnixMs) -> Vec<Change> {
        let mut changes = Vec::new();
        let today = now / DAY_MS;
        for day in std::iter::once(today).chain(self.lasting_day()) {
            let row = answers::key(day, self.hash);
            let second_key =
                self.request.or(self.unordered).or(self.digest).map(|hash| rows::numbered(&row, &[], hash));
            changes.push(Change::Put(row, [&self.arguments, answer].concat()));
            if let Some(key) = second_key {
                let digest = self.digest.map(|digest| digest.to_be_bytes().to_vec());
                changes.push(Change::Put(key, digest.unwrap_or_default()));
            }
            for owner in owners {
                let mark = answers::key(day, answers::mark(*owner, self.hash));
                changes.push(Change::Put(mark, self.hash.to_be_bytes().to_vec()));
            }
        }
        changes
    }
}
