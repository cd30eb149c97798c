//! `Python`: the description of an object. It is data, so any node can create the object, also again after a crash.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{Result, Value};

/// The description of a Python object, for a [`PythonActor`](crate::PythonActor) or a [`PythonProcess`](crate::PythonProcess).
#[derive(Clone, Debug, Serialize, Deserialize)]
#[must_use]
pub struct Python {
    pub(crate) code: Code,
    /// The start reports an error of the conversion.
    pub(crate) args: Result<Value>,
    interpreter: Option<PathBuf>,
    pub(crate) variables: BTreeMap<String, String>,
    pub(crate) time_limit: Option<Duration>,
}

/// The first message to the process.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Code {
    module: String,
    source: Option<String>,
    pub(crate) class: String,
    folders: Vec<PathBuf>,
}

impl Python {
    /// An object of a class in a module that the interpreter can import. On a cluster, the module must be installed on the node.
    ///
    /// Instead of a class, `class` can name a function that returns the object, or a class method: `AutoModel.from_pretrained`.
    pub fn module(module: impl Into<String>, class: impl Into<String>) -> Self {
        Self {
            code: Code { module: module.into(), source: None, class: class.into(), folders: Vec::new() },
            args: Ok(Value::default()),
            interpreter: None,
            variables: BTreeMap::new(),
            time_limit: None,
        }
    }

    /// An object of a class in this source text, as from `include_str!`. The nodes of a cluster need no file for it.
    pub fn source(source: impl Into<String>, class: impl Into<String>) -> Self {
        let mut python = Self::module("actinic_source", class);
        python.code.source = Some(source.into());
        python
    }

    /// The [arguments](crate#values) of the constructor.
    pub fn args(self, args: impl Serialize + 'static) -> Self {
        Self { args: Value::of(args), ..self }
    }

    /// The path of the interpreter, or its name in `PATH`. The default is `ACTINIC_PYTHON`, or else `python3`.
    ///
    /// The process that starts Python reads that variable. On a cluster, set it for the nodes, or with `RuntimeBuilder::env_var`.
    pub fn interpreter(self, interpreter: impl Into<PathBuf>) -> Self {
        Self { interpreter: Some(interpreter.into()), ..self }
    }

    /// Adds a folder in which imports search first. They also search the working directory.
    pub fn import_path(mut self, folder: impl Into<PathBuf>) -> Self {
        self.code.folders.push(folder.into());
        self
    }

    /// Sets an environment variable of the Python process, also in an embedded runtime. It inherits all others.
    pub fn env_var(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.variables.insert(name.into(), value.into());
        self
    }

    /// [Interrupts](crate::PythonProcess::call) each call of a method that runs longer. The constructor has no limit.
    pub fn time_limit(self, limit: Duration) -> Self {
        Self { time_limit: Some(limit), ..self }
    }

    pub(crate) fn chosen_interpreter(&self) -> PathBuf {
        let variable = || actinic_actors::environment::variable("ACTINIC_PYTHON").filter(|path| !path.is_empty());
        self.interpreter.clone().or_else(|| variable().map(PathBuf::from)).unwrap_or_else(|| "python3".into())
    }
}
