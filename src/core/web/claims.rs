//! Binds an idempotency key to its first request before the handler runs, and to the response afterwards.
//!
//! The stored answers of single calls cannot bind a key to a whole request. A request with another body would get stored answers from
//! the entities of the first request, and would change the other entities.
//!
//! Requests with one key take *turns*, so a repetition waits for the first response. A turn is a lease in memory. If it is lost, two
//! handlers can overlap; their durable calls still take effect once, and both get the response that is stored first.

use std::{collections::BTreeMap, future::Future, pin::Pin, task::Context, time::Duration};

use actix_web::{dev::Payload, HttpRequest};
use futures::future::LocalBoxFuture;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, Sleep};

use super::{content::Head, first_response::StoredResponse, Error};
use crate::{
    entity::{
        handle::chance::{Chance, Script},
        now_ms, pace,
        record::identity::CallKey,
        with_key, Activation,
    },
    remote, TaskError,
};

/// The time after which the turn of a lost replica ends.
const LEASE: Duration = Duration::from_secs(3);
const RENEW_EVERY: Duration = Duration::from_secs(1);
const ASK_EVERY: Duration = Duration::from_millis(20);
/// The number of `Claims` entities over which the keys are spread. Each entity reads the storage for one request at a time.
const ENTITIES: u128 = 1_024;

/// An entity without stored state. A repeated call gets the stored first answer, which expires with the answers of the request's other calls.
#[remote(durable, entity_name = "actinic.Request")]
#[derive(Serialize, Deserialize)]
struct Claims {
    /// For each key with a turn: the holder, and the end of its lease.
    #[serde(skip)]
    turns: Mutex<BTreeMap<u128, (u128, std::time::Instant)>>,
}

#[remote(id = "actinic::web::claims::Claims")]
impl Claims {
    fn new(_number: u16) -> Self {
        Self { turns: Mutex::default() }
    }

    /// Begins or renews a turn. Returns `false` if the key has another holder.
    fn take_turn(&self, key: u128, holder: u128) -> bool {
        let now = pace::instant();
        let mut turns = self.turns.lock();
        turns.retain(|_, (_, until)| *until > now);
        let is_free = turns.get(&key).is_none_or(|(current, _)| *current == holder);
        if is_free {
            turns.insert(key, (holder, now + LEASE));
        }
        is_free
    }

    fn end_turn(&self, key: u128, holder: u128) {
        self.turns.lock().retain(|its_key, (its_holder, _)| (*its_key, *its_holder) != (key, holder));
    }

    /// Reads the content that the releases up to c376caed have stored for a key without a response.
    fn first(&self, content: u64) -> u64 {
        store_no_answer();
        content
    }

    fn first_visit(&self, visit: Visit) -> Visit {
        visit
    }

    /// If `response` is `None`, this only reads the stored response. Erasing any of the `called` entities also erases the response.
    fn first_response(&self, response: Option<StoredResponse>, called: Vec<u64>) -> Option<StoredResponse> {
        if response.is_none() {
            store_no_answer();
        } else if let Some((activation, call)) = Activation::current() {
            activation.with_effects(call, |effects| effects.concerns = called);
        }
        response
    }
}

/// Lets the running call store no answer, so that a later call with its key runs, too.
fn store_no_answer() {
    if let Some((activation, call)) = Activation::current() {
        activation.with_effects(call, |effects| effects.id = None);
    }
}

fn entity_of(key: u128) -> ClaimsHandle {
    Claims::of((key % ENTITIES) as u16)
}

fn claims_of(key: u128) -> ClaimsHandle {
    with_key(&entity_of(key), CallKey::new(key, Some(0)))
}

/// Stores `response` unless the key already has one. Returns the response that is stored.
pub(super) async fn first_response(
    key: u128,
    response: Option<StoredResponse>,
    called: Vec<u64>,
) -> Result<Option<StoredResponse>, TaskError> {
    claims_of(key).first_response(response, called).await
}

/// One arrival of a request.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Visit {
    content: u64,
    time_ms: u64,
    seed: u128,
    /// A hash of the headers. `None` if the key belongs to a user that the program has named.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    caller: Option<u64>,
}

/// The turn of a request. It ends when this value is dropped.
pub(super) struct Turn {
    key: u128,
    holder: u128,
    renewal: Pin<Box<Sleep>>,
}

impl Turn {
    async fn wait_for(key: u128, holder: u128) -> Result<Self, TaskError> {
        let turn = Self { key, holder, renewal: Box::pin(sleep(RENEW_EVERY)) };
        while !entity_of(key).take_turn(key, holder).await? {
            sleep(ASK_EVERY).await;
        }
        Ok(turn)
    }

    /// Renews the lease if that is due, and wakes the task for the next renewal.
    pub(super) fn keep(&mut self, cx: &mut Context<'_>) {
        while self.renewal.as_mut().poll(cx).is_ready() {
            entity_of(self.key).take_turn(self.key, self.holder);
            self.renewal.set(sleep(RENEW_EVERY));
        }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        // After a refusal, as by a drain, the lease expires.
        if let Some(error) = entity_of(self.key).end_turn(self.key, self.holder).as_object().error() {
            error.mark_read();
        }
    }
}

pub(super) enum Claimed {
    /// The handler runs with this body. The script fixes its time and random values.
    Open(Payload, Script, Turn),
    Answered(StoredResponse),
}

/// A claim in progress. If it fails, the handler must not run, and the error is the response.
pub(super) type Claim = LocalBoxFuture<'static, actix_web::Result<Claimed>>;

fn reused(with: &str) -> actix_web::Error {
    let text = format!("this idempotency key was used for a request with {with}; repeat that request exactly, or give a new request a new key");
    Error::from(TaskError::failed("a request", "", text.into())).into()
}

/// `caller` is [`Visit::caller`].
pub(super) fn claim(request: &HttpRequest, payload: Payload, key: u128, caller: Option<u64>) -> Claim {
    const OTHER_CONTENT: &str = "another body or query";
    let head = Head::of(request);
    Box::pin(async move {
        let (content, payload) = head.hash_with(payload).await?;
        let visit = Visit { content, time_ms: now_ms(), seed: pace::random_bits(), caller };
        let turn = Turn::wait_for(key, visit.seed).await?;
        if claims_of(key).first(content).await? != content {
            return Err(reused(OTHER_CONTENT));
        }
        let first = claims_of(key).first_visit(visit).await?;
        if first.caller != caller {
            return Err(reused("other headers, which may be those of another user"));
        }
        if first.content != content {
            return Err(reused(OTHER_CONTENT));
        }
        if first != visit
            && let Some(response) = first_response(key, None, Vec::new()).await?
        {
            return Ok(Claimed::Answered(response));
        }
        Ok(Claimed::Open(payload, Script::new(first.time_ms, Chance::Secret(first.seed)), turn))
    })
}
