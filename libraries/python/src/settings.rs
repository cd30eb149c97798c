//! `Python`: the description of an object. It is data, so any node can create the object, also again after a crash.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{Result, Value};

/// Says which Python code to run: its class, its arguments and its interpreter.
///
/// It starts nothing by itself. Pass it to a [`PythonActor`](crate::PythonActor) or a [`PythonProcess`](crate::PythonProcess).
///
/// ```
/// use actinic_python::{Python, PythonProcess};
///
/// const SOURCE: &str = "
/// class Line:
///     def __init__(self, slope, offset):
///         self.slope = slope
///         self.offset = offset
///
///     def at(self, x):
///         return self.slope * x + self.offset
/// ";
///
/// /// The fields of a struct become keyword arguments.
/// #[derive(serde::Serialize)]
/// struct Settings {
///     slope: f64,
///     offset: f64,
/// }
///
/// let python = Python::source(SOURCE, "Line").args(Settings { slope: 2.0, offset: 1.0 });
/// let mut line = PythonProcess::start(&python)?;
/// let y: f64 = line.call("at", (3.0,))?;
/// assert_eq!(y, 7.0);
/// # Ok::<(), actinic_python::Error>(())
/// ```
#[derive(Clone, Debug, Serialize, Deserialize)]
#[must_use]
pub struct Python {
    pub(crate) code: Code,
    /// The converted arguments. An error of the conversion is kept here, and reported at the start.
    pub(crate) args: Result<Value>,
    interpreter: Option<PathBuf>,
    pub(crate) variables: BTreeMap<String, String>,
    pub(crate) time_limit: Option<Duration>,
    #[serde(default)]
    pub(crate) threads: Option<u32>,
    #[serde(default)]
    pub(crate) default_threads: Option<u32>,
}

/// The code that the process loads. It is a part of the first request.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Code {
    module: String,
    source: Option<String>,
    class: String,
    folders: Vec<PathBuf>,
    /// Further sources, by the names of their modules.
    #[serde(default)]
    modules: BTreeMap<String, String>,
    /// The module that builds the object from the class or function.
    #[serde(default)]
    adapter: Option<String>,
}

impl Code {
    /// The name of this code in errors.
    pub(crate) fn name(&self) -> &str {
        if self.class == MAIN {
            &self.module
        } else {
            &self.class
        }
    }
}

const MAIN: &str = "__main__";

impl Python {
    /// Describes an object of a class in a module that the interpreter can import. On a cluster, the module must be installed on the node.
    ///
    /// ```
    /// use actinic_python::{Python, PythonProcess};
    ///
    /// // In Python: `statistics.NormalDist(100, 15).cdf(100)`
    /// let mut normal = PythonProcess::start(&Python::module("statistics", "NormalDist").args((100, 15)))?;
    /// let probability: f64 = normal.call("cdf", (100,))?;
    /// assert_eq!(probability, 0.5);
    /// # Ok::<(), actinic_python::Error>(())
    /// ```
    ///
    /// Instead of a class, `class` can name a function that returns the object, or a class method: `AutoModel.from_pretrained`.
    pub fn module(module: impl Into<String>, class: impl Into<String>) -> Self {
        Self {
            code: Code {
                module: module.into(),
                source: None,
                class: class.into(),
                folders: Vec::new(),
                modules: BTreeMap::new(),
                adapter: None,
            },
            args: Ok(Value::default()),
            interpreter: None,
            variables: BTreeMap::new(),
            time_limit: None,
            threads: None,
            default_threads: None,
        }
    }

    /// Describes an object of a class in this source text, as from `include_str!`. The nodes of a cluster need no file for it.
    ///
    /// The text becomes the module `actinic_source`. If other programs load pickles of its classes, name the module with
    /// [`Python::with_module`].
    pub fn source(source: impl Into<String>, class: impl Into<String>) -> Self {
        let mut python = Self::module("actinic_source", class);
        python.code.source = Some(source.into());
        python
    }

