//! `PythonLoop`: runs a Python program as each rank, and answers the requests of the object `worker` in `python/actinic.py`.

#[cfg_attr(not(feature = "arrow"), path = "python/no_datasets.rs")]
mod datasets;
mod rendezvous;

use std::collections::BTreeMap;

use actinic::{collective::ReduceOp, data::Element, library::lose_worker, prelude::*};
use actinic_python::{Error, Python, PythonProgram, Value};
use serde::{Deserialize, Serialize};

use self::datasets::{Datasets, EpochKey, Reader};
use crate::{Checkpoint, Failure, TrainLoop, Worker};

/// A training loop in Python: a [script](Python::script), or a function. It needs the feature `python`.
///
/// Each rank gets the variables that `torchrun` sets: `RANK`, `WORLD_SIZE`, `MASTER_ADDR`, `MASTER_PORT`, and those that begin with
/// `LOCAL_`, `GROUP_`, `ROLE_` and `TORCHELASTIC_`. If each rank of a node has a GPU of its own, that GPU is `cuda:LOCAL_RANK`. Otherwise a
/// rank sees only its own GPUs. `from actinic import worker` gives the [`Worker`]:
///
/// | Python | effect |
/// |---|---|
/// | `worker.rank`, `worker.size` | this rank, and the number of ranks |
/// | `worker.report(step, metrics)` | sends rank 0's `dict` of numbers to the caller |
/// | `worker.save(step, metrics, state)` | the same, with a checkpoint of rank 0's state |
/// | `worker.restore(default=None)` | the state of the checkpoint from which this group starts, with its tensors on the CPU |
/// | `worker.allreduce(value, op="sum")` | combines a number, an array or a tensor; also `"mean"`, `"min"`, `"max"`, `"product"` |
/// | `worker.epoch(name, batch, seed=0, skip=0)` | a dataset's batches, as by `Worker::epoch`, except the first `skip`; supports `len` |
/// | `batch.rows`, `batch.weight` | a `pyarrow.Table`, and the batch's fraction of the step's rows |
/// | `batch.numpy(columns, dtype="float32")` | these columns as a matrix, in this order, or one column as a vector; null is NaN. An integer type must hold each value, and floats that round integers give a warning |
///
/// Pass a dataset with `PythonLoop::dataset`. Under `DistributedDataParallel`, multiply the loss of a batch by
/// `batch.weight * worker.size`.
///
/// [`Checkpoint::state`](crate::Checkpoint::state) gives the state as [`Bytes`], up to 4 GiB. The bytes come from `torch.save` if the
/// program has imported PyTorch, and otherwise from `pickle`. Loading them can run code, so resume only from folders that you trust.
/// A finished run also leaves these bytes in its folder, as `last-state.pt` or `last-state.pkl`. In Python, `actinic.load(path)` reads
/// the state from any checkpoint, given as a file or as bytes, such as `winner-3.state` in the folder of a search. To load the bytes of
/// `Checkpoint::state` yourself, use `pickle.loads(state)` or `torch.load(io.BytesIO(state))`.
///
/// # Without the trainer
///
/// After `pip install ./libraries/train/src/python`, the same script also runs alone and under `torchrun`. `report` then prints the
/// metrics, and `allreduce` uses `torch.distributed`.
///
/// | variable | meaning |
/// |---|---|
/// | `ACTINIC_CHECKPOINT` | the file that `save` writes and `restore` reads. Without it, nothing is saved |
/// | `ACTINIC_DATASETS` | a folder with a folder of Parquet files for each dataset, such as `train`. Each rank reads all rows into memory, and a seed gives another order than in the trainer |
///
/// # The end of a run
///
/// The output is the result of rank 0's function. An exception ends the run. If a process dies without an exception, a new group continues.
///
/// ```
/// use actinic::prelude::*;
/// use actinic_python::Python;
/// use actinic_train::{PythonLoop, Trainer};
///
/// let source = "from actinic import worker\ndef train(factor): return worker.allreduce(factor * worker.rank)";
/// let _rt = Runtime::init()?;
/// let python = Python::source(source, "train").args((10,));
/// let finished = Trainer::new(3).run(&PythonLoop::new(python))?;
/// let output = finished.output.ok_or("the run was stopped")?;
/// let sum: u32 = output.decode()?;
/// assert_eq!(sum, 30);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PythonLoop {
    python: Python,
    datasets: Datasets,
}

// The loop only passes the handles of its datasets on, so a panic leaves them intact.
impl std::panic::UnwindSafe for PythonLoop {}
impl std::panic::RefUnwindSafe for PythonLoop {}

