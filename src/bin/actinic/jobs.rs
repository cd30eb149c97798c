//! `actinic job`: submits programs to a cluster, and shows and stops them.

use std::{
    ffi::OsString,
    io::{self, Write},
    path::PathBuf,
    thread,
    time::{Duration, Instant},
};

use actinic::{
    cluster::run_folder,
    state::{NewSubmission, Row, State, StateError, StateQuery, SubmissionRow, LIMIT_MAX},
};
use clap::{Args, Subcommand};
use serde_json::Value;

use crate::{
    exit_with, is_broken_pipe,
    output::{self, Format},
    status::plain,
    Fallible, Outcome, Which, CHECK_FAILED,
};

const POLL: Duration = Duration::from_millis(100);
/// How long a command that follows a submission waits for a cluster that does not answer.
const OUTAGE_MAX: Duration = Duration::from_secs(300);
/// How long `actinic job stop` waits until the submission has ended, or until its node is declared dead.
const STOP_MAX: Duration = Duration::from_secs(30);
/// After this number of polls in a row that find a submission queued, the command prints the reason.
const QUEUED_POLLS_BEFORE_NOTICE: u32 = 30;

#[derive(Subcommand)]
pub(crate) enum JobCommand {
    /// Runs a program as a driver of the cluster, prints its output, and exits with its status. The program continues after Ctrl-C
    /// or a logout
    Submit(Submit),
    /// Shows a submission. Exits with 3 if it has failed, was stopped or was lost
    Status {
        id: String,
        #[arg(long, short = 'o', default_value = "table")]
        format: Format,
        #[command(flatten)]
        which: Which,
    },
    /// Prints the output of a submission until it has ended, and exits with its status. That is 0 only if the submission has succeeded
    Wait {
        id: String,
        #[command(flatten)]
        which: Which,
    },
    /// Prints the output of a submission
    Logs {
        id: String,
        /// Continues until the program has ended
        #[arg(long, short)]
        follow: bool,
        #[command(flatten)]
        which: Which,
    },
    /// Sends SIGTERM to the processes of a submission, and SIGKILL five seconds later
    Stop {
        id: String,
        #[command(flatten)]
        which: Which,
    },
    /// Lists the submissions. `actinic list jobs` lists the jobs that they and other drivers have started
    List {
        #[arg(long, short = 'o', default_value = "table")]
        format: Format,
        #[command(flatten)]
        which: Which,
    },
}

#[derive(Args)]
pub(crate) struct Submit {
    /// Prints the id of the submission and returns
    #[arg(long)]
    no_wait: bool,
    /// Uploads the program although a node runs on this machine. Without a node here, it is always uploaded
    #[arg(long)]
    upload: bool,
    /// Uploads this folder, except .git and caches such as target. The driver and its workers run in a copy
    #[arg(long, value_name = "FOLDER")]
    working_dir: Option<PathBuf>,
    /// Leaves a name, a path, or a pattern such as '*.csv' out of the upload. Can be given several times
    #[arg(long, value_name = "PATH", requires = "working_dir")]
    exclude: Vec<PathBuf>,
    /// A variable of the driver and its workers; without a value, that of this process. Can be given several times
    #[arg(long, value_name = "NAME[=VALUE]", value_parser = variable)]
    env: Vec<(String, String)>,
    /// How often the program starts again after the loss of its node, which can repeat its effects. The default is 0. Implies --upload
    #[arg(long, value_name = "N")]
    retries: Option<u32>,
    /// Runs the driver on a node with this label, not on one with a replica of the control store. Implies --upload
    #[arg(long, value_name = "KEY=VALUE", value_parser = crate::start::label)]
    label: Vec<(String, String)>,
    #[command(flatten)]
    which: Which,
    #[arg(last = true, required = true, value_name = "PROGRAM")]
    command: Vec<OsString>,
}

fn variable(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) => Ok((name.to_owned(), value.to_owned())),
        None => {
            let value = std::env::var(text).map_err(|error| error.to_string())?;
            Ok((text.to_owned(), value))
        }
    }
}

fn submit(submit: Submit) -> Outcome {
    let state = submit.which.state()?;
    let asks_upload =
        submit.upload || submit.working_dir.is_some() || submit.retries.is_some() || !submit.label.is_empty();
    let mut submission = NewSubmission::new(submit.command);
    if !asks_upload {
        let local_clusters = submit.which.clusters()?;
        if !local_clusters.is_empty() {
            submission = submission.in_place();
        }
    }
    if let Some(folder) = submit.working_dir {
        submission = submission.working_dir(folder);
    }
    for path in submit.exclude {
        submission = submission.exclude(path);
    }
    if let Some(retries) = submit.retries {
        submission = submission.retries(retries);
    }
    for (name, value) in submit.env {
        submission = submission.env(name, value);
    }
    for (key, condition) in &submit.label {
        submission = submission.label_selector(key, condition);
    }
    let id = state.submit(&submission)?.id;
    if submit.no_wait {
        say!("{id}");
        return Ok(());
    }
    eprintln!("submission {id} is accepted; it continues after Ctrl-C, until `actinic job stop {id}`");
    wait(&state, &id)
}

