//! Classes of entities: their settings, their registry, and how a state is built from its rows.

pub(crate) mod carried_codec;
mod field_names;
mod lookups;
pub(crate) mod offline;
mod shape;
pub(crate) mod table;
pub(crate) mod upcast;

use std::{
    any::{Any, TypeId},
    sync::{LazyLock, OnceLock},
    time::Duration,
};

use actinic_actors::{
    data::codec::{self, digest, unknown_fields::UnknownFields, Encodable},
    entities::core::{
        ledger::Lane,
        schema::{ClassSchema, MethodSchema},
    },
    error::{sentence, TaskError, TaskErrorKind},
    options::{ActorOptions, RestartOptions},
    panics,
    runtime::{
        actor::{
            cell::{replaying, StateRef},
            OWN_STATE,
        },
        context,
    },
    sorted::SortedMap,
    supervision::Backoff,
};
use serde::{de::DeserializeOwned, Serialize};
use xxhash_rust::xxh3::{xxh3_64_with_seed, Xxh3};

use self::{
    carried_codec::CarriedCodec,
    field_names::fields_of,
    shape::Shape,
    table::{ClassTable, Table},
    upcast::{Stored, Upcast},
};
use super::{
    record::{
        address::Address,
        key_text, rows,
        wire::{stored_record, to_stored, Input},
    },
    Sender,
};
use crate::{
    actor::{
        class::ClassEntry,
        entity_method::{self, EntityMethod},
        method::MethodEntry,
        ActorClass,
    },
    data::Data,
    error::Error,
    task::{
        arg::{Arg, ArgSet},
        task_cell::{args::Params, AnyValue, Given},
    },
};
use actinic_actors::call_policy::CallPolicy;

/// The default `idle_timeout` of a durable entity (as in Akka).
const IDLE_TIMEOUT_DURABLE: Duration = Duration::from_secs(120);
const NAME_BYTES_MAX: usize = 128;

/// The arguments of an entity's constructor.
#[diagnostic::on_unimplemented(
    message = "the constructor of an entity takes its key and nothing else: `fn new(key: K) -> Self`"
)]
pub trait EntityKey: ArgSet {
    /// The type of the key.
    type Key: Data;
}

impl<K: Data> EntityKey for (Arg<K>,) {
    type Key = K;
}

/// A class of entities. Implemented by `#[remote(entity)]` and `#[remote(durable)]`.
pub trait EntityClass: ActorClass {
    /// The type of the key.
    type Key: Data;
    /// The result of [`Entity::tell`](super::Entity::tell), with a method for each method of the class.
    type Sender;
    /// The description of the class.
    fn entity_type() -> &'static EntityType;
    /// Adds the methods of the class to `sender`.
    fn sender(sender: Sender) -> Self::Sender;
}

