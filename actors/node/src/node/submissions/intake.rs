//! Accepts and stops submissions, and gives their drivers the package as their executable. All functions block.

use std::{
    fs,
    io::{self, Read},
    path::Path,
    time::{Duration, Instant},
};

use actinic_actors_base::{sorted::SortedSet, text::shortened};
use actinic_actors_wire::{
    protocol::{ExecutableHash, JobCode},
    state::{
        now_us,
        submission::{Submission, SubmissionRequest, SubmissionSpec, SubmissionState},
    },
};
use actinic_gcs::{JobId, NodeId};

use super::{package, table, RunnerEvent, ID_VARIABLE};
use crate::node::{
    worker_pool::{LIBRARY_PATH, PACKAGED_PROGRAM},
    NodeShared,
};

/// How long the answer waits for a copy of the package on another node.
const COPY_WAIT_MAX: Duration = Duration::from_secs(60);
const COPY_POLL: Duration = Duration::from_millis(20);
const COMMAND_BYTES_MAX: usize = 1_024;
const JOBS_MAX: usize = 100;

pub(super) fn record_of(
    request: &SubmissionRequest,
    package: ExecutableHash,
    node: NodeId,
    cluster: NodeId,
) -> Submission {
    let words: Vec<_> = request.launch.command.iter().map(|word| word.to_string_lossy()).collect();
    let home = if request.launch.place.is_some() { Some(node) } else { None };
    Submission {
        id: 0,
        state: SubmissionState::Queued,
        spec: SubmissionSpec {
            command: shortened(&words.join(" "), COMMAND_BYTES_MAX),
            package,
            home,
            labels: request.labels.clone(),
            cluster,
            submitted_at_us: now_us(),
        },
        holders: [node].into(),
        retries: request.retries,
        attempt: 0,
        node: None,
        pid: None,
        jobs: Vec::new(),
        is_stopping: false,
        exit_code: None,
        started_at_us: None,
        ended_at_us: None,
        log_bytes: 0,
        detail: None,
    }
}

/// Stores the upload and the record. If another voter is connected, waits until a second node has a copy of the package.
pub(in crate::node) fn submit(
    shared: &NodeShared,
    request: &SubmissionRequest,
    upload: &mut dyn Read,
) -> io::Result<Submission> {
    if request.launch.command.is_empty() {
        return Err(io::Error::other("a submission needs a command"));
    }
    if let Some((name, _)) = request.launch.env.iter().find(|(name, _)| name.is_empty() || name.contains('=')) {
        return Err(io::Error::other(format!("{name:?} is no name of a variable")));
    }
    let (package, _) = shared.exes.create(&mut |to| {
        package::write(&mut *upload, &request.launch, to)?;
        // Read the upload to its end, since only the end shows that the upload is complete.
        io::copy(upload, &mut io::sink()).map(drop)
    })?;
    let me = shared.spec.id;
    let record = record_of(request, package, me, NodeId(shared.membership.cluster));
    let added = shared.exes.unpacked(package).and_then(|_| table::add(&shared.gcs, record));
    shared.submissions.send(RunnerEvent::Received(package));
    let mut record = added?;
    let lacks_copy =
        |record: &Submission| record.spec.home.is_none() && !record.has_ended() && record.holders.len() < 2;
    let has_other_voter = || shared.voters().into_iter().any(|voter| shared.router.has_node(voter));
    let began = Instant::now();
    while lacks_copy(&record) && has_other_voter() {
        if began.elapsed() > COPY_WAIT_MAX {
            tracing::warn!(id = record.id, "no other node has copied the upload of a submission yet");
            break;
        }
        std::thread::sleep(COPY_POLL);
        let mut listed = table::list(&shared.gcs, Some(record.id))?;
        if let Some(latest) = listed.pop() {
            record = latest;
        }
    }
    Ok(record)
}

/// Requests the end of a submission. No effect if it has ended.
pub(in crate::node) fn stop(shared: &NodeShared, id: u64) -> io::Result<()> {
    table::change(&shared.gcs, id, |record| Some(record.stopping(now_us()))).map(drop)
}