fn wait(state: &State, id: &str) -> Outcome {
    let follow = true;
    let row = match print_log(state, id, follow) {
        // The output was closed, but the command still exits with the status of the program.
        Err(error) if is_broken_pipe(&*error) => await_end(state, id)?,
        printed => printed?,
    };
    if let Some(exit_code) = row.exit_code
        && (exit_code != 0 || row.state == "SUCCEEDED")
    {
        return exit_with(exit_code);
    }
    let reason = row.detail.map(|detail| format!(": {detail}")).unwrap_or_default();
    Err(plain(format!("submission {id} is {}{reason}", row.state)).into())
}

fn await_end(state: &State, id: &str) -> Fallible<SubmissionRow> {
    loop {
        let row = patiently(|| state.submission(id))?;
        if row.has_ended() {
            return Ok(row);
        }
        thread::sleep(POLL);
    }
}

/// Repeats a request while the cluster is unreachable, for example because its nodes restart. It gives up after `OUTAGE_MAX`.
fn patiently<T>(request: impl Fn() -> Result<T, StateError>) -> Result<T, StateError> {
    let began = Instant::now();
    let mut has_warned = false;
    loop {
        match request() {
            Err(StateError::Unreachable(why)) if began.elapsed() < OUTAGE_MAX => {
                if !has_warned {
                    has_warned = true;
                    eprintln!("actinic: waiting up to {} s for the cluster: {why}", OUTAGE_MAX.as_secs());
                }
                thread::sleep(10 * POLL);
            }
            outcome => return outcome,
        }
    }
}

/// Prints the output of a submission, and returns the submission's row as it was last read.
fn print_log(state: &State, id: &str, follow: bool) -> Fallible<SubmissionRow> {
    let mut offset = 0;
    let mut polls_while_queued = 0;
    let mut row = state.submission(id)?;
    loop {
        let log = patiently(|| state.submission_log(id, offset))?;
        if log.start > offset {
            eprintln!("actinic: {} of the output are no longer kept", output::bytes((log.start - offset) as f64));
        }
        offset = log.start + log.bytes.len() as u64;
        io::stdout().write_all(&log.bytes)?;
        io::stdout().flush()?;
        if !log.bytes.is_empty() {
            continue;
        }
        if !follow || row.has_ended() {
            return Ok(row);
        }
        thread::sleep(POLL);
        row = patiently(|| state.submission(id))?;
        polls_while_queued = if row.state == "QUEUED" { polls_while_queued + 1 } else { 0 };
        if polls_while_queued == QUEUED_POLLS_BEFORE_NOTICE {
            eprintln!("actinic: submission {id} is queued: {}", plain(row.detail.as_deref().unwrap_or_default()));
        }
    }
}

fn to_json(state: &State, row: &SubmissionRow) -> Value {
    let mut json = row.to_json();
    json["cluster"] = state.cluster_id().into();
    json
}

fn stop(state: &State, id: &str) -> Outcome {
    state.stop_submission(id)?;
    let began = Instant::now();
    while began.elapsed() < STOP_MAX {
        let row = state.submission(id)?;
        if row.has_ended() {
            say!("submission {id} is {}", row.state);
            return Ok(());
        }
        thread::sleep(POLL);
    }
    Err(format!("submission {id} has not ended yet; its node does not answer").into())
}

/// The state in which to look for submission `id`. This is the selected cluster, with one exception: if no cluster runs here and none
/// is named, the latest history is used, provided that it contains the submission.
fn state_for_submission(which: &Which, id: &str) -> Fallible<State> {
    if which.address().is_some() || which.cluster.is_some() {
        return which.state();
    }
    let local_clusters = which.clusters()?;
    if local_clusters.is_empty()
        && let Ok(folder) = run_folder()
        && let Ok(history) = State::open(folder)
        && history.submission(id).is_ok()
    {
        eprintln!("actinic: reading {history}");
        return Ok(history);
    }
    which.state()
}

pub(crate) fn job(command: JobCommand) -> Outcome {
    match command {
        JobCommand::Submit(arguments) => submit(arguments),
        JobCommand::Wait { id, which } => {
            let state = which.state()?;
            wait(&state, &id)
        }
        JobCommand::Logs { id, follow, which } => {
            let state = state_for_submission(&which, &id)?;
            print_log(&state, &id, follow)?;
            Ok(())
        }
        JobCommand::Stop { id, which } => {
            let state = which.state()?;
            stop(&state, &id)
        }
        JobCommand::List { format, which } => {
            let state = which.state()?;
            let rows = state.list::<SubmissionRow>(&StateQuery::new().limit(LIMIT_MAX))?.rows;
            let rows: Vec<Value> = rows.iter().map(|row| to_json(&state, row)).collect();
            format.print(&rows, || say!("{}", output::table(SubmissionRow::BRIEF, &rows)));
            Ok(())
        }
        JobCommand::Status { id, format, which } => {
            let state = state_for_submission(&which, &id)?;
            let row = state.submission(&id)?;
            let json = to_json(&state, &row);
            format.print(&json, || say!("{}", output::table(SubmissionRow::BRIEF, std::slice::from_ref(&json))));
            let has_failed = row.has_ended() && row.state != "SUCCEEDED";
            exit_with(if has_failed { CHECK_FAILED } else { 0 })
        }
    }
}