/// A class of entities in this program, collected at link time.
pub struct RegisteredEntity(pub fn() -> &'static EntityType);

inventory::collect!(RegisteredEntity);

/// A built-in class that the program uses. It is treated like the program's own classes, so its stored messages are sent as soon as the
/// runtime starts.
pub struct UsedClass(pub fn() -> &'static EntityType);

inventory::collect!(UsedClass);

type AnyState = Box<dyn Any>;
/// The stored fields of a state that are unknown to this build.
pub(super) type Unknown = Option<Box<UnknownFields>>;
type AddUnknown = fn(&UnknownFields, &dyn Any, &[u8], bool) -> Option<(Vec<u8>, Unknown)>;
type LoadState = fn(&[u8]) -> Result<(AnyState, Unknown), TaskError>;
type UpcastState = Box<dyn Fn(Stored<'_>) -> Given<AnyState> + Send + Sync>;
type UpcastEvent = Box<dyn Fn(&mut dyn Any, Stored<'_>) -> Given<bool> + Send + Sync>;

/// How the state of a durable class is stored.
pub(crate) struct Durability {
    pub(super) version: u32,
    pub(super) save: fn(&dyn Any, &mut Vec<u8>) -> Result<(), TaskError>,
    /// See [`UnknownFields::add_to`].
    pub(super) add_unknown: AddUnknown,
    load: LoadState,
    view: fn(&dyn Any) -> &dyn Encodable,
    shape: LazyLock<Shape>,
    upcast: Option<UpcastState>,
    upcast_event: Option<UpcastEvent>,
}

impl Durability {
    /// A hash that tells whether a state in memory has changed. It is cheaper than `save`, which reads the state back. Runs user code.
    pub(super) fn hash_of(&self, state: &dyn Any) -> Option<u128> {
        let encoded = codec::encode((self.view)(state)).ok()?;
        let mut hasher = Xxh3::new();
        hasher.update(&encoded.meta);
        for buffer in &encoded.buffers {
            hasher.update(buffer);
        }
        Some(hasher.digest128())
    }

    /// See [`digest::sum_of_leaves`]. Runs user code.
    pub(super) fn sum_of(&self, state: &dyn Any) -> Option<u64> {
        digest::sum_of_leaves((self.view)(state))
    }
}

/// The options of an entity class.
#[must_use]
pub struct EntitySettings {
    pub(super) options: ActorOptions,
    pub(super) idle_timeout: Option<Duration>,
    pub(super) durability: Option<Durability>,
    /// Whether the state has fields that are not stored.
    pub(super) has_skipped_fields: bool,
    /// The codec of the state. It is set if the class is not durable, and its states can be encoded.
    pub(super) carried: Option<CarriedCodec>,
    /// The reason why a move does not carry the state: a `Drop`, or fields that serde skips. Ignored if the class is `movable`.
    pub(super) obstacle: Option<&'static str>,
    pub(super) is_movable: bool,
    pub(super) is_atomic: bool,
    pub(super) table: Option<ClassTable>,
    pub(super) keeps_events: bool,
    pub(super) set_aside_retention: Option<Duration>,
}

impl EntitySettings {
    /// The settings of a class that is not durable. `options` apply to its activations.
    pub fn new(options: ActorOptions) -> Self {
        // Restarts have no limit and no backoff, so that a caller that sends bad input cannot delay the calls of other callers.
        let restarts = RestartOptions { max: None, backoff: Backoff::NONE, ..RestartOptions::default() };
        Self {
            options: ActorOptions { restarts, ..options },
            idle_timeout: None,
            durability: None,
            has_skipped_fields: false,
            carried: None,
            obstacle: None,
            is_movable: false,
            is_atomic: true,
            table: None,
            keeps_events: false,
            set_aside_retention: None,
        }
    }

    /// Makes the class durable, so that its states are stored.
    pub fn durable<A: Serialize + DeserializeOwned + 'static>(self, has_skipped_fields: bool) -> Self {
        let durability = Durability {
            version: 1,
            save: |state, into| to_stored(state.downcast_ref::<A>().expect(OWN_STATE), into),
            add_unknown: |unknown, state, written, has_gap| {
                unknown.add_to(state.downcast_ref::<A>().expect(OWN_STATE), written, has_gap)
            },
            load: load::<A>,
            view: |state| state.downcast_ref::<A>().expect(OWN_STATE),
            shape: LazyLock::new(Shape::of::<A>),
            upcast: None,
            upcast_event: None,
        };
        Self { idle_timeout: Some(IDLE_TIMEOUT_DURABLE), durability: Some(durability), has_skipped_fields, ..self }
    }

    /// Lets the state move with its entity to another host.
    pub fn movable<A: Serialize + DeserializeOwned + 'static>(self) -> Self {
        Self { carried: Some(CarriedCodec::of::<A>()), is_movable: true, ..self }
    }

    /// Lets a move carry the state if it has a codec, no `Drop` and no skipped fields. A `Drop` or a skipped field may rely on a newly
    /// constructed state.
    pub fn carried_if_safe(self, (carried, has_drop, has_skipped_fields): (Option<CarriedCodec>, bool, bool)) -> Self {
        let obstacle = if has_drop {
            Some("a `Drop`")
        } else if has_skipped_fields {
            Some("fields that serde skips")
        } else {
            None
        };
        Self { carried, obstacle, ..self }
    }

    /// The time without calls after which an entity is passivated.
    pub fn idle_timeout(self, timeout: Duration) -> Self {
        Self { idle_timeout: Some(timeout), ..self }
    }

    /// Whether a durable call that returns `Err` is undone.
    pub fn atomic(self, is_atomic: bool) -> Self {
        Self { is_atomic, ..self }
    }

    /// Keeps the events when an entity is passivated, instead of replacing them by a snapshot.
    pub fn keep_events(self) -> Self {
        Self { keeps_events: true, ..self }
    }

    /// How long a message to the class is kept after it was set aside.
    pub fn set_aside_retention(self, retention: Duration) -> Self {
        Self { set_aside_retention: Some(retention), ..self }
    }

    /// Keeps a row for each entity in this table.
    pub fn table<A>(self, table: Table<A>) -> Self {
        Self { table: Some(table.0), ..self }
    }

    /// The version of the stored state and events.
    pub fn version(mut self, version: u32) -> Self {
        if let Some(durability) = &mut self.durability {
            durability.version = version;
        }
        self
    }

    /// Converts a snapshot of an earlier version.
    pub fn upcast<A: 'static>(mut self, upcast: fn(Stored<'_>) -> Given<A>) -> Self {
        if let Some(durability) = &mut self.durability {
            durability.upcast = Some(Box::new(move |stored| {
                let state = upcast(stored)?;
                Ok(Box::new(state))
            }));
        }
        self
    }

    /// Applies an event of an earlier version.
    pub fn upcast_event<A: 'static>(mut self, upcast: fn(&mut A, Stored<'_>) -> Given<bool>) -> Self {
        if let Some(durability) = &mut self.durability {
            durability.upcast_event = Some(Box::new(move |state, stored| {
                let state = state.downcast_mut().expect(OWN_STATE);
                upcast(state, stored)
            }));
        }
        self
    }
}

