//! The state API: what runs in a cluster or an embedded runtime, and what has run there.
//!
//! The command line, the HTTP API and the dashboard all use [`State`].
//!
//! ```
//! use actinic::{prelude::*, state::{StateQuery, TaskRow}};
//!
//! #[remote]
//! fn square(n: u64) -> u64 {
//!     n * n
//! }
//!
//! let rt = Runtime::init()?;
//! rt.get(&square.remote(7))?;
//! let page = rt.state().list::<TaskRow>(&StateQuery::new().filter("name=square").sort("-duration_us"))?;
//! assert_eq!(page.total, 1);
//! # Ok::<(), actinic::Error>(())
//! ```
//!
//! An answer is not a snapshot of one moment: each process reports when the request reaches it. So a task that is on its way to a worker
//! can be missing, and a task that has just ended can still be `RUNNING`.
//!
//! All methods block; in `async` code, call them in `spawn_blocking`.

mod explain;
mod gpus;
mod measured;
mod prometheus;
#[cfg_attr(not(feature = "cluster"), path = "state/no_remote.rs")]
mod remote;
mod rows;
mod snapshot;
#[cfg(feature = "entities")]
mod stored;
mod submissions;
mod timeline;

use std::{
    collections::BTreeMap,
    path::Path,
    sync::{Arc, Weak},
};

pub use actinic_actors::{
    protocol::ProcessId,
    state::{
        query::{QueryError, RowPage, StateQuery, LIMIT_MAX},
        rows::{
            ActorRow, Column, ColumnType, EntityRow, EventRow, FunctionRow, JobRow, LogRow, NodeRow, ObjectRow,
            PlacementGroupRow, Row, ShardRow, TaskRow, TaskStatus, WorkerRow,
        },
    },
};
use actinic_actors::{
    runtime::{context, engine::Engine},
    state::{archive::Archive, now_us, query::Selection, Report, Want},
};
pub use actinic_gcs::spec::ActorState;
use actinic_gcs::{JobId, NodeId};
use serde_json::Value;

use self::remote::Nodes;
#[cfg(feature = "entities")]
pub use self::stored::{MessageRow, ReminderRow, RunRow};
pub use self::{
    gpus::{GpuRow, GpuWorkerRow},
    measured::{MachineRow, MetricRow},
    snapshot::StateSnapshot,
    submissions::SubmissionRow,
};
#[cfg(feature = "cluster")]
pub use self::{
    remote::Credentials,
    submissions::requests::{NewSubmission, SubmissionLog},
};
pub use crate::error::families::StateError;
use crate::runtime::Runtime;

type Result<T> = std::result::Result<T, StateError>;

/// Lists the tasks, actors, nodes and logs of a runtime or a cluster, and ends those that are stuck. Clones are cheap.
///
/// [`Runtime::state`] returns the `State` of the running program, and [`State::open`] that of a history.
///
/// ```
/// use actinic::{
///     prelude::*,
///     state::{ActorRow, StateQuery},
///     supervision::Exit,
/// };
///
/// #[remote]
/// struct Mailer;
///
/// #[remote]
/// impl Mailer {
///     fn new() -> Self {
///         Self
///     }
///
///     fn ping(&self) {}
/// }
///
/// let rt = Runtime::init()?;
/// let mailer = Mailer::options().name("mail").remote();
/// rt.get(mailer.ping())?;
///
/// let state = rt.state();
/// let page = state.list::<ActorRow>(&StateQuery::new().filter("name=mail"))?;
/// assert_eq!(page.rows.len(), 1);
///
/// state.kill_actor("mail")?;
/// assert_eq!(rt.get(mailer.watch())?, Exit::Killed);
/// # Ok::<(), actinic::Error>(())
/// ```
#[derive(Clone)]
pub struct State(StateSource);

#[derive(Clone)]
enum StateSource {
    Embedded(Weak<Engine>),
    Cluster(Nodes),
    Files(Arc<Archive>),
}

