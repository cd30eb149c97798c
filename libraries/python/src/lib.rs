//! Python code as supervised actors: an object in a child process, with tensors as NumPy arrays.
//!
//! | type | is |
//! |---|---|
//! | [`Python`] | the description of an object: its class, arguments and interpreter |
//! | [`PythonActor`] | an actor with that object, embedded or on any node |
//! | [`PythonProcess`] | the object without an actor, for the state of your own actor or for a task |
//! | [`PythonProgram`] | a script or a function that runs to its end, and calls back |
//!
//! ```
//! use actinic::prelude::*;
//! use actinic_python::{Python, PythonActor};
//!
//! let rt = Runtime::init()?;
//! let normal = PythonActor::remote(Python::module("statistics", "NormalDist").args((100, 15)));
//! let value = rt.get(normal.call("cdf", (100,)))?;
//! let probability: f64 = value.decode()?;
//! assert_eq!(probability, 0.5);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Values
//!
//! The arguments of a call are a tuple, or `()` for none. The fields of a struct or a map are keyword arguments.
//!
//! | Rust | Python | also from Python |
//! |---|---|---|
//! | `()`, `None` | `None` | |
//! | `bool`, integers of up to 64 bits, floats, `String` | `bool`, `int`, `float`, `str` | NumPy's scalars |
//! | [`Bytes`](actinic::Bytes) | `bytes` | `bytearray` |
//! | `Vec`, tuple | `list` | `tuple`, `set` |
//! | struct, map | `dict` | dataclasses |
//! | enum | `"Variant"` or `{"Variant": content}` | |
//! | [`Tensor`](actinic::Tensor) | `numpy.ndarray` | PyTorch's tensors on any device, and any object with `__array__`; `bool` becomes `u8` |
//! | `ObjectRef<Value>` | its value | |
//!
//! A result can also be one of these:
//!
//! | Python | Rust |
//! |---|---|
//! | an array of numbers or truth values | also nested `Vec`s, or a JSON value |
//! | a `dict` with integer keys | also a JSON value, with the keys as strings |
//! | an array of texts, times or objects | nested `Vec`s |
//! | `datetime`, `date`, `time`, `numpy.datetime64` | their text in ISO 8601, as the types of `jiff` and `chrono` read it; `NaT` is `None` |
//! | `timedelta`, `numpy.timedelta64` | `Duration`; a negative one is an error |
//! | `Decimal`, `UUID`, `Path` | their text |
//! | a data frame of pandas, Polars or PyArrow; a `Series` with labels | `RecordBatch`, with the labels as columns, apart from the row numbers of a frame. It needs the package `pyarrow` |
//! | such a frame with only numbers | also a `Tensor` without its labels, if one type holds all its numbers exactly |
//!
//! The element type of a tensor must match exactly. NumPy needs the package `ml_dtypes` for `bf16`. A result has at most 128 levels of
//! nesting. Only memory limits its size.
//!
//! A tensor of PyTorch that travels on as a [`Value`] reaches another Python process as a tensor on the CPU, with its element type and
//! layout. Where PyTorch is not installed, it is a NumPy array. [`PythonActorHandle::call_on_device`] leaves it on its GPU.
//!
//! Python maps an argument of 1 MiB or more where it lies in the object store, and writes a result of that size there. Each side may keep
//! and change its tensors: a change copies the affected pages, and a kept tensor keeps its object in the store's memory.
//!
//! The encoded form of a tensor is a triple: a type code, a shape, and bytes of the matching size. Any other triple with such contents also
//! becomes an array.
//!
//! The interpreter is Python 3.10 or later. It needs NumPy only for tensors.
//!
//! A struct and a [`Value`] keep the order of a model's features. To return a frame as JSON, call its `to_dict("records")`.
#![deny(missing_docs)]
#![cfg_attr(docsrs, feature(doc_cfg))]

mod actor;
mod channel;
mod child;
mod control;
mod error;
mod kept;
mod lane;
mod link;
mod loans;
mod process;
mod program;
mod resolve;
mod settings;
mod value;

pub use self::{
    actor::{PythonActor, PythonActorHandle},
    error::{Error, Result, Traceback},
    process::{Items, PythonProcess},
    program::PythonProgram,
    settings::Python,
    value::Value,
};
