//! The values that tasks and actors take and return.
//!
//! Any type with `Clone`, `Serialize` and `Deserialize` that is `Send + Sync + 'static` is [`Data`]. Keep large contents in a [`Tensor`]
//! or in [`Bytes`], also within your own types.
//!
//! ```
//! use actinic::prelude::*;
//! use serde::{Deserialize, Serialize};
//!
//! #[derive(Clone, Serialize, Deserialize)]
//! struct Image {
//!     name: String,
//!     pixels: Tensor<f32>,
//! }
//!
//! #[remote]
//! fn load(name: String) -> Image {
//!     Image { name, pixels: Tensor::full([512, 512], 0.5) }
//! }
//!
//! let rt = Runtime::init()?;
//! let image = rt.get(load.remote("cat"))?;
//! assert_eq!(image.pixels.get([0, 0]), Some(0.5));
//! assert!(image.pixels.is_view()); // its 1 MiB are read in place
//! # Ok::<(), actinic::Error>(())
//! ```
//!
//! A value of up to 100 KiB is cloned for each reader. A larger value is written once to the *object store*, which is shared memory.
//! A `Tensor` or `Bytes` in such a value is read in place, aligned to 64 bytes, and stays valid while you hold it, even after the runtime
//! has ended. Other types, such as `Vec<f32>`, are decoded for each reader.
//!
//! Encoding drops the fields that serde skips. A debug build encodes small results and values of `put`, too, so that this shows early
//! ([`RuntimeBuilder::encode_small_values`](crate::RuntimeBuilder::encode_small_values)).
//!
//! A value that cannot be encoded, such as a connection, can be passed within one process as a [`Local`](crate::Local).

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
