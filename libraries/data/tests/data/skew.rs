//! Joins and JSON that are much larger in memory than their inputs.

use super::*;

#[remote]
fn size_of_block(block: RecordBatch) -> RecordBatch {
    batch_of(&[[Some(block.num_rows() as i64), None]])
}

both! {
    fn a_join_gives_its_rows_in_small_blocks_for_any_keys(_rt: Runtime) {
        use JoinKind::{Anti, Full, Inner, Left, Right, Semi};
        let keyed = |count: i64, key: fn(i64) -> Option<i64>| (0..count).map(|n| [key(n), Some(n)]).collect::<Vec<Row>>();
        let frequent: fn(i64) -> Option<i64> = |n| Some(if n % 50 == 0 { n } else { 7 });
        let sides = [
            (keyed(150, |n| Some(n % 4)), keyed(60, |n| Some(1 + n % 4))),
            (keyed(700, |n| (n % 10 == 0).then_some(n)), keyed(700, |n| (n % 10 == 0).then_some(2 * n))),
            (keyed(60, Some), keyed(900, frequent)),
            (keyed(900, frequent), keyed(60, Some)),
        ];
        for ((left, right), kind) in sides.iter().flat_map(|sides| [Inner, Left, Right, Full, Semi, Anti].map(|kind| (sides, kind))) {
            let (joined, expected) = join_with_model(from_rows(left), left.clone(), right, kind);
            let joined = joined.materialize().unwrap();
            assert_eq!(sorted(rows_of(&joined.collect().unwrap())), sorted(expected), "{kind:?}");
            let blocks = rows_of(&joined.map_batches(|block| size_of_block.remote(block)).collect().unwrap());
            assert!(blocks.iter().all(|[rows, _]| *rows <= Some(300)), "{kind:?}: {blocks:?}");
        }
    }
}

// Guarantee: Skewed joins and sparse JSON stay within the memory limit.
// Also tested by `a_join_gives_its_rows_in_small_blocks_for_any_keys`.
/// `ACTINIC_SKEW_SCALE=10` gives ten times the rows.
#[test]
fn memory_stays_bounded_in_skewed_joins_and_sparse_json() {
    const LIMIT_MIB: u64 = 32;
    const STORE_MIB: u64 = 32;
    if child_folder().is_none() {
        let folder = tempfile::tempdir().unwrap();
        // Otherwise the allocator keeps freed blocks for each thread that has happened to run one.
        let allocator = [("MALLOC_MMAP_THRESHOLD_", "131072"), ("MALLOC_ARENA_MAX", "1")];
        return assert!(child(folder.path()).envs(allocator).status().unwrap().success());
    }
    let scale: u64 = std::env::var("ACTINIC_SKEW_SCALE").map_or(1, |scale| scale.parse().unwrap());
    let rt = Runtime::builder().num_cpus(2).object_store_memory((STORE_MIB << 20) as usize).init().unwrap();
    // The pieces of smaller blocks would stay in this process, as all small values do.
    let limited = |rows: Dataset| rows.block_bytes(4 << 20).memory_limit(LIMIT_MIB << 20);
    // A block has 1,000 rows of 500 bytes.
    let wide = |blocks: u64, key: actinic_data::Expr| {
        let blocks = vec![rt.put(batch_of(&numbers(1_000))).unwrap(); blocks as usize];
        limited(Dataset::from_blocks(blocks).with_column("key", key).with_column("text", lit("x".repeat(500))))
    };
    let rows = |all: Dataset| {
        let rows = all.batches(1_000).unwrap().map(|of| of.unwrap().num_rows() as u64).sum::<u64>();
        println!("after {rows} rows, the process has had {} MiB", status_mib("VmHWM:"));
        rows
    };
    // The first join pages the code in.
    assert_eq!(rows(wide(3, col("value")).join(wide(3, col("value")), ["key"], JoinKind::Full)), 9_000);
    let before = status_mib("VmRSS:");

    let matches = Dataset::from_blocks([rt.put(batch_of(&numbers(700))).unwrap()]);
    assert_eq!(rows(wide(4 * scale, col("key")).join(matches, ["key"], JoinKind::Inner)), 400_000 * scale);
    let mostly_null = actinic_data::Expr::sql("CASE WHEN value = 0 THEN value END");
    let one = wide(1, col("value"));
    assert_eq!(rows(wide(300 * scale, mostly_null).join(one.clone(), ["key"], JoinKind::Full)), 300_000 * scale + 999);
    assert_eq!(rows(one.join(wide(300 * scale, lit(7)), ["key"], JoinKind::Left)), 300_000 * scale + 999);

    let file = child_folder().unwrap().join("scores.jsonl");
    for keys in [200, u64::MAX] {
        let line = |id: u64| format!("{{\"id\":{id},\"scores\":{{\"u{}\":1}}}}\n", id % keys);
        fs::write(&file, (0..30_000 * scale).map(line).collect::<String>()).unwrap();
        assert_eq!(rows(limited(Dataset::read_json_lines(&file))), 30_000 * scale);
    }
    let peak = status_mib("VmHWM:") - before;
    println!("the peak was {peak} MiB");
    // The pages of the object store stay resident once they were used.
    assert!(peak < 2 * LIMIT_MIB + STORE_MIB, "{peak} MiB");
}
