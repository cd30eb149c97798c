//! Data types and their encoding: [`Bytes`], [`Tensor`], `RecordBatch` (feature `arrow`), the [`bulk`] attribute and the [`codec`].
//!
//! The codec encodes a value as a small MessagePack part and a list of *out-of-band* buffers, as Python's pickle protocol 5 does.
//! Large arrays are never encoded element by element.
//!
//! Invariant: encoding copies a buffer at most once, or not at all if it is shared, as in a tensor. Decoding copies nothing: a
//! decoded [`Tensor`] or [`Bytes`] is a view of the encoded buffer.

mod buffer;
pub mod bulk;
pub mod codec;
mod element;
mod payload;
#[cfg(feature = "arrow")]
mod record_batch;
mod shape;
mod tensor;

pub use buffer::Bytes;
pub use element::{DType, Element};
#[cfg(feature = "arrow")]
pub use record_batch::RecordBatch;
pub use shape::{Shape, TensorError};
pub use tensor::Tensor;

/// Buffers have the memory layout of the machine, so all machines of a cluster must agree on it.
const _: () = assert!(
    cfg!(target_endian = "little") && size_of::<usize>() == 8,
    "the data format is that of 64-bit little-endian machines"
);