/// A class of entities, without its Rust type.
pub struct EntityType {
    /// The name in stores and messages.
    pub(crate) name: &'static str,
    module: &'static str,
    pub(super) has_started_hook: bool,
    pub(super) has_stopping_hook: bool,
    pub(super) actor: &'static ClassEntry,
    settings_of: fn() -> EntitySettings,
    settings: OnceLock<EntitySettings>,
    /// Decodes the parameters of the constructor.
    load_params: fn(&[u8]) -> Result<AnyValue, TaskError>,
    key_as_json: fn(&[u8]) -> Option<String>,
    key_type: fn() -> &'static str,
    upcast: &'static MethodEntry,
}

impl EntityType {
    /// The description of class `A`.
    ///
    /// # Panics
    /// At compile time, if the name is empty or too long.
    #[must_use]
    pub const fn of<A: EntityClass>(
        name: &'static str,
        module: &'static str,
        settings: fn() -> EntitySettings,
    ) -> Self {
        assert!(!name.is_empty() && name.len() <= NAME_BYTES_MAX, "the name of an entity class has 1 to 128 bytes");
        Self {
            name,
            module,
            has_started_hook: A::HOOKS.started.is_some(),
            has_stopping_hook: A::HOOKS.stopping.is_some(),
            actor: ClassEntry::of::<A>(),
            settings_of: settings,
            settings: OnceLock::new(),
            load_params: entity_method::load::<<A::Args as ArgSet>::Params>,
            key_as_json: key_text::of_type::<A::Key>,
            key_type: std::any::type_name::<A::Key>,
            upcast: MethodEntry::of::<Upcast<A>>(),
        }
    }

    #[inline]
    pub(super) fn settings(&self) -> &EntitySettings {
        self.settings.get_or_init(self.settings_of)
    }

    #[inline]
    pub(super) fn is_durable(&self) -> bool {
        self.settings().durability.is_some()
    }

    /// Whether a method on `&self` could change the stored state.
    pub(super) fn has_locks(&self) -> bool {
        self.settings().durability.as_ref().is_some_and(|durability| durability.shape.has_locks) && !self.is_built_in()
    }

