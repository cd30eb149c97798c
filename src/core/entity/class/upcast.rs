//! `Stored`: a value of an earlier version of a class.
//!
//! This module also runs a stored message of an earlier version through `upcast_event`, like an event of that version.

use std::marker::PhantomData;

use actinic_actors::{
    error::TaskError,
    runtime::actor::{MethodInfo, StateLock},
};
use bytes::Bytes;
use futures::future::{self, BoxFuture};
use serde::de::DeserializeOwned;

use super::EntityClass;
use crate::{
    actor::method::Method,
    entity::record::wire::from_stored,
    task::{
        arg::Arg,
        output::Single,
        task_cell::{Body, Given},
    },
};

/// A state, an event or a message that an earlier version of a durable class has stored. The functions that convert it receive this type.
///
/// Values are stored with the names of their fields, so many changes need no conversion:
///
/// | change | do |
/// |---|---|
/// | a new field | add `#[serde(default)]` |
/// | a removed field | nothing. It stays in the storage until you raise `version` |
/// | a new name of the type | keep the stored name with `entity_name = "Old"` |
/// | any other | raise `version`, which is 1 by default. Give `upcast` for states, and `upcast_event` for events, messages and reminders |
///
/// # Examples
///
/// Version 1 has counted euros, and version 2 counts cents. An [import](crate::entity::Store::import) lets a test begin with old rows.
///
/// ```standalone_crate
/// use actinic::{entity::{Store, Stored}, prelude::*};
/// use serde::{Deserialize, Serialize};
///
/// #[remote(durable, version = 2, upcast = upcast, upcast_event = upcast_event)]
/// #[derive(Serialize, Deserialize)]
/// struct Wallet {
///     cents: u64,
/// }
///
/// #[remote]
/// impl Wallet {
///     fn new(_owner: u64) -> Self {
///         Self { cents: 0 }
///     }
///
///     #[remote(event)]
///     fn add_cents(&mut self, cents: u64) {
///         self.cents += cents;
///     }
///
///     fn cents(&self) -> u64 {
///         self.cents
///     }
/// }
///
/// fn upcast(snapshot: Stored<'_>) -> Result<Wallet, TaskError> {
///     #[derive(Deserialize)]
///     struct Version1 {
///         euros: u64,
///     }
///     Ok(Wallet { cents: 100 * snapshot.decode::<Version1>()?.euros })
/// }
///
/// fn upcast_event(wallet: &mut Wallet, event: Stored<'_>) -> Result<bool, TaskError> {
///     if event.method() != "add_euros" {
///         return Ok(false); // runs the present method with the name of the event
///     }
///     let arguments: (u64,) = event.decode()?;
///     wallet.add_cents(100 * arguments.0);
///     Ok(true)
/// }
///
/// # let folder = tempfile::tempdir()?;
/// # let url = format!("folder:{}", folder.path().display());
/// Runtime::builder().storage(&url).init()?.shutdown(); // creates the storage
/// let old = r#"{"kind":"entity", "class":"Wallet", "key":7, "version":1, "state":{"euros":5},
///               "events":[{"version":1, "method":"add_euros", "arguments":[2]}]}"#;
/// Store::import(&url, "default", old.as_bytes())?;
///
/// let rt = Runtime::builder().storage(&url).init()?;
/// assert_eq!(rt.get(Wallet::of(7).cents())?, 700);
/// # Ok::<(), actinic::Error>(())
/// ```
///
/// # When the functions run
///
/// - An entity is converted when it is next loaded. `upcast` runs at each load until the state is stored again, so it must have no effects.
/// - Stored messages and reminders of an earlier version pass through `upcast_event`, unless their method is `async`.
/// - A program refuses to load an entity that a later version has stored.
/// - When a runtime starts, it compares its classes with the classes of the last build, and reads the stored states for up to 20 s
///   (`ACTINIC_CHECK_SECONDS`). If a change affects stored rows and `version` is not raised, the runtime refuses and names the change.
///
/// # While two builds run
///
/// | case | result |
/// |---|---|
/// | The host lacks the method, or the caller has a later `version` | The call fails. So remove a method only when no running build calls it |
/// | The same, for a message | It waits for the move to the newer build, and so do later messages. Without a newer build, it is treated like a panic |
/// | The caller has an earlier `version` | If the arguments still fit the method, the call passes through `upcast_event` |
/// | `upcast_event` returns `Ok(true)` for a call | The call takes effect. If the method has a result, the caller gets `ActorUnavailable` with "has taken effect" |
/// | `upcast_event` returns `Err` for a call | The call panics. So return `Ok(false)` for each unchanged method |
/// | The result type has changed | The call takes effect, and the caller gets `Codec` |
///
/// - `upcast_event` sees no call or message to an `async` method. It also sees no call on `&self`, and no call with references inside its
///   arguments. Rename such a method if its meaning changes.
/// - Partitions move separately, so for a moment entities call each other across builds. In an upgrade, such a call waits up to five
///   seconds for the move. In a rollback, it does not wait. Use `tell` where an error would lose work.
/// - A subscriber gets an error for a message that it cannot decode, and a later `ack` includes that message. So upgrade subscribers
///   before publishers.
///
/// # After a rollback
///
/// | a new field of | is kept |
/// |---|---|
/// | the state, or a struct in one of its fields | until `delete_state`, also if the older build assigns a whole new value |
/// | a struct in a map, an `Option` or a variant | until a write lacks that key, value or variant, or an `event` method changes the struct |
/// | an element of a sequence or a tuple | while the element is unchanged |
/// | a struct within a flattened, untagged or internally tagged type | never |
///
/// If both builds have stored a renamed field, the value of the older build counts, unless it is empty or zero.
#[derive(Clone, Copy, Debug)]
pub struct Stored<'a> {
    pub(crate) version: u32,
    pub(crate) method: &'a str,
    pub(crate) bytes: &'a [u8],
}

