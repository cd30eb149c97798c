//! Errors: [`TaskError`] says why a task or call has no value, and [`Error`] why any other operation has failed.
//!
//! If a task returns `Err` or panics, a [`TaskError`] takes the place of its result. The error reaches each `get`, and each task that
//! depends on that result. [`TaskError::downcast_ref`] returns your original error.
//!
//! ```
//! use actinic::{prelude::*, TaskErrorKind};
//! use serde::{Deserialize, Serialize};
//!
//! #[derive(Debug, PartialEq, Serialize, Deserialize, thiserror::Error)]
//! #[error("only {left} left")]
//! struct SoldOut {
//!     left: u32,
//! }
//!
//! #[remote]
//! fn reserve(count: u32) -> Result<u32, SoldOut> {
//!     if count > 3 {
//!         return Err(SoldOut { left: 3 });
//!     }
//!     Ok(count)
//! }
//!
//! #[remote]
//! fn price(count: u32) -> u32 {
//!     5 * count
//! }
//!
//! let rt = Runtime::init()?;
//! let error = rt.get(price.remote(reserve.remote(4))).unwrap_err(); // `price` never runs
//! assert_eq!(error.downcast_ref::<SoldOut>(), Some(&SoldOut { left: 3 }));
//! assert!(matches!(error.kind(), TaskErrorKind::Failed { .. }));
//! assert!(!error.is_safe_to_retry()); // `reserve` has run
//! # Ok::<(), actinic::Error>(())
//! ```
//!
//! `downcast_ref` needs a type that implements `std::error::Error`, which `String` does not. Between processes, the type also needs
//! `Serialize` and `Deserialize`, and [`register_error!`](crate::register_error) if it is wrapped in an error of `anyhow` or `eyre`.
//!
//! | to learn whether | call |
//! |---|---|
//! | the task has returned `Err` or panicked | [`TaskError::is_exception`] |
//! | the task was cancelled | [`TaskError::is_cancelled`] |
//! | a wait has timed out | [`TaskError::is_timeout`] |
//! | the call has certainly had no effect | [`TaskError::is_safe_to_retry`] |
//!
//! [`TaskErrorKind`] lists all causes. An error that is never read is logged.

pub(crate) mod families;

pub use actinic_actors::error::{TaskError, TaskErrorKind};

