//! Data-parallel training on Actinic.
//!
//! Several workers each have a copy of your model and a share of the data. They sum their gradients after each step, so all copies stay
//! equal. If a worker or a node is lost, the training continues from its last checkpoint. Start with [`Trainer`].
//!
//! | item | purpose |
//! |---|---|
//! | [`Trainer`] | runs your [`TrainLoop`] on several workers, and continues after a lost node |
//! | `PythonLoop` | a loop in Python, such as a script of PyTorch; it needs the feature `python` |
//! | `Samples` | the rows of a dataset of `actinic-data`, in shuffled batches for each rank |
//! | [`Weights`] | named tensors in safetensors files, which PyTorch loads |
//! | [`EventFile`] | curves that TensorBoard opens |
//! | [`nn`] | a multi-layer perceptron and optimisers, on flat vectors of parameters |
//! | [`sgd`] | a ready-made classifier, with a sharded parameter server or an allreduce (Figure 13 of the Ray paper) |
//!
//! # Examples
//!
//! Two workers train the ready-made classifier on handwritten digits:
//!
//! ```
//! use actinic::prelude::*;
//! use actinic_train::{sgd::{Sgd, Strategy}, Dataset};
//!
//! let rt = Runtime::init()?;
//! let (train, test) = Dataset::digits().split(360);
//! let train = rt.put(train)?;
//! let sgd = Sgd { strategy: Strategy::AllReduce, epochs: 20, ..Sgd::default() };
//! let trained = sgd.train(&train)?;
//! assert!(trained.accuracy(&test) > 0.85);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
#![deny(missing_docs)]
#![cfg_attr(docsrs, feature(doc_cfg))]

mod dataset;
mod events;
pub mod nn;
#[cfg(feature = "python")]
mod python;
#[cfg(feature = "arrow")]
mod samples;
pub mod sgd;
mod trainer;
mod weights;

#[cfg(feature = "python")]
pub use self::python::PythonLoop;
#[cfg(feature = "arrow")]
pub use self::samples::{Epoch, SampleBatch, SampleWriter, Samples};
#[doc(hidden)]
pub use self::trainer::rank as __private;
pub use self::{
    dataset::Dataset,
    events::EventFile,
    trainer::{Batch, Checkpoint, Failure, Finished, Registered, Report, TrainError, TrainLoop, Trainer, Worker},
    weights::{Weights, WeightsError},
};
