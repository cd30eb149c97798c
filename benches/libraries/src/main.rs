//! Benchmarks of `actinic-serve` and `actinic-data`.
//!
//! Arguments: `--quick` for tiny sizes, `serve` or `data` for one section, and `--peers FOLDER` with the result of `peers/install.sh`. Without
//! peers, the data are synthetic.

mod arrivals;
mod data;
mod serve;

use std::{
    path::{Path, PathBuf},
    process::Command,
};

type Outcome<T = ()> = Result<T, Box<dyn std::error::Error>>;

#[derive(Default)]
struct Options {
    is_quick: bool,
    peers: Option<PathBuf>,
}

/// The command for a script in `peers/`.
fn script(peers: &Path, name: &str) -> Command {
    let mut command = Command::new(peers.join("bin/python"));
    command.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("peers").join(name));
    command
}

fn main() -> Outcome {
    let (mut options, mut only, mut arguments) = (Options::default(), None, std::env::args().skip(1));
    while let Some(argument) = arguments.next() {
        match &*argument {
            "--quick" => options.is_quick = true,
            "--peers" => options.peers = arguments.next().map(PathBuf::from),
            "serve" | "data" => only = Some(argument),
            _ => return Err(format!("unknown argument {argument}; use --quick, --peers FOLDER, serve or data").into()),
        }
    }
    if only.as_deref() != Some("data") {
        serve::run(&options)?;
    }
    if only.as_deref() != Some("serve") {
        data::run(&options)?;
    }
    Ok(())
}
