//! Writes a table as Parquet, and reads it back in tasks. The argument is the table's location, such as `s3://bucket/squares`; the default
//! is a temporary folder. The `AWS_*` variables give the server and the credentials.

use actinic::prelude::*;
use actinic_data::{Aggregate, Dataset};
use serde::{Deserialize, Serialize};

#[derive(Serialize)]
struct Row {
    square: i64,
}

#[derive(Deserialize)]
struct Total {
    sum_square: i64,
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let _rt = Runtime::init()?;
    let folder = tempfile::tempdir()?;
    let place = match std::env::args().nth(1) {
        Some(argument) => argument.into(),
        None => folder.path().join("squares"),
    };
    let rows = Vec::from_iter((1..=1_000).map(|number| Row { square: number * number }));
    let squares = Dataset::from_rows(&rows)?;
    let written = squares.repartition(4).write_parquet(&place)?;
    for total in Dataset::read_parquet(&place).aggregate([Aggregate::sum("square")]).rows::<Total>()? {
        let total = total?;
        println!("{} squares in {} add up to {}", written.rows, place.display(), total.sum_square);
    }
    Ok(())
}
