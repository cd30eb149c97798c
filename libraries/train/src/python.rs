//! `PythonLoop`: runs a Python program as each rank, and answers the requests of the object `worker` in `python/actinic.py`.

#[cfg_attr(not(feature = "arrow"), path = "python/no_datasets.rs")]
mod datasets;
mod pipe;
mod rendezvous;

use std::collections::BTreeMap;

use actinic::{
    collective::ReduceOp,
    data::Element,
    library::{lose_worker, Work},
    prelude::*,
};
use actinic_python::{Error, Python, PythonProgram, Value};
use serde::{Deserialize, Serialize};

use self::datasets::{Datasets, EpochKey, Reader};
use crate::{
    trainer::{Encoding, Kind, Save},
    Checkpoint, Failure, TrainLoop, Worker,
};

const MODULES: [(&str, &str); 4] = [
    ("actinic", include_str!("python/actinic.py")),
    ("actinic_dcp", include_str!("python/actinic_dcp.py")),
    ("actinic_files", include_str!("python/actinic_files.py")),
    ("actinic_snapshot", include_str!("python/actinic_snapshot.py")),
];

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
/// | `worker.save(step, metrics, state)` | the same, with a checkpoint of rank 0's state for all ranks; another state on another rank is an error |
/// | `worker.save(step, metrics, state, per_rank=True)` | as [`Worker::save_per_rank`]; a state with a `DTensor` is always saved so |
/// | `worker.wait_for_save()` | as [`Worker::wait_for_save`] |
/// | `worker.restore(default=None)` | this rank's state in the checkpoint from which this group starts, with its tensors on the CPU |
/// | `worker.saved_ranks`, `worker.restore_rank(rank)` | as [`Worker::saved_ranks`] and [`Worker::restore_rank`] |
/// | `worker.storage_writer(step, metrics)`, `worker.storage_reader()` | for [`torch.distributed.checkpoint`](#sharded-models) |
/// | `worker.allreduce(value, op="sum")` | combines a number, an array or a tensor; also `"mean"`, `"min"`, `"max"`, `"product"` |
/// | `worker.epoch(name, batch, seed=0, skip=0)` | a dataset's batches, as by `Worker::epoch`, except the first `skip`; supports `len` |
/// | `batch.rows`, `batch.weight` | a `pyarrow.Table`, and the batch's fraction of the step's rows |
/// | `batch.numpy(columns, dtype="float32")` | these columns as a matrix, in this order, or one column as a vector; null is NaN. The type must hold each integer exactly |
///
/// Pass a dataset with `PythonLoop::dataset`. Under `DistributedDataParallel`, multiply the loss of a batch by
/// `batch.weight * worker.size`.
///
/// # Checkpoints
///
/// `save` copies the state, and a thread writes that copy while the script goes on. The memory for the copies of tensors stays allocated
/// for the next `save`; for tensors on a GPU, it is pinned.
///
/// [`Checkpoint::state`](crate::Checkpoint::state) gives the state as [`Bytes`]. They have the format of `torch.save` if the
/// program has imported PyTorch, and otherwise that of `pickle`. Loading them can run code, so resume only from folders that you trust.
/// Unless they were saved per rank, a finished run also leaves these bytes in its folder, as `last-state.pt` or `last-state.pkl`.
/// In Python, `actinic.load(path, rank=0)` reads the state from any checkpoint, given as a file or as bytes, such as `winner-3.state` in
/// the folder of a search.
///
/// # Sharded models
///
/// `dcp.save(state, storage_writer=worker.storage_writer(step, metrics))` makes a checkpoint to which each rank writes its shards, in the
/// background. `dcp` is `torch.distributed.checkpoint`, and all ranks must make the call.
///
/// `dcp.load(state, storage_reader=worker.storage_reader())` reads only the shards that this rank needs, in a group of any size. The reader
/// is `None` at the first start. `worker.restore` and `actinic.load` give such a state with whole tensors.
///
/// # Without the trainer
///
/// After `pip install ./libraries/train/src/python`, the same script also runs alone and under `torchrun`. `report` then prints the
/// metrics, and `allreduce` uses `torch.distributed`.
///
/// | variable | meaning |
/// |---|---|
/// | `ACTINIC_CHECKPOINT` | the file that `save` writes and `restore` reads. Without it, nothing is saved. For states per rank and shards, all ranks must share its folder, and `save` waits for the files |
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
    /// Requests the manifest of the checkpoint from which the group starts.
    Manifest,
    Read {
        rank: usize,
        start: u64,
        len: u64,
    },
    Report {
        step: u64,
        metrics: BTreeMap<String, f64>,
    },
    /// The state follows through the named pipe at `pipe`.
    Save {
        step: u64,
        metrics: BTreeMap<String, f64>,
        kind: Kind,
        pipe: String,
    },
    /// A hash of the state that this rank passes to `save`.
    Compare {
        step: u64,
        hash: u64,
    },
    WaitForSave,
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
        Question::Manifest => Ok(Value::of(worker.restorer.as_ref().map(|restorer| restorer.manifest().clone()))?),
        Question::Read { rank, start, len } => {
            let restorer = worker.restorer.as_ref().ok_or("the group has started without a checkpoint")?;
            Ok(Value::of(restorer.read(rank, start, len)?)?)
        }
        Question::Report { step, metrics } => {
            let metrics: Vec<_> = metrics.iter().map(|(name, value)| (name.as_str(), *value)).collect();
            worker.report(step, &metrics)?;
            Ok(Value::default())
        }
        Question::Save { step, metrics, kind, pipe } => {
            worker.save_chunks(Save { step, metrics, kind }, pipe::Chunks::open(&pipe)?)?;
            Ok(Value::default())
        }
        Question::Compare { step, hash } => {
            worker.compare(step, hash)?;
            Ok(Value::default())
        }
        Question::WaitForSave => {
            worker.wait_for_save()?;
            Ok(Value::default())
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

    fn work(&self) -> Work {
        let work =
            Work::of_this_build().with_fields("the loop", &self.python).with("its module", &self.python.module_text());
        work.with("the datasets", &self.datasets)
    }

    fn exported_state(checkpoint: &Checkpoint) -> Option<(&'static str, Bytes)> {
        let state = match checkpoint.manifest().kind {
            Kind { per_rank: true, .. } => return None,
            Kind { encoding: Encoding::Python, .. } => checkpoint.read_part(0).ok()?,
            Kind { .. } => checkpoint.state::<Bytes>().ok()?,
        };
        // `torch.save` writes a ZIP archive.
        let file_name = if state.starts_with(b"PK") { "last-state.pt" } else { "last-state.pkl" };
        Some((file_name, state))
    }

    fn run(&self, worker: &mut Worker) -> Result<Value, Failure> {
        let python = rendezvous::meet(worker, self.python.clone())?;
        let python = MODULES.into_iter().fold(python, |python, (name, source)| python.with_module(name, source));
        let mut program = PythonProgram::start(&python.env_var("ACTINIC_TRAINER", "1"))?;
        let result = self.answer_until_end(&mut program, worker);
        // A thread of the process may still write the last state.
        worker.finish_writing();
        result
    }
}

impl PythonLoop {
    fn answer_until_end(&self, program: &mut PythonProgram, worker: &mut Worker) -> Result<Value, Failure> {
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

crate::register!(PythonLoop, id = "actinic_train::python::_::_::PythonLoop");
