//! Expressions, aggregates, the order of rows, and SQL.

use actinic_data::{call, when, Expr};

use super::*;

fn table(query: &str) -> Dataset {
    sql(query, [("none", from_rows(&[]))])
}

both! {
    fn decimals_are_exact(_rt: Runtime) {
        let money = table("SELECT 0.10 AS net, 0.20 AS tax, 0.30 AS gross");
        let fitting = money.filter((col("net") + col("tax")).eq(col("gross")) & col("net").eq(0.1));
        let product = fitting.with_column("x", col("net") * col("tax") * 3).aggregate([Aggregate::sum("x")]);
        assert_eq!(shown(&product), "sum_x:Decimal128(38, 4) | 0.0600");
    }

    fn a_sort_is_stable_across_blocks(rt: Runtime) {
        let mut rows = numbers(3_000);
        let sorted = from_rows(&rows).sort([desc("key")]);
        rows.sort_by_key(|[key, _]| std::cmp::Reverse(*key));
        assert_eq!(rows_of(&sorted.collect().unwrap()), rows);
        assert_eq!(rows_of(&sorted.clone().skip(995).limit(10).collect().unwrap()), rows[995..1_005]);
        let _reading = sorted.batches(1).unwrap();
        let metrics = rt.state().prometheus().unwrap();
        let sum = |name: &str, label: &str| -> f64 {
            let lines = metrics.lines().filter(|line| line.starts_with(name) && line.contains(label));
            lines.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()).sum()
        };
        assert!(sum("data_rows_total", "exchange") >= 3_000.0 && sum("data_pipeline_running", "") >= 1.0, "{metrics}");
    }

    fn distinct_on_keeps_the_first_whole_row(_rt: Runtime) {
        let rows: Vec<Row> = (0..3_000).map(|n| [Some(n * 7 % 500), Some(-n)]).collect();
        assert_eq!(sorted(rows_of(&from_rows(&rows).distinct_on(["key"]).collect().unwrap())), sorted(rows[..500].to_vec()));
    }

    fn sql_joins_groups_and_ranks(_rt: Runtime) {
        let query = "WITH sums AS (SELECT key, sum(value) AS total, count(DISTINCT value % 2) AS kinds FROM t GROUP BY key) \
                     SELECT name, total, kinds, rank() OVER (ORDER BY total DESC) AS place \
                     FROM sums JOIN (SELECT 0 AS k, 'a' AS name UNION ALL SELECT 5, 'b') ON key = k \
                     WHERE total > (SELECT min(value) FROM t) ORDER BY name";
        let doubled = from_rows(&numbers(700)).map_batches(|block| repeat.remote(block, 2));
        assert_eq!(shown(&sql(query, [("t", doubled)])), "name:Utf8 total:Int64 kinds:Int64 place:UInt64 | a 69300 2 2 | b 70300 2 1");
    }
}

#[test]
fn functions_of_texts_dates_and_fields() {
    let _rt = Runtime::init().unwrap();
    let rows = table("SELECT * FROM (VALUES ('7', date '2024-02-29', named_struct('x', 1)), ('n/a', NULL, NULL)) AS t(\"Text\", day, s)");
    let value = |value: Expr| shown(&rows.clone().with_column("v", value).select(["v"]));
    assert_eq!(value(call("upper", [col("Text")])), "v:Utf8 | 7 | N/A");
    assert_eq!(value(call("date_part", [lit("year"), col("day")])), "v:Int32 | 2024 | null");
    assert_eq!(value(Expr::sql("extract(month FROM day)")), "v:Int32 | 2 | null");
    assert_eq!(value(col("s").field("x").fill_null(-1)), "v:Int64 | 1 | -1");
    assert_eq!(value(when(col("Text").ne("n/a"), col("Text").cast(&DataType::Int64), 0)), "v:Int64 | 7 | 0");
    assert_eq!(
        value(Expr::sql("Text LIKE 'n%' OR day + INTERVAL '1 day' > date '2024-03-01'")),
        "v:Boolean | false | true"
    );
    for (changing, reason) in
        [("random()", "random"), ("now()", "differ between tasks"), (&"1 + ".repeat(600), "operators")]
    {
        assert_fails(&rows.clone().with_column("v", Expr::sql(changing)), &[reason]);
    }
}

#[test]
fn aggregates_merge_across_blocks() {
    let _rt = Runtime::init().unwrap();
    let all = [Aggregate::std("value"), Aggregate::quantile("value", 0.25), Aggregate::count_distinct("key")];
    let found = from_rows(&numbers(1_001)).aggregate(all).rows::<(f64, f64, i64)>().unwrap().next().unwrap().unwrap();
    assert!(
        (found.0 - (1_001.0 * 1_002.0 / 12.0_f64).sqrt()).abs() < 1e-9 && (found.1, found.2) == (250.0, 7),
        "{found:?}"
    );
    assert_fails(
        &from_rows(&[[None, Some(i64::MAX)]; 2]).aggregate([Aggregate::sum("value")]),
        &["`sum_value` has an overflow"],
    );
    let two_decimals = from_rows(&numbers(2))
        .with_column("x", Expr::sql("CAST('60000000000000000000000000000000000000' AS DECIMAL(38, 0))"));
    assert_fails(&two_decimals.aggregate([Aggregate::sum("x")]), &["`sum_x` has an overflow"]);
    let floats = from_rows(&numbers(3)).with_column("x", col("value") / col("value")).with_column("one", lit(1));
    let extremes = floats.group_by(["one"], [Aggregate::min("x"), Aggregate::max("x")]).drop(["one"]);
    assert_eq!(shown(&extremes), "min_x:Float64 max_x:Float64 | 1.0 NaN");
}

