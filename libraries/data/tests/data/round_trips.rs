//! Any table survives a write and a read in each format, and an identity step in Python.
//!
//! `ACTINIC_TABLE_SEEDS=0..1000` tries more tables.

use actinic_data::Output;
use arrow::{
    array::{Array, StringArray, UInt32Array},
    compute::{cast, take},
    datatypes::Field,
};

use super::*;

/// Each type with values for it, as texts.
const FLAT: [(&str, &[&str]); 16] = [
    ("Int64", &["0", "-7", "9007199254740993", "-9223372036854775808"]),
    ("UInt64", &["18446744073709551615", "3"]),
    ("Int8", &["1", "-128"]),
    ("Float64", &["2.0", "2.125", "-0.0", "1e300", "0.1"]),
    ("Float64", &["NaN", "inf", "1.5"]),
    ("Float32", &["0.1", "16777216"]),
    ("Decimal128(12, 2)", &["1.50", "-9999999999.99"]),
    ("Boolean", &["true", "false"]),
    ("Utf8", &["", " ", "NA", "a\"b,\n", "\r", "# x", "Köln", "a;b", "=1+1", "NaN", "\u{feff}"]),
    ("Utf8", &["01/02/2024", "1,234", "7", "true"]),
    ("Binary", &["", "00", "é"]),
    ("Date32", &["2024-02-29", "9999-12-31", "0001-01-01"]),
    ("Timestamp(µs)", &["2024-03-10T02:30:00.000001", "2024-01-01T00:00:00"]),
    ("Timestamp(ns, \"America/New_York\")", &["2024-11-03T05:30:00.000000001Z", "2024-11-03T06:30:00Z"]),
    ("Time64(µs)", &["00:00:00", "23:59:59.5"]),
    ("Duration(ms)", &["0", "-1500", "90000"]),
];
/// The same, as JSON.
const NESTED: [(&str, &str); 4] = [
    ("List(Int64)", "[] [null,1152921504606846977] [7]"),
    ("List(Utf8)", r#"["",null] ["1"]"#),
    ("Struct(\"z\": Int64, \"a\": Date32)", r#"{"z":1152921504606846977} {"a":"2024-01-02"}"#),
    ("List(Struct(\"id\": Int64, \"to\": Float64))", r#"[{"id":1152921504606846977,"to":2.0},null] [{"id":null}] []"#),
];
const NAMES: [&str; 8] = ["n", "2024", "b c", " padded ", "# note", "é;", "sep=;", "a"];

fn pool(random: &mut fastrand::Rng) -> ArrayRef {
    if random.u8(..4) == 0 {
        let (data_type, json) = random.choice(NESTED).unwrap();
        let field = Field::new("", data_type.parse().unwrap(), true);
        let mut reader = arrow::json::ReaderBuilder::new_with_field(field).build(json.as_bytes()).unwrap();
        return reader.next().unwrap().unwrap().column(0).clone();
    }
    let (data_type, texts) = random.choice(FLAT).unwrap();
    let data_type: DataType = data_type.parse().unwrap();
    let mut values: ArrayRef = Arc::new(StringArray::from(texts.to_vec()));
    if matches!(data_type, DataType::Duration(_)) {
        values = cast(&values, &DataType::Int64).unwrap();
    }
    let values = cast(&values, &data_type).unwrap();
    assert_eq!(values.null_count(), 0, "{data_type}");
    values
}

fn table(random: &mut fastrand::Rng) -> arrow::array::RecordBatch {
    let rows = random.choice([0, 1, 2, 5, 60]).unwrap();
    let mut names = NAMES;
    random.shuffle(&mut names);
    let columns = names.into_iter().take(random.choice([1, 1, 2, 6]).unwrap()).map(|name| {
        let values = pool(random);
        let first_value = random.choice([0, 0, 1, rows / 2, rows]).unwrap();
        let index = |row| (row >= first_value && random.u8(..5) > 0).then(|| random.u32(..values.len() as u32));
        (name, take(&values, &(0..rows).map(index).collect::<UInt32Array>(), None).unwrap(), true)
    });
    arrow::array::RecordBatch::try_from_iter_with_nullable(columns).unwrap()
}

fn dataset_of(table: &arrow::array::RecordBatch) -> Dataset {
    let half = table.num_rows() / 2;
    let blocks = [table.slice(0, half), table.slice(half, table.num_rows() - half)];
    Dataset::from_blocks(blocks.map(|block| actinic::put(RecordBatch::from(block)).unwrap())).progress(false)
}

/// The names of the columns that this format cannot hold.
fn misfits<'a>(table: &'a arrow::array::RecordBatch, format: &str) -> Vec<&'a String> {
    let is_misfit = |values: &ArrayRef| match (format, values.as_primitive_opt::<arrow::datatypes::Float64Type>()) {
        ("csv", _) => values.data_type().is_nested(),
        ("json", Some(numbers)) => numbers.iter().flatten().any(|number| !number.is_finite()),
        _ => false,
    };
    let columns = table.schema_ref().fields().iter().zip(table.columns());
    columns.filter(|(_, values)| is_misfit(values)).map(|(field, _)| field.name()).collect()
}

// Guarantee: What a write has written, a read gives back unchanged.
#[test]
fn any_table_survives_each_format() {
    let _rt = Runtime::builder().num_cpus(2).init().unwrap();
    for seed in seeds_in("ACTINIC_TABLE_SEEDS", 0..120) {
        let table = table(&mut fastrand::Rng::with_seed(seed));
        let dataset = dataset_of(&table);
        type Format = (&'static str, fn(PathBuf) -> Output, fn(PathBuf) -> Dataset);
        let formats: [Format; 3] = [
            ("csv", Output::csv, Dataset::read_csv),
            ("json", Output::json_lines, Dataset::read_json_lines),
            ("parquet", Output::parquet, Dataset::read_parquet),
        ];
        for (format, output, read) in formats {
            let folder = tempfile::tempdir().unwrap();
            let misfits = misfits(&table, format);
            match dataset.write(output(folder.path().into())) {
                Ok(_) => assert_eq!(shown(&read(folder.path().into())), shown(&dataset), "seed {seed}, {format}"),
                Err(error) => {
                    let is_named = misfits.iter().any(|name| error.to_string().contains(&format!("`{name}`")));
                    assert!(is_named, "seed {seed}, {format}: {error}");
                }
            }
        }
    }
}

#[cfg(feature = "python")]
#[test]
fn any_table_survives_an_identity_step_in_python() {
    use actinic_data::{BatchFormat, PythonStep};
    let _rt = Runtime::builder().num_cpus(2).init().unwrap();
    if !python_steps::has_python() {
        return;
    }
    // `map` converts each value into an object of Python, and back.
    const SOURCE: &str = "
def same(rows):
    return rows

def mapped(rows):
    return rows.assign(**{name: rows[name].map(lambda value: value) for name in rows if 'id:' in str(rows[name].dtype)})
";
    let steps = [
        ("same", BatchFormat::Pandas),
        ("mapped", BatchFormat::Pandas),
        ("same", BatchFormat::NumPy),
        ("same", BatchFormat::Arrow),
    ];
    // One wide table for each seed, since each run starts a process.
    for seed in seeds_in("ACTINIC_TABLE_SEEDS", 0..2) {
        let mut random = fastrand::Rng::with_seed(seed);
        let tables = std::iter::repeat_with(|| table(&mut random)).filter(|table| table.num_rows() == 5).take(30);
        let columns = tables.flat_map(|table| table.columns().to_vec()).enumerate();
        let wide = columns.map(|(at, values)| (format!("c{at}"), values, true));
        let dataset = dataset_of(&arrow::array::RecordBatch::try_from_iter_with_nullable(wide).unwrap());
        for (function, format) in steps {
            let step = PythonStep::new(actinic_python::Python::source(SOURCE, function)).format(format).actors(1);
            let result = dataset.clone().map_python(step).materialize().unwrap();
            for name in dataset.schema().unwrap().fields().iter().map(|field| field.name()) {
                let [found, expected] = [&result, &dataset].map(|rows| shown(&rows.clone().select([name])));
                // The results of `map` get the types that their values show.
                let skipped = if function == "mapped" { expected.find(" | ").unwrap() } else { 0 };
                assert!(
                    found.ends_with(&expected[skipped..]),
                    "seed {seed}, {function}, {format:?}:\n{found}\n{expected}"
                );
            }
        }
    }
}