    /// The name of the crate that defines the class.
    pub(super) fn crate_name(&self) -> &'static str {
        self.module.split("::").next().unwrap_or_default()
    }

    /// Whether the class belongs to this crate, such as the class of a topic or a workflow.
    pub(super) fn is_built_in(&self) -> bool {
        self.module.starts_with("actinic_core::")
    }

    /// Whether this is a built-in class with methods that change the state through `&self`. Such methods decide when a snapshot is stored.
    pub(super) fn has_shared_changes(&self) -> bool {
        self.is_built_in() && (self.actor.methods)().by_name.values().any(|method| method.is_shared_change())
    }

    pub(super) fn type_name(&self) -> &'static str {
        self.actor.name
    }

    /// The readable form of a stored key; see [`key_text`]. `None` if the key does not fit its type. Runs user code.
    pub(super) fn readable_key(&self, stored: &[u8]) -> Option<String> {
        let json = panics::catch(|| (self.key_as_json)(stored)).ok()?;
        json.map(key_text::of_json)
    }

    /// Whether the key is a `String` or a common integer. All releases write such keys into SQL tables in the same readable form.
    pub(super) fn has_plain_keys(&self) -> bool {
        let name = (self.key_type)();
        name == std::any::type_name::<String>() || ["u16", "u32", "u64", "usize", "i16", "i32", "i64"].contains(&name)
    }

    /// The version of the stored state and events. It is zero if the class is not durable.
    pub(super) fn version(&self) -> u32 {
        self.settings().durability.as_ref().map_or(0, |durability| durability.version)
    }

    /// The version, the fields and the methods of the class. `None` if the class is not durable. Runs user code.
    pub(super) fn schema(&self) -> Option<ClassSchema> {
        let durability = self.settings().durability.as_ref()?;
        let fields = durability.shape.fields.clone();
        let methods = (self.actor.methods)().by_name.iter().filter_map(|(name, method)| {
            let entity_method = method.entity.as_ref()?;
            let EntityMethod { is_event, source: (params, code), .. } = *entity_method;
            let params = params.split_whitespace().map(str::to_owned).collect();
            let event_code = if is_event { Some(code) } else { None };
            Some(((*name).to_owned(), MethodSchema { params, event_code }))
        });
        Some(ClassSchema { version: self.version(), fields, methods: methods.collect() })
    }

    /// A hash of the class's name, its version and the names of its methods.
    pub(super) fn interface_hash(&self) -> u64 {
        let seed = xxh3_64_with_seed(self.name.as_bytes(), self.version().into());
        let methods = (self.actor.methods)().by_name.keys().map(|name| xxh3_64_with_seed(name.as_bytes(), seed));
        methods.fold(seed, u64::wrapping_add)
    }

    /// The method and the input with which a call reaches an activation. `version` is the version of the class in the caller's program.
    pub(super) fn delivery_of(
        &self,
        to: &Address,
        method: &str,
        input: Input,
        version: u32,
    ) -> Result<(&'static MethodEntry, Input), TaskError> {
        let has_upcast =
            self.settings().durability.as_ref().is_some_and(|durability| durability.upcast_event.is_some());
        let found = self.method(method);
        if version > self.version() {
            let reason = format!("its sender has the later version {version} of the class; run the newer program");
            return Err(match input {
                // A stored message fails as a codec error, since the entity is available. With `not_run`, the message would delay
                // later messages for ever.
                Input::Stored(_) => TaskErrorKind::codec(&format!("{to}.{method}"), reason),
                _ => to.not_run(method, reason),
            });
        }
        let is_earlier_version = (1..self.version()).contains(&version);
        let needs_upcast = has_upcast && is_earlier_version;
        let is_async = found.is_some_and(|entry| entry.info.is_async);
        let input = match input {
            Input::Stored(args) if needs_upcast && !is_async => {
                let old_message = (version, method, args);
                // The method `upcast` has the old message as its only argument.
                let upcast_args = stored_record(&(old_message,))?;
                return Ok((self.upcast, Input::Stored(upcast_args)));
            }
            Input::Live(args) if needs_upcast => Input::Earlier(version, args),
            input => input,
        };
        let Some(found) = found else {
            let reason = "the program of its host has no such method".to_owned();
            return Err(TaskErrorKind::codec(&format!("{to}.{method}"), reason));
        };
        Ok((found, input))
    }

    /// The number of calls that can run at once, outside of groups.
    pub(super) fn concurrency(&self) -> usize {
        let has_async_readers = (self.actor.methods)().has_async_readers;
        let limits = self.settings().options.concurrency_limits(has_async_readers);
        limits[0]
    }

    /// The lane of a method: the way in which an entity starts its messages. `None` if the class has no such method.
    pub(super) fn lane(&self, method: &str) -> Option<Lane> {
        let info = self.method(method)?.info;
        let ActorOptions { concurrency_groups: groups, max_concurrency, .. } = &self.settings().options;
        if info.exclusive {
            return Some(Lane::Exclusive);
        }
        // The lanes of groups are numbered from 1. Lane 0 is for the methods outside of groups.
        for ((name, limit), number) in groups.iter().zip(1..) {
            if info.group == Some(&name[..]) {
                return Some(if *limit == 1 { Lane::Serial(number) } else { Lane::Parallel });
            }
        }
        let is_serial = match max_concurrency {
            Some(limit) => *limit == 1,
            None => groups.is_empty() || !info.is_async,
        };
        Some(if is_serial { Lane::Serial(0) } else { Lane::Parallel })
    }

    pub(super) fn policy(&self, method: &str) -> CallPolicy {
        match self.method(method) {
            Some(method) => (method.of_entity().policy)(),
            None => CallPolicy::default(),
        }
    }

    /// The method with this name. `None` if there is none, or if it takes no direct calls.
    pub(super) fn direct_method(&self, name: &[u8]) -> Option<&'static MethodEntry> {
        let name = std::str::from_utf8(name).ok()?;
        self.method(name).filter(|method| !method.has_reply)
    }

    pub(super) fn method(&self, name: &str) -> Option<&'static MethodEntry> {
        (self.actor.methods)().by_name.get(name).copied()
    }

    pub(super) fn new_state(&self, key: &[u8]) -> Result<AnyState, TaskError> {
        let params = self.params_of(key)?;
        self.actor.build(params)
    }

    pub(super) fn params_of(&self, key: &[u8]) -> Result<AnyValue, TaskError> {
        // The parameters are a tuple of one value, which MessagePack encodes as an array.
        const ARRAY_OF_ONE: u8 = 0x91;
        let params = [&[ARRAY_OF_ONE], key].concat();
        (self.load_params)(&params)
    }

    /// Splits a stored value into its version and the rest. Refuses a version that is later than that of this build.
    fn split_version<'a>(&self, durability: &Durability, value: &'a [u8]) -> Result<(u32, &'a [u8]), String> {
        let (version, rest) = value.split_first_chunk().ok_or("a row is damaged")?;
        let stored = u32::from_be_bytes(*version);
        let own = durability.version;
        if stored > own {
            return Err(format!(
                "it was stored by version {stored} of {}, and this is version {own}; run the newer program",
                self.name
            ));
        }
        Ok((stored, rest))
    }

    /// Decodes a snapshot. Also returns whether the snapshot has the current version, and if so, its unknown fields.
    pub(super) fn load_snapshot(
        &self,
        durability: &Durability,
        value: &[u8],
    ) -> Result<(AnyState, bool, Unknown), String> {
        let (version, bytes) = self.split_version(durability, value)?;
        let is_current = version == durability.version;
        if !is_current && let Some(upcast) = &durability.upcast {
            let state = upcast(Stored { version, method: "", bytes })
                .map_err(|error| format!("`upcast` has failed for version {version}: {}", sentence(&*error)))?;
            return Ok((state, is_current, None));
        }
        let (state, unknown) = (durability.load)(bytes).map_err(|error| {
            format!("{error}; give a new field `#[serde(default)]`, or raise `version` and give `upcast`")
        })?;
        let unknown = if is_current { unknown } else { None };
        Ok((state, is_current, unknown))
    }

    /// Applies a stored event to a state. Runs within the constructor's task, or [offline](offline).
    pub(super) fn replay(&self, durability: &Durability, state: &mut dyn Any, value: &[u8]) -> Result<(), String> {
        const DAMAGED: &str = "an event is damaged";
        let (version, name, bytes) = rows::split_event(value).ok_or(DAMAGED)?;
        self.split_version(durability, &version.to_be_bytes())?;
        let method = std::str::from_utf8(name).map_err(|_| DAMAGED)?;
        let event = Stored { version, method, bytes };
        if offline::is_active() {
            return self.apply(state, event);
        }
        let task = context::current_task().map(|task| task.head().id).ok_or("no constructor runs")?;
        replaying(task, || self.apply(state, event))
    }

    /// Offers an event, a message or a call of an earlier version to `upcast_event`. Returns whether `upcast_event` has applied it.
    pub(super) fn upcast_event(&self, state: &mut dyn Any, event: Stored<'_>) -> Result<bool, String> {
        let upcast = self.settings().durability.as_ref().and_then(|durability| durability.upcast_event.as_ref());
        let Some(upcast) = upcast else { return Ok(false) };
        if event.version >= self.version() {
            return Ok(false);
        }
        upcast(state, event)
            .map_err(|error| format!("`upcast_event` has failed for `{}`: {}", event.method, sentence(&*error)))
    }

    /// Applies an event or a message to a state: by `upcast_event` if it has an earlier version, or else by its method.
    pub(super) fn apply(&self, state: &mut dyn Any, event: Stored<'_>) -> Result<(), String> {
        let is_applied = self.upcast_event(state, event)?;
        if is_applied {
            return Ok(());
        }
        let Stored { version, method, bytes } = event;
        const HINT: &str = "raise `version` and give `upcast_event`, or run the newer build that has stored it";
        let applied = match self.method(method) {
            Some(found) if found.info.is_async => Err("an `async` method cannot apply a stored event".to_owned()),
            Some(found) => match found.codec().load(bytes) {
                Ok(params) => {
                    drop(found.run(StateRef::Exclusive(state), Params::Resolved(params)));
                    Ok(())
                }
                Err(error) => Err(error.to_string()),
            },
            None => Err("the class has no such method".to_owned()),
        };
        applied.map_err(|why| format!("`{method}` of version {version}: {why}; {HINT}"))
    }
}