#[test]
fn columns_are_renamed_joined_and_united_by_name() {
    let _rt = Runtime::init().unwrap();
    let orders = table("SELECT 1 AS id, 7 AS buyer");
    let people = table("SELECT * FROM (VALUES (7, 'a'), (8, 'b')) AS t(id, name)");
    let joined = orders.clone().join_on(people.clone(), [("buyer", "id")], JoinKind::Full);
    assert_eq!(shown(&joined), "id:Int64 buyer:Int64 name:Utf8 | 1 7 a | null 8 b");
    assert_eq!(
        shown(&orders.rename([("id", "n"), ("buyer", "id")]).union(people.limit(1))),
        "n:Int64 id:Int64 name:Utf8 | 1 7 null | null 7 a"
    );
    let vectors =
        table("SELECT [1.5, 2.5] AS v, 3 AS label").tensors(["v", "label"], 9).unwrap().next().unwrap().unwrap();
    assert_eq!(vectors.as_slice(), [1.5, 2.5, 3.0]);
}

#[test]
fn shards_and_splits_divide_one_block() {
    let _rt = Runtime::init().unwrap();
    let one = Dataset::from_blocks([actinic::put(batch_of(&numbers(1_000))).unwrap()]);
    let shards = |all: Dataset| [0, 1, 2, 3].map(|index| rows_of(&all.clone().shard(index, 4).collect().unwrap()));
    assert_eq!(shards(one.clone()), [0, 1, 2, 3].map(|index| numbers(1_000)[250 * index..][..250].to_vec()));
    assert_eq!(sorted(shards(one.clone().repartition(7)).concat()), sorted(numbers(1_000)));
    let (train, test) = one.shuffle(1).split(0.8).unwrap();
    assert_eq!((train.count().unwrap(), train.union(test).distinct().count().unwrap()), (800, 1_000));
}

#[test]
fn a_wrong_name_fails_before_any_task() {
    let rt = Runtime::init().unwrap();
    let folder = folder_of([("a.csv", "city,km\nOslo,3\n")]);
    let trips = Dataset::read_csv(&folder);
    assert_fails(
        &trips.clone().group_by(["City"], [Aggregate::count()]),
        &["no column `City`; the columns are: city, km"],
    );
    assert_fails(
        &trips.clone().shuffle(1).join(trips.clone(), ["city"], JoinKind::Inner).sort(["miles"]),
        &["km_right"],
    );
    assert_fails(&sql("SELECT miles FROM trips", [("trips", trips.clone())]), &["miles"]);
    assert_fails(&sql("DROP TABLE trips", [("trips", trips)]), &["not supported"]);
    assert_eq!(rt.stats().tasks_submitted, 0);
}

#[test]
fn sql_sorts_nulls_last_and_refuses_what_it_would_miscount() {
    let _rt = Runtime::init().unwrap();
    assert_eq!(
        shown(&table("SELECT x FROM (VALUES (1), (NULL), (2)) AS t(x) ORDER BY x DESC")),
        "x:Int64 | 2 | 1 | null"
    );
    let zeros = "SELECT n, rank() OVER (ORDER BY x) AS r FROM (VALUES (1, '0'::DOUBLE), (2, '-0'::DOUBLE)) AS t(n, x)";
    assert_eq!(shown(&table(&format!("{zeros} ORDER BY x, n"))), "n:Int64 r:UInt64 | 1 1 | 2 1");
    assert_fails(&table("SELECT x FROM (VALUES (1), (1)) AS t(x) EXCEPT ALL SELECT 1"), &["not supported"]);
}

