//! Submits programs to a cluster, stops them, and reads their output.

use std::{
    ffi::OsString,
    io::{self, Write},
    path::{Path, PathBuf},
};

use actinic_actors::{
    node::{
        submissions::upload::Upload,
        tools::{client::WriteUpload, ToolReply, ToolRequest},
    },
    state::submission::{Launch, LogPart, LogStart, SubmissionRequest},
};

use super::SubmissionRow;
use crate::state::{remote::unexpected, Result, State, StateError, StateSource};

/// A program for [`State::submit`].
///
/// ```no_run
/// use actinic::state::{Credentials, NewSubmission, State};
///
/// let cluster = State::connect_remote("10.0.0.1:7000", Credentials::default().token(std::env::var("ACTINIC_TOKEN")?))?;
/// let train = NewSubmission::new(["target/release/train", "--epochs=9"]).working_dir("config").env("SEED", "1");
/// println!("{}", cluster.submit(&train)?.id);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone)]
#[must_use]
pub struct NewSubmission {
    request: SubmissionRequest,
    folder: Option<PathBuf>,
    excluded: Vec<PathBuf>,
    is_in_place: bool,
}

impl NewSubmission {
    /// A program with its arguments. A program given by a path is uploaded with its shared libraries; a bare name is looked up on the node.
    pub fn new(command: impl IntoIterator<Item = impl Into<OsString>>) -> Self {
        let launch = Launch { command: command.into_iter().map(Into::into).collect(), ..Launch::default() };
        let request = SubmissionRequest { launch, ..SubmissionRequest::default() };
        Self { request, folder: None, excluded: Vec::new(), is_in_place: false }
    }

    /// Uploads this folder, except `.git` and caches such as Cargo's `target`. The driver and its workers run in a copy.
    pub fn working_dir(self, folder: impl Into<PathBuf>) -> Self {
        Self { folder: Some(folder.into()), ..self }
    }

    /// Leaves out the files and folders with this name or this path. Both can be patterns, such as `*.csv` or `data/**/*.bin`.
    /// A path is relative to the working folder or to the current folder. A pattern that matches nothing causes a warning.
    pub fn exclude(mut self, path: impl Into<PathBuf>) -> Self {
        self.excluded.push(path.into());
        self
    }

    /// An environment variable of the driver and its workers.
    pub fn env(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.request.launch.env.push((name.into(), value.into()));
        self
    }

    /// How often the program starts again from `main` after the loss of its node; 0 by default. Its effects can then occur twice.
    pub fn retries(mut self, retries: u32) -> Self {
        self.request.retries = retries;
        self
    }

    /// Runs the driver on a node with this label. By default the driver runs on a node with a replica of the control store.
    pub fn label_selector(mut self, key: &str, condition: &str) -> Self {
        self.request.labels = self.request.labels.with(key, condition);
        self
    }

    /// Uploads nothing, and runs the program on this machine, in the folder and the environment of this process. It is not retried.
    pub fn in_place(self) -> Self {
        Self { is_in_place: true, ..self }
    }
}

/// A part of the output of a submission.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SubmissionLog {
    /// The offset of the first byte. It exceeds the requested offset if the log has dropped its beginning.
    pub start: u64,
    /// Up to 1 MiB. It is empty at the end of the log.
    pub bytes: Vec<u8>,
}

fn number_of(id: &str) -> Result<u64> {
    id.strip_prefix('s').and_then(|number| number.parse().ok()).ok_or_else(|| missing(id))
}

fn missing(id: &str) -> StateError {
    StateError::NotFound(format!("the cluster has no submission '{id}'; `actinic job list` shows them"))
}

/// Checks that a program can be found, as `execvp` does it.
fn find_program(program: &Path) -> io::Result<()> {
    let is_bare_name = program.components().count() == 1;
    if is_bare_name
        && let Some(folders) = std::env::var_os("PATH")
        && std::env::split_paths(&folders).any(|folder| folder.join(program).exists())
    {
        return Ok(());
    }
    match program.metadata() {
        Ok(_) => Ok(()),
        Err(error) => Err(io::Error::other(format!("cannot start {}: {error}", program.display()))),
    }
}

impl State {
    /// Uploads a program, and queues it.
    ///
    /// # Errors
    /// If a file cannot be read, the upload exceeds 4 GiB, or no node answers.
    pub fn submit(&self, new: &NewSubmission) -> Result<SubmissionRow> {
        let mut new = new.clone();
        let upload = self.prepare_upload(&mut new).map_err(|error| StateError::Refused(error.to_string()))?;
        self.submit_archive(new, &mut |to: &mut dyn Write| upload.write(to))
    }

