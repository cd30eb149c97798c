//! Data types for arguments and results of tasks.

pub(crate) mod local;

use serde::{de::DeserializeOwned, Serialize};

#[cfg(feature = "arrow")]
pub use actinic_actors::data::RecordBatch;
pub use actinic_actors::data::{bulk, Bytes, Element, Tensor};

/// A value that can be an argument, a result or an object. It can be encoded, sent, and cloned for each reader.
///
/// Implemented for every type with the required traits. Bulk types ([`Bytes`], [`Tensor`]) are cloned in constant time and read in
/// place. Other values should be small, or contain their large data as bulk types.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be an argument or a result of a remote call",
    label = "needs `{Self}` to be data",
    note = "derive what is missing: `#[derive(Clone, serde::Serialize, serde::Deserialize)]`; data is also `Send + Sync`",
    note = "pass a pool, a channel or another value of this process as `Local<T>` or `LocalOnce<T>`"
)]
pub trait Data: Serialize + DeserializeOwned + Clone + Send + Sync + 'static {}

#[diagnostic::do_not_recommend]
impl<T: Serialize + DeserializeOwned + Clone + Send + Sync + 'static> Data for T {}