    /// Describes a script that runs as `__main__`, for a [`PythonProgram`](crate::PythonProgram).
    ///
    /// ```
    /// use actinic_python::{Python, PythonProgram, Value};
    ///
    /// const SCRIPT: &str = "
    /// import sys
    /// from actinic_runner import ask
    /// ask(sys.argv[1:])
    /// ";
    ///
    /// #[derive(serde::Serialize)]
    /// struct Options {
    ///     rate: f64,
    ///     fast: bool,
    /// }
    ///
    /// let python = Python::script(SCRIPT).args(Options { rate: 0.1, fast: true });
    /// let mut program = PythonProgram::start(&python)?;
    /// let mut command_line: Vec<String> = Vec::new();
    /// program.run::<()>(|question| {
    ///     command_line = question.decode().map_err(|error| error.to_string())?;
    ///     Ok(Value::default())
    /// })?;
    /// assert_eq!(command_line, ["--rate=0.1", "--fast"]);
    /// # Ok::<(), actinic_python::Error>(())
    /// ```
    ///
    /// A list in [`Python::args`] is the command line. A struct or a map gives options: `--rate=0.1`, `--hidden 64 32`, `--fast` for
    /// `true`, and nothing for `false` or `None`. If `argparse` knows the option `--no-fast`, `false` gives `--no-fast`. For an installed
    /// module, write `Python::module("package.train", "__main__")`.
    pub fn script(source: impl Into<String>) -> Self {
        Self::module("actinic_script", MAIN).with_module("actinic_script", source)
    }

    /// Adds a module with this source text: `Python::module("model", "Model").with_module("model", include_str!("model.py"))`.
    ///
    /// Each source becomes a file in a temporary folder of the user. So the processes that Python starts can import the module, too.
    pub fn with_module(mut self, name: impl Into<String>, source: impl Into<String>) -> Self {
        self.code.modules.insert(name.into(), source.into());
        self
    }

    /// Adds an adapter module, with which a library wraps the code of its users. The object is then the result of
    /// `adapt(target, args, apply)` in the module `name`. `target` is the class or function, and `apply(target, args)` calls it.
    #[doc(hidden)]
    pub fn with_adapter(mut self, name: &str, source: &str) -> Self {
        self.code.adapter = Some(name.to_owned());
        self.with_module(name, source)
    }

    /// The number of threads for OpenMP and the BLAS libraries, unless their variables, such as `OMP_NUM_THREADS`, are set.
    ///
    /// The default is the `num_cpus` of the task or actor that starts the process. For an actor without CPUs, there is no limit.
    pub fn threads(self, threads: u32) -> Self {
        Self { threads: Some(threads.max(1)), ..self }
    }

    /// The number of threads if neither [threads](Python::threads) nor the CPUs of the task or actor determine it.
    pub fn default_threads(self, threads: u32) -> Self {
        Self { default_threads: Some(threads.max(1)), ..self }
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

    /// Adds a folder in which imports search first. Imports also search the working directory.
    pub fn import_path(mut self, folder: impl Into<PathBuf>) -> Self {
        self.code.folders.push(folder.into());
        self
    }

    /// Sets an environment variable of the Python process, also in an embedded runtime. The process inherits all other variables.
    pub fn env_var(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.variables.insert(name.into(), value.into());
        self
    }

    /// [Interrupts](crate::PythonProcess::call) each call of a method that runs longer than `limit`. The constructor has no limit.
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use actinic_python::{Error, Python, PythonProcess};
    ///
    /// const SOURCE: &str = "
    /// class Spinner:
    ///     def spin(self):
    ///         while True:
    ///             pass
    /// ";
    ///
    /// let python = Python::source(SOURCE, "Spinner").time_limit(Duration::from_millis(100));
    /// let mut spinner = PythonProcess::start(&python)?;
    /// let result = spinner.try_call::<()>("spin", ());
    /// assert!(matches!(result, Err(Error::TimedOut { .. })));
    /// # Ok::<(), actinic_python::Error>(())
    /// ```
    pub fn time_limit(self, limit: Duration) -> Self {
        Self { time_limit: Some(limit), ..self }
    }

    /// Whether [`Python::time_limit`] is set.
    #[must_use]
    pub fn has_time_limit(&self) -> bool {
        self.time_limit.is_some()
    }

    /// The text of the module's file, if it lies in a folder of [`Python::import_path`] or in the working directory. With it, resumed work
    /// can tell that its code has changed.
    #[must_use]
    pub fn module_text(&self) -> Option<String> {
        let file = format!("{}.py", self.code.module.replace('.', "/"));
        let folders = self.code.folders.iter().cloned().chain([PathBuf::new()]);
        folders.map(|folder| folder.join(&file)).find_map(|path| std::fs::read_to_string(path).ok())
    }

    pub(crate) fn chosen_interpreter(&self) -> PathBuf {
        if let Some(interpreter) = &self.interpreter {
            return interpreter.clone();
        }
        match actinic::library::variable("ACTINIC_PYTHON") {
            Some(path) if !path.is_empty() => PathBuf::from(path),
            _ => PathBuf::from("python3"),
        }
    }
}
