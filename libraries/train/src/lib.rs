//! Small neural networks, and data-parallel training on Actinic.
//!
//! [`nn`] has a multi-layer perceptron and optimisers, on flat vectors of parameters. [`sgd`] trains a classifier with several
//! workers, through a sharded parameter server or an allreduce (Figure 13 of the Ray paper).
//!
//! ```
//! use actinic::prelude::*;
//! use actinic_train::{sgd::{Sgd, Strategy}, Dataset};
//!
//! let rt = Runtime::init()?;
//! let (train, test) = Dataset::digits().split(360);
//! let trained = Sgd { strategy: Strategy::AllReduce, epochs: 20, ..Sgd::default() }.train(&rt.put(train)?)?;
//! assert!(trained.accuracy(&test) > 0.85);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
#![deny(missing_docs)]

mod dataset;
pub mod nn;
pub mod sgd;

pub use self::dataset::Dataset;