fn load<A: Serialize + DeserializeOwned + 'static>(bytes: &[u8]) -> Result<(AnyState, Unknown), TaskError> {
    let has_no_fields = fields_of::<A>().is_empty();
    let (state, unknown) = UnknownFields::read::<A>(bytes, has_no_fields).map_err(|error| {
        TaskErrorKind::codec(std::any::type_name::<A>(), format!("the stored value does not fit: {error}"))
    })?;
    Ok((Box::new(state), unknown))
}

/// All classes of this executable by their names.
static CLASSES: LazyLock<SortedMap<&'static str, &'static EntityType>> =
    LazyLock::new(|| all().map(|class| (class.name, class)).collect());

fn all() -> impl Iterator<Item = &'static EntityType> {
    inventory::iter::<RegisteredEntity>.into_iter().map(|RegisteredEntity(class)| class())
}

/// The classes that the program defines, and the built-in classes that it uses.
pub(super) fn of_program() -> impl Iterator<Item = &'static EntityType> {
    all().filter(|class| !class.is_built_in() || is_used(class))
}

fn is_used(class: &EntityType) -> bool {
    inventory::iter::<UsedClass>.into_iter().any(|UsedClass(used)| used().name == class.name)
}

#[cfg(feature = "web")]
pub(crate) fn has_durable() -> bool {
    of_program().any(EntityType::is_durable)
}