impl Runtime {
    /// Returns the [`State`] that lists the tasks, actors and nodes of this runtime, or of its whole cluster.
    #[must_use]
    pub fn state(&self) -> State {
        match Nodes::of(&self.engine) {
            Some(nodes) => State(StateSource::Cluster(nodes)),
            None => State(StateSource::Embedded(Arc::downgrade(&self.engine))),
        }
    }
}

/// A kind of row that [`State::list`] returns.
pub trait Listed: Row {
    #[doc(hidden)]
    fn list(state: &State, query: &StateQuery) -> Result<RowPage<Self>>;
}

/// A description of one kind of row, for tools that handle all kinds alike.
#[derive(serde::Serialize)]
#[cfg_attr(feature = "dashboard", derive(schemars::JsonSchema))]
pub struct RowKind {
    /// The name, in the plural.
    pub name: &'static str,
    /// What a row stands for.
    pub doc: &'static str,
    /// All columns.
    pub columns: &'static [Column],
    /// The most important columns, separated by spaces.
    pub brief: &'static str,
    /// The default order.
    pub sort: &'static str,
    #[serde(skip)]
    list: fn(&State, &StateQuery) -> Result<RowPage<Value>>,
}

impl RowKind {
    const fn of<R: Listed>() -> Self {
        let list = |state: &State, query: &StateQuery| {
            let RowPage { rows, total, next, dropped, warnings } = state.list::<R>(query)?;
            Ok(RowPage { rows: rows.iter().map(R::to_json).collect(), total, next, dropped, warnings })
        };
        Self { name: R::KIND, doc: R::DOC, columns: R::COLUMNS, brief: R::BRIEF, sort: R::SORT, list }
    }

    /// The kind with this name, in the plural or the singular.
    #[must_use]
    pub fn named(name: &str) -> Option<&'static Self> {
        KINDS.iter().find(|kind| kind.name == name || kind.singular() == name)
    }

    /// The name of one row, such as `task`.
    #[must_use]
    pub fn singular(&self) -> &'static str {
        if self.name == EntityRow::KIND {
            "entity"
        } else {
            self.name.trim_end_matches('s')
        }
    }

    /// As [`State::list`], with rows as JSON objects.
    ///
    /// # Errors
    /// As [`State::list`].
    pub fn list(&self, state: &State, query: &StateQuery) -> Result<RowPage<Value>> {
        (self.list)(state, query)
    }
}