impl<'a> Stored<'a> {
    /// The `version` of the class that has stored the value.
    #[must_use]
    pub fn version(&self) -> u32 {
        self.version
    }

    /// The name of the method of an event or a message. It is empty for a state.
    #[must_use]
    pub fn method(&self) -> &'a str {
        self.method
    }

    /// Decodes the state, or the arguments of an event or a message as a tuple, such as `(u64,)` for one argument.
    ///
    /// # Errors
    /// `Codec` if the value does not fit `T`.
    pub fn decode<T: DeserializeOwned>(&self) -> Result<T, TaskError> {
        from_stored(self.bytes)
    }
}

/// A message of an earlier version: that version, the name of the method, and the method's arguments.
pub(super) type OldMessage = (u32, String, Bytes);

pub(super) struct Upcast<A>(PhantomData<fn() -> A>);

impl<A: EntityClass> Method for Upcast<A> {
    type Actor = A;
    type Args = (Arg<OldMessage>,);
    type Out = Single<()>;
    const INFO: &'static MethodInfo =
        &MethodInfo { name: "upcast_event", group: None, exclusive: true, is_async: false };

    const IS_OF_ENTITY: bool = true;

    fn run(state: &mut A, (message,): (OldMessage,)) -> Body<()> {
        let (version, method, bytes) = message;
        // Panic on an error: an `Err` would count as the effect of the message, while a panic rolls the state back and keeps the message.
        if let Err(why) = A::entity_type().apply(state, Stored { version, method: &method, bytes: &bytes }) {
            panic!("{why}");
        }
        Body::Now(Ok(()))
    }

    fn run_shared(_state: &A, _message: (OldMessage,)) -> Body<()> {
        Body::Now(Ok(()))
    }

    fn start(_state: StateLock<A>, _message: (OldMessage,)) -> BoxFuture<'static, Given<()>> {
        Box::pin(future::ready(Ok(())))
    }
}
