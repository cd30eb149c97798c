//! Benchmarks of `actinic-serve` and `actinic-data`.
//!
//! Arguments: `--quick` for tiny sizes, `serve` or `data` for one section, and `--peers FOLDER` with the result of `peers/install.sh`. Without
//! peers, the data are synthetic. `--without-ray` omits the slowest peer, and `--rounds N` sets the rounds over HTTP.

mod arrivals;
mod data;
#[path = "../../figures.rs"]
mod figures;
mod serve;

use std::{
    num::NonZeroUsize,
    path::{Path, PathBuf},
    process::Command,
};

type Outcome<T = ()> = Result<T, Box<dyn std::error::Error>>;

#[derive(Default)]
struct Options {
    is_quick: bool,
    peers: Option<PathBuf>,
    is_without_ray: bool,
    rounds: Option<NonZeroUsize>,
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
            "--without-ray" => options.is_without_ray = true,
            "--rounds" => {
                let rounds = arguments.next().and_then(|rounds| rounds.parse().ok());
                options.rounds = Some(rounds.ok_or("--rounds needs a positive number")?);
            }
            "serve" | "data" => only = Some(argument),
            _ => {
                let known = "--quick, --peers FOLDER, --without-ray, --rounds N, serve or data";
                return Err(format!("unknown argument {argument}; use {known}").into());
            }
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