macro_rules! kinds {
    ($($(#[$condition:meta])? $row:ident => $list:expr,)*) => {
        /// All kinds of rows.
        pub static KINDS: &[RowKind] = &[$($(#[$condition])? RowKind::of::<$row>()),*];

        $($(#[$condition])? impl Listed for $row {
            fn list(state: &State, query: &StateQuery) -> Result<RowPage<Self>> {
                let list: fn(&State, &StateQuery) -> Result<RowPage<Self>> = $list;
                list(state, query)
            }
        })*
    };
}

kinds! {
    NodeRow => |state, query| state.select(query, &Want::Usage, |snapshot| &snapshot.nodes),
    MachineRow => State::machines,
    GpuRow => State::gpus,
    GpuWorkerRow => State::gpu_workers,
    WorkerRow => |state, query| state.select(query, &Want::Usage, |snapshot| &snapshot.workers),
    SubmissionRow => State::submissions,
    JobRow => |state, query| state.select(query, &Want::Usage, |snapshot| &snapshot.jobs),
    ActorRow => |state, query| state.select(query, &Want::Actors, |snapshot| &snapshot.actors),
    EntityRow => |state, query| state.page(&Want::Entities(query.clone()), |report| report.entities),
    #[cfg(feature = "entities")]
    MessageRow => State::messages,
    #[cfg(feature = "entities")]
    ReminderRow => State::reminders,
    #[cfg(feature = "entities")]
    RunRow => State::runs,
    TaskRow => |state, query| state.page(&Want::Tasks(query.clone()), |report| report.tasks),
    FunctionRow => |state, query| state.select(query, &Want::Usage, |snapshot| &snapshot.functions),
    ObjectRow => |state, query| state.page(&Want::Objects(query.clone()), |report| report.objects),
    PlacementGroupRow => |state, query| state.select(query, &Want::Usage, |snapshot| &snapshot.placement_groups),
    ShardRow => |state, query| state.select(query, &Want::Usage, |snapshot| &snapshot.shards),
    EventRow => State::events,
    MetricRow => State::metrics,
    LogRow => |state, query| state.logs_after(query, &BTreeMap::new()),
}

impl State {
    /// Opens the history that a cluster or an embedded runtime has written. `folder` is either one `history-ID` folder, or the folder that
    /// contains such folders. In the second case, the newest history is read.
    ///
    /// Nodes, jobs and actors are shown as they were at the last start or end of a job.
    ///
    /// # Errors
    /// [`StateError::History`].
    pub fn open(folder: impl AsRef<Path>) -> Result<Self> {
        let path = folder.as_ref().to_owned();
        let archive = Archive::open(&path).map_err(|source| StateError::History { path, source })?;
        Ok(Self(StateSource::Files(Arc::new(archive))))
    }

    /// Returns one page of the rows that `query` selects. The type of row, such as [`TaskRow`] or [`ActorRow`], says what to list.
    ///
    /// [`StateQuery`] describes the filters. For the next page, pass [`RowPage::next`] to [`StateQuery::after`].
    ///
    /// # Errors
    /// If the query is invalid, or no node answers. If only a process or some other node does not answer, the page has a warning instead.
    pub fn list<R: Listed>(&self, query: &StateQuery) -> Result<RowPage<R>> {
        // The selection is built only to check the query.
        Selection::<R>::new(query)?;
        R::list(self, &query.pinned())
    }

    /// The lines of output that follow the lines already seen. `known` has the last seen [`LogRow::line`] of each node.
    ///
    /// # Errors
    /// As [`State::list`].
    pub fn logs_after(&self, query: &StateQuery, known: &BTreeMap<NodeId, u64>) -> Result<RowPage<LogRow>> {
        // The selection is built only to check the query.
        Selection::<LogRow>::new(query)?;
        self.page(&Want::Logs(query.clone(), known.clone()), |report| report.logs)
    }

    /// All rows except tasks, objects and logs, with one request.
    ///
    /// # Errors
    /// If no node answers.
    pub fn snapshot(&self) -> Result<StateSnapshot> {
        self.snapshot_of(&Want::Actors, now_us())
    }

    /// Cancels a task and the tasks that it has submitted, as [`Runtime::cancel`] does. `id` is a prefix of the task's id.
    ///
    /// # Errors
    /// If no unfinished task has such an id, or several have.
    pub fn cancel_task(&self, id: &str) -> Result<()> {
        self.end_task(id, Want::CancelTask)
    }

    /// As [`State::cancel_task`], by [force](Runtime::force_cancel). On a cluster, a function that still runs is killed with its worker.
    ///
    /// # Errors
    /// As [`State::cancel_task`].
    pub fn force_cancel_task(&self, id: &str) -> Result<()> {
        self.end_task(id, Want::ForceCancelTask)
    }

    fn end_task(&self, id: &str, want: fn(actinic_gcs::TaskId) -> Want) -> Result<()> {
        let task = self.resolve_id(id, "state=waiting|queued|running", "unfinished task", |task: &TaskRow| task.id)?;
        self.command(&want(task), || format!("task {task} has ended"))
    }

    /// Ends an actor, whatever its restart policy. `id` is the actor's name, or a prefix of its id.
    ///
    /// # Errors
    /// If no living actor has such an id, or several have.
    pub fn kill_actor(&self, id: &str) -> Result<()> {
        let actors = self.snapshot()?.actors;
        let mut named =
            actors.iter().filter(|actor| actor.state != ActorState::Dead && actor.name.as_deref() == Some(id));
        let id_prefix = match named.next() {
            Some(actor) => actor.id.to_string(),
            None => id.to_owned(),
        };
        if named.next().is_some() {
            return Err(StateError::Refused(format!("several jobs have an actor '{id}'; give its id")));
        }
        let actor = self.resolve_id(&id_prefix, "state!=dead", "living actor", |actor: &ActorRow| actor.id)?;
        self.check_is_live()?;
        self.report(&Want::KillActor(actor))?;
        Ok(())
    }

    /// Sends SIGTERM to the driver of a job, and SIGKILL five seconds later. Its workers and actors end with it.
    ///
    /// # Errors
    /// If the job does not run, or this is an embedded runtime.
    pub fn stop_job(&self, job: u32) -> Result<()> {
        self.check_is_cluster()?;
        let query = StateQuery::new().filter(format!("id={job}")).filter("state=running");
        let running = self.list::<JobRow>(&query)?;
        if running.total > 0 {
            self.report(&Want::Flush(JobId(job)))?;
        }
        self.command(&Want::StopJob(JobId(job)), || {
            format!("job {job} does not run, or its node cannot signal its driver")
        })
    }

    /// Ends a node of any machine, without a drain. `id` is a prefix of the node's id.
    ///
    /// # Errors
    /// If no living node has such an id, several have, or this is an embedded runtime.
    pub fn stop_node(&self, id: &str) -> Result<()> {
        let node = self.living_node(id)?;
        self.command(&Want::StopNode(node), || format!("node {} does not answer", node.short()))
    }

    pub(crate) fn living_node(&self, id: &str) -> Result<NodeId> {
        self.check_is_cluster()?;
        self.resolve_id(id, "state!=dead", "living node", |node: &NodeRow| node.id)
    }

    /// Whether the runtime runs, or a node of the cluster runs on this machine. Always true for a history and a remote cluster.
    #[must_use]
    pub fn is_running(&self) -> bool {
        match &self.0 {
            StateSource::Embedded(engine) => engine.upgrade().is_some_and(|engine| !engine.is_down()),
            StateSource::Cluster(nodes) => nodes.is_running(),
            StateSource::Files(_) => true,
        }
    }

    /// The id of the cluster. `None` for an embedded runtime and for a history.
    #[must_use]
    pub fn cluster_id(&self) -> Option<String> {
        match &self.0 {
            StateSource::Cluster(nodes) => Some(nodes.cluster_id()),
            StateSource::Embedded(_) | StateSource::Files(_) => None,
        }
    }

    /// `embedded`, `cluster` or `history`.
    #[must_use]
    pub fn mode(&self) -> &'static str {
        match self.0 {
            StateSource::Embedded(_) => "embedded",
            StateSource::Cluster(_) => "cluster",
            StateSource::Files(_) => "history",
        }
    }

    fn report(&self, want: &Want) -> Result<Report> {
        let ask = || match &self.0 {
            StateSource::Embedded(engine) => match engine.upgrade().filter(|engine| !engine.is_down()) {
                Some(engine) => Ok(engine.report(want)),
                None => Err(StateError::Ended(self.to_string())),
            },
            StateSource::Cluster(nodes) => nodes.report(self, want),
            StateSource::Files(archive) => Ok(archive.report(want)),
        };
        blocking(ask)
    }

    fn snapshot_of(&self, want: &Want, at_us: u64) -> Result<StateSnapshot> {
        let report = self.report(want)?;
        let is_history = matches!(self.0, StateSource::Files(_));
        Ok(StateSnapshot::new(report, is_history, at_us))
    }

    fn select<R: Row>(
        &self,
        query: &StateQuery,
        want: &Want,
        rows: fn(&StateSnapshot) -> &Vec<R>,
    ) -> Result<RowPage<R>> {
        let snapshot = self.snapshot_of(want, query.at_us())?;
        let page = RowPage::select(query, rows(&snapshot))?;
        Ok(RowPage { warnings: snapshot.warnings.clone(), ..page })
    }

    fn events(&self, query: &StateQuery) -> Result<RowPage<EventRow>> {
        let snapshot = self.snapshot()?;
        let page = RowPage::select(query, &snapshot.events)?;
        Ok(RowPage { dropped: snapshot.forgotten.events, warnings: snapshot.warnings, ..page })
    }

    /// Requests a report, and returns the page that `page_of` takes from it, with the report's warnings.
    fn page<R>(&self, want: &Want, page_of: fn(Report) -> RowPage<R>) -> Result<RowPage<R>> {
        let mut report = self.report(want)?;
        let warnings = std::mem::take(&mut report.warnings);
        Ok(RowPage { warnings, ..page_of(report) })
    }

    /// The rows with an id that begins with `id`.
    fn with_id<R: Listed>(&self, id: &str, query: StateQuery) -> Result<RowPage<R>> {
        if id.is_empty() || !id.bytes().all(|digit| digit.is_ascii_hexdigit()) {
            return Err(StateError::Refused(format!(
                "'{id}' is not an id, nor the name of a living actor; ids are hexadecimal"
            )));
        }
        self.list(&query.filter(format!("id={id}")))
    }

    /// The one full id that begins with `id`, among the rows that pass `filter`. `what` names such a row in an error.
    fn resolve_id<R: Listed, I: PartialEq>(&self, id: &str, filter: &str, what: &str, id_of: fn(&R) -> I) -> Result<I> {
        let RowPage { rows, warnings, .. } = self.with_id(id, StateQuery::new().filter(filter))?;
        let Some(first) = rows.first().map(id_of) else { return Err(not_found(what, id, &warnings)) };
        if rows.iter().any(|row| id_of(row) != first) {
            return Err(StateError::Refused(format!("several ids begin with '{id}'; give more digits")));
        }
        Ok(first)
    }

    fn command(&self, want: &Want, not_found_message: impl FnOnce() -> String) -> Result<()> {
        self.check_is_live()?;
        let report = self.report(want)?;
        if report.is_found {
            Ok(())
        } else if report.warnings.is_empty() {
            Err(StateError::NotFound(not_found_message()))
        } else {
            Err(StateError::Refused(format!("the outcome is unknown: {}", report.warnings.join("; "))))
        }
    }

    fn check_is_live(&self) -> Result<()> {
        match self.0 {
            StateSource::Files(_) => Err(StateError::Refused("a history cannot be changed".to_owned())),
            _ => Ok(()),
        }
    }

    fn check_is_cluster(&self) -> Result<()> {
        match self.0 {
            StateSource::Embedded(_) => {
                Err(StateError::Refused("an embedded runtime ends with its program".to_owned()))
            }
            _ => self.check_is_live(),
        }
    }
}

fn blocking<T>(request: impl FnOnce() -> T) -> T {
    if context::depth() > 0 {
        crate::block_in_place(request)
    } else {
        request()
    }
}

fn not_found(what: &str, id: &str, warnings: &[String]) -> StateError {
    match warnings {
        [] => StateError::NotFound(format!("no {what} has the id '{id}'")),
        _ => StateError::Refused(format!("'{id}' was not found, but {}", warnings.join("; "))),
    }
}

impl std::fmt::Display for State {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.0 {
            StateSource::Embedded(_) => write!(f, "the runtime of process {}", std::process::id()),
            StateSource::Cluster(nodes) => write!(f, "cluster {:.8}", nodes.cluster_id()),
            StateSource::Files(archive) => write!(f, "{}", archive.folder.file_name().unwrap_or_default().display()),
        }
    }
}

impl std::fmt::Debug for State {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "State({self})")
    }
}
