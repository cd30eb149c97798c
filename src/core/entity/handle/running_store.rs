//! Reaches the stored entities and messages through a running runtime.

use std::sync::Arc;

use actinic_actors::{error::TaskError, runtime::engine::Engine};

use crate::{
    entity::{
        class,
        record::{
            address::Address,
            wire::{Action, Message},
        },
        route::system::{self, EntitySystem},
        store::{invalid_id, parse_id, Store},
    },
    error::Result,
    storage::Role,
    ObjectRef, Runtime,
};

impl Store {
    /// Opens the storage and the namespace of a runtime. Unlike with [`Store::open`], the storage may be the control store.
    ///
    /// # Errors
    /// If the storage cannot be opened.
    pub fn of(rt: &Runtime) -> Result<Self> {
        Self::of_engine(&rt.engine)
    }

    fn of_engine(engine: &Arc<Engine>) -> Result<Self> {
        let url = EntitySystem::of(engine).url(engine);
        let storage = url.open(engine, Role::Reader)?;
        Ok(Self::reading(storage.into()))
    }

    /// Like [`Store::of`], but `None` if a program without durable classes has not created a storage.
    pub(crate) fn if_used(engine: &Arc<Engine>) -> Result<Option<Self>> {
        let is_needed = class::of_program().any(|class| class.is_durable());
        match Self::of_engine(engine) {
            Ok(store) => Ok(Some(store)),
            Err(error) if is_needed => Err(error),
            Err(_) => Ok(None),
        }
    }
}

/// Resends a message that was set aside. The message gets its full number of attempts again.
///
/// A message is *set aside* when it has used up the `max_attempts` of its method. It then stays
/// in the storage until you retry or [drop](drop_message) it. [`Store::messages`] lists it with its
/// [id](crate::entity::StoredMessage::id). The result is `false` if no message with this id is set aside.
///
/// # Examples
/// ```rust,standalone_crate
/// use actinic::{entity::{retry_message, Store}, prelude::*};
///
/// #[remote(durable)]
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct Account {
///     cents: u64,
/// }
///
/// #[remote]
/// impl Account {
///     fn new(_name: String) -> Self {
///         Self { cents: 0 }
///     }
///
///     fn deposit(&mut self, cents: u64) {
///         self.cents += cents;
///     }
///
///     #[remote(max_attempts = 1)]
///     fn charge(&mut self, cents: u64) -> Result<(), String> {
///         self.cents = self.cents.checked_sub(cents).ok_or("insufficient funds")?;
///         Ok(())
///     }
/// }
///
/// # let folder = tempfile::tempdir()?;
/// # let url = format!("folder:{}", folder.path().display());
/// let rt = Runtime::builder().storage(&url).init()?;
/// rt.get(Account::of("ada").tell().charge(300))?;
/// assert!(rt.drain(Duration::from_secs(10))); // waits for the delivery
///
/// let store = Store::open(&url, "default")?;
/// let message = store.messages().next().expect("one message is left")?;
/// assert!(message.is_set_aside);
/// assert!(message.error.is_some_and(|error| error.contains("insufficient funds")));
///
/// // Remove the cause, and try again.
/// let rt = Runtime::builder().storage(&url).init()?;
/// rt.get(Account::of("ada").deposit(500))?;
/// assert!(rt.get(retry_message(&message.id))?);
/// assert!(rt.drain(Duration::from_secs(10)));
/// assert_eq!(store.entity("Account", &"ada")?.unwrap().state["cents"], 200);
/// # Ok::<(), actinic::Error>(())
/// ```
///
/// The returned reference fails if `id` does not have the form of an id. A tool without a runtime uses [`Store::retry_message`].
pub fn retry_message(id: &str) -> ObjectRef<bool> {
    let retries = true;
    resolve(id, retries).unwrap_or_else(ObjectRef::failed)
}

/// Deletes a message that was set aside, so that it never takes effect.
///
/// The result is `false` if no message with this [id](crate::entity::StoredMessage::id) is set aside. [`retry_message`] has an example
/// that finds such a message.
pub fn drop_message(id: &str) -> ObjectRef<bool> {
    let retries = false;
    resolve(id, retries).unwrap_or_else(ObjectRef::failed)
}

/// Resends a message that was set aside if `retries` is true, and deletes it otherwise.
fn resolve(id: &str, retries: bool) -> Result<ObjectRef<bool>, TaskError> {
    let (partition, number) = parse_id(id).ok_or_else(invalid_id)?;
    let to = Address::within(partition).ok_or_else(invalid_id)?;
    let request = Message { to, action: Action::Resolve { number, retries } };
    Ok(system::request_with(request, "a message", |results| match results.first() {
        Some(is_found) => is_found.decode() == Ok(true),
        None => false,
    }))
}
