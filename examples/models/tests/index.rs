//! The command `index`, with MiniLM and a real S3 server.
#![allow(clippy::unwrap_used)]

#[path = "../../../tests/support/minio.rs"]
mod minio;
#[path = "../../../tests/support/skips.rs"]
mod skips;

use std::{
    collections::BTreeMap,
    fs,
    io::Read,
    process::{Command, Stdio},
    time::Duration,
};

use actinic_data::{Compression, Dataset, Files, Output};

use self::minio::Minio;

const TEST: &str = "a_killed_index_resumes_and_has_each_row_once";

#[derive(serde::Serialize)]
struct Line {
    /// The name is the first line of each file.
    notes: String,
}

#[derive(serde::Deserialize)]
struct Row {
    source: String,
    text: String,
    embedding: Vec<f32>,
}

#[test]
fn a_killed_index_resumes_and_has_each_row_once() {
    let Some(server) = Minio::start(TEST) else { return };
    let _rt = actinic::Runtime::init().unwrap();
    let options = minio::options(&server.address);
    // Spaces fill the blocks, and cost the model nothing.
    let line = |number: usize| Line { notes: format!("{} {number}{:200}", ["cat", "car"][number % 2], "") };
    let lines: Vec<Line> = (0..90).map(line).collect();
    let texts = Output::csv("s3://test/texts").compression(Compression::Gzip).file_rows(30);
    Dataset::from_rows(&lines)
        .unwrap()
        .write(options.iter().fold(texts, |of, (name, value)| of.store_option(name, value)))
        .unwrap();

    let mut index = Command::new(env!("CARGO_BIN_EXE_actinic-models"));
    index
        .args(["index", "s3://test/texts/*.gz", "s3://test/vectors", "--block-bytes", "1024"])
        .env_remove("AWS_ENDPOINT_URL_S3");
    index.env_remove("AWS_ENDPOINT_URL").envs(options.iter().map(|(name, value)| (name.to_uppercase(), value)));
    let mut first = index.stderr(Stdio::piped()).spawn().unwrap();
    let files = || {
        let sources = fs::read_dir(server.path_of("vectors")).into_iter().flatten().flatten();
        sources
            .filter_map(|source| fs::read_dir(source.path()).ok())
            .flatten()
            .flatten()
            .filter(|file| file.path().join("xl.meta").exists())
            .count()
    };
    while files() < 3 {
        if first.try_wait().unwrap().is_some() {
            let mut error = String::new();
            first.stderr.unwrap().read_to_string(&mut error).unwrap();
            assert!(error.contains("is not in the cache"), "{error}");
            return skips::passed_over(TEST, "the Hugging Face hub cannot be reached");
        }
        std::thread::sleep(Duration::from_millis(2));
    }
    first.kill().and_then(|()| first.wait()).unwrap();

    let vectors =
        options.iter().fold(Files::parquet("s3://test/vectors"), |of, (name, value)| of.store_option(name, value));
    let vectors = Dataset::read(vectors);
    assert!(vectors.count().unwrap_err().to_string().contains("incomplete"));
    let resumed = index.output().unwrap();
    let printed = String::from_utf8_lossy(&resumed.stdout);
    assert!(
        resumed.status.success() && !printed.contains(" 0 files"),
        "{printed}{}",
        String::from_utf8_lossy(&resumed.stderr)
    );
    print!("{printed}");

    let mut found = BTreeMap::new();
    for row in vectors.rows::<Row>().unwrap().map(Result::unwrap).filter(|row| row.text != "notes") {
        let number: usize = row.text.split_whitespace().nth(1).unwrap().parse().unwrap();
        assert!(row.source.contains(&format!("{}-of-3", number / 30 + 1)) && row.embedding.len() == 384);
        assert!(found.insert(number, row.embedding).is_none(), "the line {number} is there twice");
    }
    assert!(found.keys().copied().eq(0..90));
    let cosine = |a: usize, b: usize| found[&a].iter().zip(&found[&b]).map(|(a, b)| a * b).sum::<f32>();
    assert!(cosine(10, 80) > cosine(10, 81) && cosine(11, 81) > cosine(11, 80));
}