    /// Collects the files to upload. A submission that runs in place gets the folder and the environment of this process instead.
    fn prepare_upload(&self, new: &mut NewSubmission) -> io::Result<Upload> {
        let launch = &mut new.request.launch;
        let Some(program) = launch.command.first_mut() else {
            return Err(io::Error::other("a submission needs a command"));
        };
        if !new.is_in_place {
            return Upload::collect(new.folder.as_deref(), &new.excluded, program);
        }
        if self.local_nodes().is_empty() {
            return Err(io::Error::other("no node of the cluster runs on this machine"));
        }
        find_program(program.as_ref())?;
        let cwd = std::env::current_dir()?;
        launch.place = Some((cwd.into(), std::env::vars_os().collect()));
        Ok(Upload::default())
    }

    /// Submits a program with a working folder. The function `archive` writes that folder in the tar format.
    pub(crate) fn submit_archive(&self, new: NewSubmission, archive: WriteUpload<'_>) -> Result<SubmissionRow> {
        let mut rows = self.submission_rows(&ToolRequest::Submit(Box::new(new.request)), Some(archive))?;
        rows.pop().ok_or_else(unexpected)
    }

    /// The submission with this id, such as `s1`.
    ///
    /// # Errors
    /// If there is none, or no node answers.
    pub fn submission(&self, id: &str) -> Result<SubmissionRow> {
        let number = number_of(id)?;
        let mut rows = self.submission_rows(&ToolRequest::Submissions(Some(number)), None)?;
        rows.pop().ok_or_else(|| missing(id))
    }

    /// Sends SIGTERM to the processes of a submission, and SIGKILL five seconds later. Returns at once.
    ///
    /// # Errors
    /// As [`State::submission`].
    pub fn stop_submission(&self, id: &str) -> Result<()> {
        // The lookup fails if the submission does not exist.
        self.submission(id)?;
        let number = number_of(id)?;
        self.request(&ToolRequest::Stop(number), None).map(drop)
    }

    /// The output of a submission's program and workers in all attempts, from `offset` on.
    ///
    /// # Errors
    /// If no node answers.
    pub fn submission_log(&self, id: &str, offset: u64) -> Result<SubmissionLog> {
        self.log_part(id, LogStart::Offset(offset))
    }

    pub(crate) fn log_part(&self, id: &str, from: LogStart) -> Result<SubmissionLog> {
        let number = number_of(id)?;
        let reply = match &self.0 {
            StateSource::Files(files) => {
                let part = files.submission_log(number, from).ok_or_else(|| missing(id))?;
                ToolReply::Log(part)
            }
            _ => self.request(&ToolRequest::Log(number, from), None)?,
        };
        match reply {
            ToolReply::Log(LogPart { start, bytes }) => Ok(SubmissionLog { start, bytes: bytes.into() }),
            _ => Err(unexpected()),
        }
    }

    /// Calls the method that ends a task, an actor, a job, a node or a submission. `kind` is `task`, `actor`, `job`, `node` or
    /// `submission`, or its plural.
    ///
    /// # Errors
    /// The errors of the method that is called.
    #[doc(hidden)]
    pub fn end_by_kind(&self, kind: &str, id: &str) -> Result<()> {
        match kind.trim_end_matches('s') {
            "task" => self.cancel_task(id),
            "actor" => self.kill_actor(id),
            "node" => self.stop_node(id),
            "submission" => self.stop_submission(id),
            "job" => match id.parse() {
                Ok(job) => self.stop_job(job),
                Err(_) => Err(StateError::Refused(format!("'{id}' is not the number of a job"))),
            },
            _ => {
                Err(StateError::Refused("only a task, an actor, a job, a submission or a node can be ended".to_owned()))
            }
        }
    }

    fn submission_rows(&self, request: &ToolRequest, upload: Option<WriteUpload<'_>>) -> Result<Vec<SubmissionRow>> {
        let reply = if let StateSource::Files(files) = &self.0
            && let ToolRequest::Submissions(id) = request
        {
            ToolReply::Submissions(files.submissions(*id))
        } else {
            self.request(request, upload)?
        };
        let ToolReply::Submissions(records) = reply else { return Err(unexpected()) };
        let now_us = actinic_actors::state::now_us();
        Ok(records.into_iter().map(|record| SubmissionRow::new(record, now_us)).collect())
    }
}