/// Why an operation of the runtime has failed, such as its start or the search for an actor.
///
/// `?` converts a [`TaskError`] and the errors of the other modules into this type. So `main` can return `actinic::Result<()>`.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A task, a call or a `get` failed.
    #[error(transparent)]
    Task(#[from] TaskError),
    /// The runtime could not be started.
    #[error("the runtime could not be started: {0}")]
    Start(#[from] actinic_actors::runtime::start::StartError),
    /// The cluster cannot be reached.
    #[cfg(feature = "cluster")]
    #[error(transparent)]
    Cluster(#[from] actinic_actors::core_worker::ConnectError),
    /// A cluster of local processes cannot be started.
    #[error(transparent)]
    LocalCluster(#[from] families::ClusterError),
    /// A message to an actor has no answer.
    #[error(transparent)]
    Ask(#[from] families::AskError),
    /// An operation on a [`Queue`](crate::util::Queue) failed.
    #[error(transparent)]
    Queue(#[from] families::QueueError),
    /// A collective operation failed.
    #[error(transparent)]
    Collective(#[from] actinic_actors::collective::CollectiveError),
    /// A setting is invalid.
    #[error("the setting {name} is {value}: {hint}")]
    Setting {
        /// The name of the setting.
        name: &'static str,
        /// Its value.
        value: String,
        /// What to do.
        hint: String,
    },
    /// The feature is not supported.
    #[error("{0}")]
    Unsupported(String),
    /// A placement group cannot be created.
    #[error("the placement group cannot be created: {0}")]
    PlacementGroup(#[from] actinic_actors::placement::GroupError),
    /// There is no actor with this name.
    #[error("there is no actor named '{name}' in namespace '{namespace}'; unless it is detached, an actor ends with its last handle. \
         For an actor of another program, set ACTINIC_ADDRESS to its cluster, and give both programs one `RuntimeBuilder::namespace`")]
    NoSuchActor {
        /// The name.
        name: String,
        /// The namespace.
        namespace: String,
    },
    /// An actor with this name exists already.
    #[error(
        "there is an actor named '{name}' in namespace '{namespace}' already; use get_if_exists(true) to share it"
    )]
    NameTaken {
        /// The name.
        name: String,
        /// The namespace.
        namespace: String,
    },
    /// The actor with this name belongs to another class.
    #[error("the actor named '{name}' does not belong to class {class}; a class is known by its crate and module, so two programs must \
         take it from one library")]
    WrongClass {
        /// The name.
        name: String,
        /// The requested class.
        class: &'static str,
    },
    /// A supervisor cannot be added.
    #[error("the supervisor cannot be added: {0}")]
    Supervision(#[from] actinic_actors::supervision::SupervisionError),
    /// The control store refused the request, or cannot be reached.
    #[error("the control store: {0}")]
    Gcs(#[from] actinic_actors::gcs::client::GcsError),
    /// The storage of durable entities cannot be used.
    #[error(transparent)]
    Storage(#[from] families::StorageError),
    /// The input of [`Store::import`](crate::entity::Store::import) is invalid.
    #[error(transparent)]
    Import(#[from] families::ImportError),
    /// A subscription to a topic has no next message.
    #[cfg(feature = "topics")]
    #[error(transparent)]
    Topic(#[from] families::TopicError),
    /// A request of the state API failed.
    #[error(transparent)]
    State(#[from] families::StateError),
    /// An I/O operation failed.
    #[error("an I/O operation failed: {0}")]
    Io(#[from] std::io::Error),
}

actinic_actors::debug_as_sentence!(Error);

impl From<TaskErrorKind> for Error {
    fn from(kind: TaskErrorKind) -> Self {
        Self::Task(kind.into())
    }
}

/// The result type of this crate's functions.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Lets [`TaskError::downcast_ref`] find this type in an error of `anyhow` or `eyre` from another process, as in
/// `register_error!(SoldOut);`. The type needs `Serialize` and `Deserialize`. The outermost registered error of a chain is sent.
#[macro_export]
macro_rules! register_error {
    ($error:ty) => {
        $crate::__private::inventory::submit! {
            $crate::__private::RegisteredError {
                codec: || ::std::option::Option::Some($crate::__private::ErrorCodec::of::<$error>()),
            }
        }
    };
}

/// Lets web clients see the text of an error type, with status 422, as in `public_error!(SoldOut);`.
///
/// By default, they see only a plain text, such as that of `Err("sold out")`. Any other error gives status 500, and goes to the log.
/// A second argument selects the public values of the type.
///
/// ```
/// #[derive(Debug, thiserror::Error)]
/// enum OrderError {
///     #[error("sold out")]
///     SoldOut,
///     #[error("the warehouse cannot be reached: {0}")]
///     Warehouse(std::io::Error),
/// }
///
/// actinic::public_error!(OrderError, |error| matches!(error, OrderError::SoldOut));
///
/// #[actinic::remote]
/// fn order(is_reachable: bool) -> Result<(), OrderError> {
///     Err(if is_reachable { OrderError::SoldOut } else { OrderError::Warehouse(std::io::Error::other("db-7")) })
/// }
///
/// let rt = actinic::Runtime::init()?;
/// assert!(rt.get(order.remote(true)).unwrap_err().is_public());
/// assert!(!rt.get(order.remote(false)).unwrap_err().is_public());
/// # Ok::<(), actinic::Error>(())
/// ```
#[macro_export]
macro_rules! public_error {
    ($error:ty) => {
        $crate::__private::inventory::submit! {
            $crate::__private::PublicErrorType {
                name: ::std::option::Option::Some(::std::any::type_name::<$error>),
                admits: |error| error.is::<$error>(),
            }
        }
    };
    ($error:ty, $is_public:expr) => {
        $crate::__private::inventory::submit! {
            $crate::__private::PublicErrorType {
                name: ::std::option::Option::None,
                admits: |error| error.downcast_ref::<$error>().is_some_and($is_public),
            }
        }
    };
}