#[test]
fn sql_has_the_guards_of_the_methods() {
    let files = [
        ("prices.csv", "id,p,q\n1,69.99,20000.5\n2,NaN,\n"),
        ("orders.csv", "k,v\n1,1\n"),
        ("customers.csv", "k,w\n2,2\n"),
        ("none.csv", "v\n"),
        ("late.jsonl", "{\"a\":1}\n{\"a\":2,\"b\":3}\n"),
    ];
    let _rt = Runtime::init().unwrap();
    let folder = folder_of(files);
    let csv = |name| (name, Dataset::read_csv(folder.path().join(format!("{name}.csv"))));
    let late = ("late", Dataset::read(Files::json_lines(folder.path().join("late.jsonl")).sample_rows(1)));
    let query =
        |text: &str| sql(text, ["prices", "orders", "customers", "none"].map(csv).into_iter().chain([late.clone()]));
    let answers = [
        ("SELECT id FROM prices WHERE p = 69.99 AND p >= 69.99 OR p < 0.5", "id:Int64 | 1"),
        ("SELECT coalesce(q, 0.0) * coalesce(q, 0.0) AS x FROM prices", "x:Float64 | 400020000.25 | 0.0"),
        ("SELECT 1.0 * 9 / 1000000 AS x", "x:Float64 | 9e-6"),
        (
            "SELECT id * 2, sum(id) FROM prices GROUP BY 1 ORDER BY 1 LIMIT 1",
            "prices.id * Int64(2):Int64 sum(prices.id):Int64 | 2 1",
        ),
        ("SELECT * FROM orders LEFT JOIN customers USING (k)", "k:Int64 v:Int64 w:Int64 | 1 1 null"),
        ("SELECT k FROM orders FULL JOIN customers USING (k) ORDER BY k", "k:Int64 | 1 | 2"),
        ("SELECT v FROM orders FULL JOIN customers USING (k) ORDER BY k DESC", "v:Int64 | null | 1"),
        ("SELECT sum(id * (SELECT max(id) FROM prices)) AS x FROM prices", "x:Int64 | 6"),
        ("SELECT sum(v) AS x, count(v) AS n, avg(v) AS m FROM none", "x:Int64 n:Int64 m:Float64 | null 0 null"),
        ("SELECT a FROM late", "a:Int64 | 1 | 2"),
        ("SELECT k FROM orders b JOIN orders a USING (k) WHERE k > 0", "k:Int64 | 1"),
        ("SELECT k FROM orders c JOIN orders b USING (k) JOIN orders a USING (k)", "k:Int64 | 1"),
    ];
    for (text, expected) in answers {
        assert_eq!(shown(&query(text)), expected, "{text}");
    }
    assert_eq!(csv("prices").1.filter(Expr::sql("p = 69.99")).count().unwrap(), 1);
    // On some processors, this NaN has a sign.
    let undefined = csv("orders").1.with_column("nan", (col("v") - 1) / 0.0);
    for is_greatest in [Expr::sql("nan > 1"), call("least", [col("nan"), col("v")]).eq(1)] {
        assert_eq!(undefined.clone().filter(is_greatest).count().unwrap(), 1);
    }
    let refusals = [
        ("SELECT (SELECT id FROM prices WHERE id > k LIMIT 1) FROM orders", "write it as a join"),
        ("SELECT k, (SELECT id FROM prices) FROM orders", "more than one row"),
        ("SELECT * FROM late", "`b`"),
        ("SELECT CAST(50000 * v AS INT) * CAST(50000 AS INT) FROM orders", "verflow"),
        ("SELECT sum(9223372036854775805 + id) FROM prices", "out of range"),
        ("SELECT * FROM prices TABLESAMPLE (10 PERCENT)", "`Dataset::shuffle`"),
        ("SELECT * FROM orders NATURAL FULL JOIN customers", "`ON`"),
    ];
    for (text, reason) in refusals {
        assert_fails(&query(text), &[reason]);
    }
}

#[test]
fn sql_compares_spans_of_time_and_keeps_zones() {
    let _rt = Runtime::init().unwrap();
    let stay = "(SELECT TIMESTAMP '2024-03-04 09:30:00' - TIMESTAMP '2024-03-01 08:00:00' AS d)";
    let tests = "d > INTERVAL '1 day' AS a, d < INTERVAL '2 days' AS b, d BETWEEN INTERVAL '73 hours' AND INTERVAL '1 month' AS c";
    assert_eq!(
        shown(&table(&format!("SELECT {tests} FROM {stay}"))),
        "a:Boolean b:Boolean c:Boolean | true false true"
    );
    let in_berlin = "SELECT to_char('2024-03-27T00:00:00Z'::timestamptz AT TIME ZONE 'Europe/Berlin', '%R') AS t";
    assert_eq!(shown(&table(in_berlin)), "t:Utf8 | 01:00");
    assert_fails(&table("SELECT to_char(DATE '2024-03-01', 'YYYY-MM')"), &["`%Y-%m`"]);
}

#[test]
fn a_moving_window_forgets_the_values_that_have_left_it() {
    let _rt = Runtime::init().unwrap();
    let folder = folder_of([("a.csv", "i,x\n1,1.5\n2,NaN\n3,3.4e38\n4,2.5\n5,3.5\n6,\n7,\n8,0.5\n")]);
    let query = "SELECT * FROM (SELECT i, sum(x) OVER w AS s, avg(x) OVER w AS m, var_pop(x) OVER w AS v, stddev(x) OVER w > 0 AS d \
                 FROM t WINDOW w AS (ORDER BY i ROWS 1 PRECEDING)) WHERE i <> 4";
    let rows =
        "1 1.5 1.5 0.0 null | 2 NaN NaN NaN true | 3 NaN NaN NaN true | 5 6.0 3.0 0.25 true | 6 3.5 3.5 0.0 null | \
                7 null null null null | 8 0.5 0.5 0.0 null";
    let found = shown(&sql(query, [("t", Dataset::read_csv(&folder))]));
    assert_eq!(found, format!("i:Int64 s:Float64 m:Float64 v:Float64 d:Boolean | {rows}"));
}