pub(super) fn named(name: &str) -> Option<&'static EntityType> {
    CLASSES.get(name).copied()
}

pub(super) fn of_type(id: TypeId) -> Option<&'static EntityType> {
    static BY_TYPE: LazyLock<SortedMap<TypeId, &'static EntityType>> =
        LazyLock::new(|| all().map(|class| (class.actor.state_id(), class)).collect());
    BY_TYPE.get(&id).copied()
}

/// Refuses a class that has invalid options, or the same name as another class.
pub(crate) fn check() -> Result<(), Error> {
    for class in of_program() {
        let invalid = |name, hint: &str| {
            Err(Error::Setting {
                name,
                value: format!("that of {}::{}", class.module, class.name),
                hint: hint.to_owned(),
            })
        };
        let options = &class.settings().options;
        let methods = (class.actor.methods)();
        if named(class.name).is_some_and(|other| !std::ptr::eq(other, class)) {
            return invalid(
                "entity_name",
                "another class has this name, so they would share their data; set `entity_name = \"..\"` on one",
            );
        }
        if class.is_durable() && class.version() == 0 {
            return invalid("version", "the first version is 1");
        }
        if !class.is_durable() && methods.by_name.keys().any(|method| class.policy(method) != CallPolicy::default()) {
            return invalid(
                "durable",
                "`max_attempts`, `backoff`, `time_limit` and `ordered` need `#[remote(durable)]`",
            );
        }
        if let Some(hint) = table::fault_of(class) {
            return invalid("table", &hint);
        }
        if options.max_pending_calls == 0 {
            return invalid("max_pending_calls", "the limit must be at least 1");
        }
        if !class.is_durable() && methods.by_name.values().any(|method| method.of_entity().is_event) {
            return invalid("event", "only a durable class has events; use `#[remote(durable)]`");
        }
    }
    Ok(())
}
