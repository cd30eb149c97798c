//! Batch inference with pools of actors.

use super::*;

/// Replaces each row by its own number and the size of the batch.
#[remote]
struct Model {
    number: i64,
    /// Each call takes an item.
    gate: Option<Queue<()>>,
}

#[remote]
impl Model {
    fn new(number: i64, gate: Option<Queue<()>>) -> Self {
        Self { number, gate }
    }

    fn infer(&mut self, batch: RecordBatch) -> RecordBatch {
        if let Some(gate) = &self.gate {
            gate.get().unwrap();
        }
        batch_of(&vec![[Some(self.number), Some(batch.num_rows() as i64)]; batch.num_rows()])
    }

    /// Opens the gate for the other actor once it has seen this value.
    fn infer_and_open(&mut self, batch: RecordBatch, gate: Queue<()>, last: i64) -> RecordBatch {
        if rows_of(&batch).iter().any(|row| row[1] == Some(last)) {
            for _ in 0..2 {
                gate.put(()).unwrap();
            }
        }
        self.infer(batch)
    }
}

fn prompts(rows: i64) -> tempfile::TempDir {
    folder_of([("a.csv", (0..rows).fold("key,value\n".to_owned(), |text, n| text + &format!("0,{n}\n")))])
}

fn rows_by_actor(results: &Dataset) -> BTreeMap<i64, i64> {
    results.clone().group_by(["key"], [Aggregate::count()]).rows().unwrap().map(Result::unwrap).collect()
}

both! {
    fn one_small_file_reaches_each_actor(_rt: Runtime) {
        let folder = prompts(1_200);
        let pool = Dataset::read_csv(&folder).map_batches_on((0..3).map(|n| Model::remote(n, None)).collect(), |of, batch| of.infer(batch));
        assert_eq!(rows_by_actor(&pool).len(), 3);
        let sizes = pool.batch_rows(500).select(["value"]).distinct().sort(["value"]);
        assert_eq!(shown(&sizes), "value:Int64 | 200 | 500");
    }

    fn the_free_actor_gets_the_next_batch(_rt: Runtime) {
        let (folder, gate) = (prompts(257), Queue::<()>::new(9));
        let actors = vec![Model::remote(0, Some(gate.clone())), Model::remote(1, None)];
        let pool = Dataset::read_csv(&folder).map_batches_on(actors, move |of, batch| of.infer_and_open(batch, gate.clone(), 256));
        assert_eq!(rows_by_actor(&pool.batch_rows(1)), [(0, 2), (1, 255)].into());
    }

    fn actors_can_hold_all_cpus_or_wait_for_them(_rt: Runtime) {
        let folder = prompts(900);
        let actors = (0..3).map(|n| Model::options().num_cpus(1).remote(n, None)).collect();
        let pool = Dataset::read_csv(&folder).block_bytes(1_024).shuffle(1).map_batches_on(actors, |of, batch| of.infer(batch));
        assert_eq!(rows_by_actor(&pool.sort(["value"])).values().sum::<i64>(), 900);
    }
}

#[remote]
fn meet(batch: RecordBatch, arrivals: Queue<()>, count: usize) -> RecordBatch {
    if batch["value"].as_primitive::<Int64Type>().value(0) != 0 {
        arrivals.put(()).unwrap();
        wait_until("all blocks run at once", || arrivals.len().unwrap() >= count);
    }
    batch_of(&numbers(1))
}

#[test]
fn the_memory_limit_grows_with_the_cpus() {
    let rt = Runtime::builder().num_cpus(32).memory(64 << 30).init().unwrap();
    let block = |first: i64| {
        let zeros = Arc::new(Int64Array::from_value(first, 1 << 20)) as ArrayRef;
        let table = arrow::array::RecordBatch::try_from_iter([("key", zeros.clone()), ("value", zeros)]).unwrap();
        rt.put(RecordBatch::from(table)).unwrap()
    };
    // 24 of these blocks need more than 1 GiB. The first one runs alone.
    let arrivals = Queue::new(99);
    let blocks = [block(0)].into_iter().chain(vec![block(1); 24]);
    let met = Dataset::from_blocks(blocks).map_batches(move |batch| meet.remote(batch, arrivals.clone(), 24));
    assert_eq!(met.count().unwrap(), 25);
}
