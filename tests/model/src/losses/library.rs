//! The tasks and actors of programs that lose workers and nodes. All are deterministic, and have retries without limit.

use actinic::prelude::*;
use serde::{Deserialize, Serialize};

/// Copies of one number.
pub(super) type Block = Vec<u64>;

/// The number of items of a stream.
pub(super) const ITEMS: u64 = 3;

/// Depends on each number and on their order.
pub(super) fn mix(start: u64, numbers: impl IntoIterator<Item = u64>) -> u64 {
    numbers.into_iter().fold(start, |sum, number| sum.wrapping_mul(1_000_003).wrapping_add(number))
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Work {
    pub(super) start: u64,
    pub(super) is_large: bool,
    pub(super) lasts_ms: u64,
    pub(super) crashes: bool,
}

fn crash_once(crashes: bool) {
    if crashes && actinic::attempt() == 0 {
        std::process::exit(1);
    }
}

#[remote(max_retries = -1)]
pub(super) fn plain(work: Work, inputs: Vec<Block>) -> Block {
    std::thread::sleep(Duration::from_millis(work.lasts_ms));
    crash_once(work.crashes);
    vec![mix(work.start, inputs.iter().map(|input| input[0])); if work.is_large { 20_000 } else { 1 }]
}

#[remote(max_retries = -1)]
pub(super) fn nested(work: Work, inputs: Vec<Block>) -> Result<Block, TaskError> {
    plain.remote(work, inputs).get()
}

#[remote(max_retries = -1)]
pub(super) async fn awaiting(work: Work, inputs: Vec<ObjectRef<Block>>) -> Result<Block, TaskError> {
    plain.remote(work, inputs).await
}

#[remote(max_retries = -1)]
pub(super) fn delegating(work: Work, inputs: Vec<Block>) -> Vec<ObjectRef<Block>> {
    vec![plain.remote(work, inputs)]
}

#[remote(max_retries = -1)]
pub(super) fn storing(work: Work, inputs: Vec<Block>) -> Result<Vec<ObjectRef<Block>>, TaskError> {
    Ok(vec![actinic::put(plain.call(work, inputs))?])
}

#[remote(max_retries = -1)]
pub(super) fn streaming(work: Work, inputs: Vec<Block>) -> impl Iterator<Item = Block> {
    let of_item = move |item| Work { start: work.start + item, crashes: work.crashes && item == 1, ..work };
    (0..ITEMS).map(move |item| plain.call(of_item(item), inputs.clone()))
}

/// Reports its process under this key, and never returns.
#[remote(max_retries = -1)]
pub(super) fn stuck(key: String) -> actinic::Result<()> {
    Runtime::current()?.kv_put(key, std::process::id().to_string(), true)?;
    loop {
        std::thread::park();
    }
}

#[remote(max_retries = -1)]
pub(super) fn parent_of_stuck(key: String) -> Result<(), TaskError> {
    stuck.options().num_cpus(0.5).remote(key).get()
}

/// Its seat keeps it away from the head.
#[remote(resource("seat", 1), max_restarts = -1, max_task_retries = -1, checkpoint_every = 1)]
#[derive(Serialize, Deserialize)]
pub(super) struct Ledger(u64);

#[remote]
impl Ledger {
    fn new() -> Self {
        Self(0)
    }

    fn book(&mut self, input: Block, crashes: bool) -> Block {
        self.0 = mix(self.0, [input[0]]);
        crash_once(crashes);
        vec![self.0]
    }

    #[remote(max_task_retries = 0)]
    fn stick(&mut self, key: String) -> actinic::Result<()> {
        stuck.call(key)
    }
}
