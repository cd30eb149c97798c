//! A section of the program, and the settings that all sections share.

use std::{
    ffi::OsString,
    path::PathBuf,
    process::{Command, Stdio},
};

use actinic_python::Python;
use anyhow::Context;
use serde::de::DeserializeOwned;

/// A section `check/NAME` asserts results. A section `bench/NAME` also prints figures.
pub(crate) struct Section {
    pub(crate) name: &'static str,
    pub(crate) run: fn(&Settings) -> anyhow::Result<()>,
}

#[derive(Clone, clap::Args)]
pub(crate) struct Settings {
    /// The device of PyTorch.
    #[arg(long, default_value = "cpu", value_parser = ["cpu", "cuda"])]
    pub(crate) device: String,
    /// Uses tiny sizes. The figures are then no measurements.
    #[arg(long)]
    pub(crate) quick: bool,
    /// Leaves out the comparisons with Ray.
    #[arg(long)]
    pub(crate) without_ray: bool,
    /// The folder of the Python sources.
    #[arg(long, default_value = "benches/models")]
    pub(crate) sources: PathBuf,
}

impl Settings {
    pub(crate) fn is_on_gpu(&self) -> bool {
        self.device == "cuda"
    }

    /// A class or function in a module of the sources.
    pub(crate) fn python(&self, module: &str, class: &str) -> Python {
        Python::module(module, class).import_path(&self.sources)
    }

    /// The command for a script of the sources, with the interpreter that Actinic uses.
    pub(crate) fn script(&self, file: &str) -> Command {
        let mut command = Command::new(std::env::var_os("ACTINIC_PYTHON").unwrap_or_else(|| "python3".into()));
        command.arg(self.sources.join(file));
        command
    }

    pub(crate) fn as_arguments(&self) -> Vec<OsString> {
        let mut arguments = vec!["--device".into(), (&self.device).into(), "--sources".into(), (&self.sources).into()];
        if self.quick {
            arguments.push("--quick".into());
        }
        if self.without_ray {
            arguments.push("--without-ray".into());
        }
        arguments
    }
}

/// Runs a peer, and reads the JSON in the last line of its output.
pub(crate) fn figures_of<T: DeserializeOwned>(peer: &mut Command) -> anyhow::Result<T> {
    let output = peer.stderr(Stdio::inherit()).output()?;
    anyhow::ensure!(output.status.success(), "{peer:?} has failed ({})", output.status);
    let text = String::from_utf8(output.stdout)?;
    let line = text.lines().last().unwrap_or_default();
    serde_json::from_str(line).with_context(|| format!("{peer:?} has printed no figures: {line}"))
}