/// The submission that has started the process `pid`, if that submission runs on this node.
pub(in crate::node) fn submission_of(shared: &NodeShared, pid: i32) -> Option<u64> {
    let variables = fs::read(format!("/proc/{pid}/environ")).ok()?;
    let prefix = format!("{ID_VARIABLE}=s");
    let id = variables.split(|byte| *byte == 0).find_map(|variable| variable.strip_prefix(prefix.as_bytes()))?;
    let id = std::str::from_utf8(id).ok()?;
    let id = id.parse().ok()?;
    let runs_here = shared.submissions.package_of(id).is_some();
    runs_here.then_some(id)
}

/// Stores the executable of a driver, and completes its `code`, so that workers find the same files and libraries.
pub(in crate::node) fn adopt_driver(
    shared: &NodeShared,
    (pid, submission): (Option<i32>, Option<u64>),
    exe: &Path,
    code: &mut JobCode,
) -> io::Result<()> {
    let mut upload = None;
    if let Some(package) = submission.and_then(|id| shared.submissions.package_of(id)) {
        let unpacked = shared.exes.unpacked(package)?.canonicalize()?;
        let launch = package::launch_in(&unpacked)?;
        // The driver's own variables come later in the list, so they override those of the submission.
        code.env.splice(..0, launch.env);
        if launch.place.is_none() {
            upload = Some((package, unpacked));
        }
    }
    if let Some(pid) = pid {
        let package_folder = upload.as_ref().map(|(_, folder)| folder.as_path());
        let libraries = library_folders(pid, package_folder);
        if !libraries.is_empty() {
            code.env.push((LIBRARY_PATH.to_owned(), libraries));
        }
    }
    let Some((package, folder)) = upload else {
        (code.exe, code.exe_bytes) = shared.exes.adopt(exe)?;
        return Ok(());
    };
    let real = exe.canonicalize();
    let uploaded = if let Ok(real) = &real
        && let Ok(path) = real.strip_prefix(&folder)
        && package::is_original(&folder, path)
    {
        path.to_str()
    } else {
        None
    };
    let file = shared.exes.path(package);
    if uploaded.is_some() {
        let metadata = fs::metadata(&file)?;
        code.exe = package;
        code.exe_bytes = metadata.len();
    } else {
        (code.exe, code.exe_bytes) = shared.exes.create(&mut |to| package::write_with_driver(&file, exe, to))?;
    }
    let program = uploaded.unwrap_or(package::DRIVER);
    code.env.push((PACKAGED_PROGRAM.to_owned(), program.to_owned()));
    if let Ok(within) = Path::new(&code.cwd).strip_prefix(&folder) {
        code.cwd = within.to_string_lossy().into_owned();
    }
    Ok(())
}

/// The folders from which a process has loaded libraries, except the system's folders and those inside `package`.
/// Reads `/proc/PID/maps`; see proc(5).
fn library_folders(pid: i32, package: Option<&Path>) -> String {
    let maps = fs::read_to_string(format!("/proc/{pid}/maps")).unwrap_or_default();
    let mut folders = SortedSet::new();
    for line in maps.lines() {
        let Some(path_start) = line.find('/') else { continue };
        let path = Path::new(&line[path_start..]);
        let is_library = path.file_name().is_some_and(|name| name.to_string_lossy().contains(".so"));
        if !is_library {
            continue;
        }
        let is_found_anyway = package::is_in_system(path) || package.is_some_and(|folder| path.starts_with(folder));
        if !is_found_anyway && let Some(folder) = path.parent().and_then(Path::to_str) {
            folders.insert(folder);
        }
    }
    Vec::from_iter(folders).join(":")
}

/// Records that a driver of the submission `id` has started `job`.
pub(in crate::node) fn on_job(shared: &NodeShared, id: u64, job: JobId) -> io::Result<()> {
    shared.submissions.on_job(id, job);
    let with_job = |record: &Submission| {
        if record.node != Some(shared.spec.id) {
            return None;
        }
        let first_kept = record.jobs.len().saturating_sub(JOBS_MAX - 1);
        let jobs = [&record.jobs[first_kept..], &[job]].concat();
        Some(Submission { jobs, ..record.clone() })
    };
    table::change(&shared.gcs, id, with_job).map(drop)
}