impl PythonLoop {
    /// Creates a loop that runs this script or function on each rank.
    #[must_use]
    pub fn new(python: Python) -> Self {
        Self { python, datasets: Datasets::default() }
    }
}

#[derive(Deserialize)]
enum Question {
    Restore,
    Report { step: u64, metrics: BTreeMap<String, f64>, state: Option<Bytes> },
    Allreduce(ReduceOp, Numbers),
    Rows(String),
    Batch(EpochKey, usize),
}

#[derive(Deserialize)]
enum Numbers {
    Float(f64),
    I64(Tensor<i64>),
    F32(Tensor<f32>),
    F64(Tensor<f64>),
}

fn allreduce<T: Element>(worker: &mut Worker, mut tensor: Tensor<T>, op: ReduceOp) -> Result<Tensor<T>, Failure> {
    worker.allreduce(&mut tensor, op)?;
    Ok(tensor)
}

fn answer(worker: &mut Worker, reader: &mut Reader<'_>, question: Value) -> Result<Value, Failure> {
    let question = question.decode()?;
    match question {
        Question::Rows(name) => reader.rows(&name),
        Question::Batch(epoch, step) => reader.batch(worker, epoch, step),
        Question::Restore => {
            let state = worker.restore::<Bytes>()?;
            Ok(Value::of(state)?)
        }
        Question::Report { step, metrics, state } => {
            let metrics: Vec<_> = metrics.iter().map(|(name, value)| (name.as_str(), *value)).collect();
            match state {
                Some(state) => worker.save(step, &metrics, &state)?,
                None => worker.report(step, &metrics)?,
            }
            Ok(Value::of(())?)
        }
        Question::Allreduce(op, numbers) => {
            let combined = match numbers {
                Numbers::Float(number) => {
                    let tensor = allreduce(worker, vec![number].into(), op)?;
                    Value::of(tensor.as_slice()[0])
                }
                Numbers::I64(tensor) => {
                    let tensor = allreduce(worker, tensor, op)?;
                    Value::of(tensor)
                }
                Numbers::F32(tensor) => {
                    let tensor = allreduce(worker, tensor, op)?;
                    Value::of(tensor)
                }
                Numbers::F64(tensor) => {
                    let tensor = allreduce(worker, tensor, op)?;
                    Value::of(tensor)
                }
            };
            Ok(combined?)
        }
    }
}

/// Whether the exception has a class that `torch.distributed` or a socket raises when a peer has ended.
fn may_come_from_a_peer(error: &Error) -> bool {
    let Error::Exception { class, .. } = error else { return false };
    ["RuntimeError", "Dist", "Connection", "BrokenPipe"].iter().any(|prefix| class.starts_with(prefix))
}

impl TrainLoop for PythonLoop {
    type Output = Value;

    const HAS_OWN_CONNECTIONS: bool = true;

    fn exported_state(checkpoint: &Checkpoint) -> Option<(&'static str, Bytes)> {
        let state: Bytes = checkpoint.state().ok()?;
        // `torch.save` writes a ZIP archive.
        let file_name = if state.starts_with(b"PK") { "last-state.pt" } else { "last-state.pkl" };
        Some((file_name, state))
    }

    fn run(&self, worker: &mut Worker) -> Result<Value, Failure> {
        let python = rendezvous::meet(worker, self.python.clone())?;
        let python = python.with_module("actinic", include_str!("python/actinic.py")).env_var("ACTINIC_TRAINER", "1");
        let mut program = PythonProgram::start(&python)?;
        let mut reader = Reader::new(&self.datasets);
        let mut refusal = None;
        let result = program.run(|question| match answer(worker, &mut reader, question) {
            Ok(value) => Ok(value),
            Err(error) => {
                let message = error.to_string();
                refusal = Some(error);
                Err(message)
            }
        });
        let error = match result {
            Ok(output) => return Ok(output),
            // `lose_worker` unwinds, so this arm gives no value.
            Err(error @ Error::Ended { .. }) => lose_worker(&error.to_string()),
            Err(error) => error,
        };
        // The exception may only repeat the error of `answer`. That error is then returned, since its type shows the trainer whether a
        // worker was lost.
        if let Error::Exception { message, .. } = &error
            && let Some(refusal) = refusal
            && *message == refusal.to_string()
        {
            return Err(refusal);
        }
        if !matches!(error, Error::Cancelled { .. }) {
            let node = Runtime::current()?.node_id().short();
            let failure = TaskError::failed("PythonLoop.train", &node, error.clone().into());
            worker.blame(failure, may_come_from_a_peer(&error));
        }
        Err(error.into())
    }
}

crate::register!(PythonLoop);
