//! Writes valid samples of each kind to `tests/fuzz/corpus/decoders`, where the fuzzer starts.

// The fuzzer checks the decoded values.
#![allow(dead_code)]

#[path = "../../actors/tests/decoders/corpus.rs"]
mod corpus;
#[path = "../../actors/tests/decoders/targets.rs"]
mod targets;

use std::{fs, io, path::Path};

/// Longer samples would slow down the fuzzer.
const SAMPLE_BYTES_MAX: usize = 4 << 10;

fn main() -> io::Result<()> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus").join("decoders");
    fs::create_dir_all(&folder)?;
    let corpus = corpus::corpus();
    let mut written = 0;
    for (number, target) in targets::targets().iter().enumerate() {
        let samples = corpus.get(&target.name).into_iter().flatten();
        for (sample, bytes) in samples.filter(|bytes| bytes.len() <= SAMPLE_BYTES_MAX).enumerate() {
            let first = u8::try_from(number).map_err(io::Error::other)?;
            fs::write(folder.join(format!("{}-{sample}", target.name)), [&[first][..], bytes].concat())?;
            written += 1;
        }
    }
    println!("{written} samples are in {}", folder.display());
    Ok(())
}
