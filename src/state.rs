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
//! An answer is not one moment: each process reports when the request reaches it. So a task that is on its way to a worker can be
//! missing, and one that has just ended can still be `RUNNING`. All methods block; in `async` code, call them in `spawn_blocking`.

mod explain;
mod measured;
mod prometheus;
mod remote;
mod snapshot;
mod stored;
mod submissions;
mod timeline;

use std::{
    collections::BTreeMap,
    path::Path,
    sync::{Arc, Weak},
};

use actinic_actors::{
    core_worker::{connect::ask_state, node_of, CoreWorker},
    node::tools::{client::RemoteNodes, ToolReply, ToolRequest},
    protocol::run_dir::{find, Found},
    runtime::{context, engine::Engine},
    sorted::OrderBy,
    state::{archive::Archive, now_us, query::Selection, Report, Want},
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
pub use actinic_gcs::spec::ActorState;
use actinic_gcs::{JobId, NodeId};
use parking_lot::Mutex;
use serde_json::Value;

pub use self::{
    measured::{MachineRow, MetricRow},
    remote::Credentials,
    snapshot::StateSnapshot,
    stored::{MessageRow, ReminderRow, RunRow},
    submissions::{NewSubmission, SubmissionLog, SubmissionRow},
};
pub use crate::error::families::StateError;
use crate::runtime::Runtime;

type Result<T> = std::result::Result<T, StateError>;

/// The access to the state of one cluster, one embedded runtime, or one history. Clones are cheap.
#[derive(Clone)]
pub struct State(StateSource);

#[derive(Clone)]
enum StateSource {
    Embedded(Weak<Engine>),
    /// The id of the cluster, the node that has answered last, and the runtime that asks, if any.
    Cluster(String, Arc<Mutex<String>>, Weak<Engine>),
    Remote(Arc<RemoteNodes>),
    Files(Arc<Archive>),
}

impl Runtime {
    /// The state of this runtime, or of its whole cluster.
    #[must_use]
    pub fn state(&self) -> State {
        State(match CoreWorker::of(&self.node) {
            Some(core) => StateSource::Cluster(
                format!("{:032x}", core.link.hello.cluster),
                Arc::new(core.link.me().node.to_string().into()),
                Arc::downgrade(&self.node),
            ),
            None => StateSource::Embedded(Arc::downgrade(&self.node)),
        })
    }
}

/// A kind of row that [`State::list`] returns.
pub trait Listed: Row {
    #[doc(hidden)]
    fn list(state: &State, query: &StateQuery) -> Result<RowPage<Self>>;
}

/// A kind of row, for tools that work with any.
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
    ($($row:ident => $list:expr,)*) => {
        /// All kinds of rows.
        pub static KINDS: &[RowKind] = &[$(RowKind::of::<$row>()),*];

        $(impl Listed for $row {
            fn list(state: &State, query: &StateQuery) -> Result<RowPage<Self>> {
                let list: fn(&State, &StateQuery) -> Result<RowPage<Self>> = $list;
                list(state, query)
            }
        })*
    };
}

kinds! {
    NodeRow => |state, query| state.select(query, &Want::Usage, |all| &all.nodes),
    MachineRow => State::machines,
    WorkerRow => |state, query| state.select(query, &Want::Usage, |all| &all.workers),
    SubmissionRow => State::submissions,
    JobRow => |state, query| state.select(query, &Want::Usage, |all| &all.jobs),
    ActorRow => |state, query| state.select(query, &Want::Actors, |all| &all.actors),
    EntityRow => |state, query| state.page(&Want::Entities(query.clone()), |report| report.entities),
    MessageRow => State::messages,
    ReminderRow => State::reminders,
    RunRow => State::runs,
    TaskRow => |state, query| state.page(&Want::Tasks(query.clone()), |report| report.tasks),
    FunctionRow => |state, query| state.select(query, &Want::Usage, |all| &all.functions),
    ObjectRow => |state, query| state.page(&Want::Objects(query.clone()), |report| report.objects),
    PlacementGroupRow => |state, query| state.select(query, &Want::Usage, |all| &all.placement_groups),
    ShardRow => |state, query| state.select(query, &Want::Usage, |all| &all.shards),
    EventRow => |state, query| state.select(query, &Want::Actors, |all| &all.events),
    MetricRow => State::metrics,
    LogRow => |state, query| state.logs_after(query, &BTreeMap::new()),
}

impl State {
    /// The cluster at `address`: `host:port` of any node, or `auto`. One of its nodes must run on this machine. If that node ends,
    /// requests go to another one of this machine.
    ///
    /// # Errors
    /// [`StateError::Connect`].
    pub fn connect(address: &str) -> Result<Self> {
        Ok(Self::of_node(&node_of(address)?))
    }

    /// The cluster of a node of this machine.
    #[must_use]
    pub fn of_node(node: &Found) -> Self {
        Self(StateSource::Cluster(node.card.cluster.clone(), Arc::new(node.card.node.clone().into()), Weak::new()))
    }

    /// The history that a cluster or an embedded runtime has written. `folder` is its history folder, of which the newest history
    /// is read, or one `history-ID` in it. The states of nodes, jobs and actors are those of the last start or end of a job.
    ///
    /// # Errors
    /// [`StateError::History`].
    pub fn open(folder: impl AsRef<Path>) -> Result<Self> {
        let path = folder.as_ref().to_owned();
        let archive = Archive::open(&path).map_err(|source| StateError::History { path, source })?;
        Ok(Self(StateSource::Files(Arc::new(archive))))
    }

    /// One page of rows.
    ///
    /// # Errors
    /// If the query is invalid, or no node answers. A process or another node that does not answer is a warning in the page.
    pub fn list<R: Listed>(&self, query: &StateQuery) -> Result<RowPage<R>> {
        Selection::<R>::new(query)?;
        R::list(self, &query.pinned())
    }

    /// The lines of output that follow those in `known`: the last [`LogRow::line`] of each node.
    ///
    /// # Errors
    /// As [`State::list`].
    pub fn logs_after(&self, query: &StateQuery, known: &BTreeMap<NodeId, u64>) -> Result<RowPage<LogRow>> {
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

    /// Cancels a task and the tasks that it has submitted, as [`Runtime::cancel`] does. `id` is the beginning of its id.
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
        let task = self.only(id, "state=waiting|queued|running", "unfinished task", |task: &TaskRow| task.id)?;
        self.command(&want(task), || format!("task {task} has ended"))
    }

    /// Ends an actor, whatever its restart policy. `id` is its name, or the beginning of its id.
    ///
    /// # Errors
    /// If no living actor has such an id, or several have.
    pub fn kill_actor(&self, id: &str) -> Result<()> {
        let named = self.snapshot()?.actors;
        let mut named =
            named.iter().filter(|actor| actor.state != ActorState::Dead && actor.name.as_deref() == Some(id));
        let id = match (named.next(), named.next()) {
            (Some(_), Some(_)) => {
                return Err(StateError::Refused(format!("several jobs have an actor '{id}'; give its id")))
            }
            (one, _) => &one.map_or(id.to_owned(), |actor| actor.id.to_string()),
        };
        let actor = self.only(id, "state!=dead", "living actor", |actor: &ActorRow| actor.id)?;
        self.check_is_live()?;
        self.report(&Want::KillActor(actor)).map(drop)
    }

    /// Sends SIGTERM to the driver of a job, and SIGKILL five seconds later. Its workers and actors end with it.
    ///
    /// # Errors
    /// If the job does not run, or this is an embedded runtime.
    pub fn stop_job(&self, job: u32) -> Result<()> {
        self.check_is_cluster()?;
        if self.list::<JobRow>(&StateQuery::new().filter(format!("id={job}")).filter("state=running"))?.total > 0 {
            self.report(&Want::Flush(JobId(job)))?;
        }
        self.command(&Want::StopJob(JobId(job)), || {
            format!("job {job} does not run, or its node cannot signal its driver")
        })
    }

    /// Ends a node of any machine, without a drain. `id` is the beginning of its id.
    ///
    /// # Errors
    /// If no living node has such an id, several have, or this is an embedded runtime.
    pub fn stop_node(&self, id: &str) -> Result<()> {
        let node = self.living_node(id)?;
        self.command(&Want::StopNode(node), || format!("node {} does not answer", node.short()))
    }

    pub(crate) fn living_node(&self, id: &str) -> Result<NodeId> {
        self.check_is_cluster()?;
        self.only(id, "state!=dead", "living node", |node: &NodeRow| node.id)
    }

    /// Calls one of the four methods above, or [`State::stop_submission`]. `kind` is `task`, `actor`, `job`, `node` or
    /// `submission`, or its plural.
    ///
    /// # Errors
    /// Those of that method.
    #[deprecated(note = "use `cancel_task`, `kill_actor`, `stop_job`, `stop_node` or `stop_submission`")]
    pub fn kill(&self, kind: &str, id: &str) -> Result<()> {
        match (kind.trim_end_matches('s'), id.parse()) {
            ("task", _) => self.cancel_task(id),
            ("actor", _) => self.kill_actor(id),
            ("node", _) => self.stop_node(id),
            ("submission", _) => self.stop_submission(id),
            ("job", Ok(job)) => self.stop_job(job),
            ("job", Err(_)) => Err(StateError::Refused(format!("'{id}' is not the number of a job"))),
            _ => {
                Err(StateError::Refused("only a task, an actor, a job, a submission or a node can be ended".to_owned()))
            }
        }
    }

    /// Whether the runtime runs, or a node of the cluster runs on this machine. Always true for a history and a remote cluster.
    #[must_use]
    pub fn is_running(&self) -> bool {
        match &self.0 {
            StateSource::Embedded(engine) => engine.upgrade().is_some_and(|engine| !engine.is_down()),
            StateSource::Cluster(..) => !self.local_nodes().is_empty(),
            StateSource::Remote(_) | StateSource::Files(_) => true,
        }
    }

    /// `embedded`, `cluster` or `history`.
    #[must_use]
    pub fn mode(&self) -> &'static str {
        match self.0 {
            StateSource::Embedded(_) => "embedded",
            StateSource::Cluster(..) | StateSource::Remote(_) => "cluster",
            StateSource::Files(_) => "history",
        }
    }

    /// The nodes of the cluster on this machine, the preferred one first.
    pub(crate) fn local_nodes(&self) -> Vec<Found> {
        let StateSource::Cluster(cluster, last, _) = &self.0 else { return Vec::new() };
        let (mut nodes, last) = (find().unwrap_or_default(), last.lock().clone());
        nodes.retain(|node| node.card.cluster == *cluster);
        nodes.order_by_key(|node| node.card.node != last);
        nodes
    }

    fn report(&self, want: &Want) -> Result<Report> {
        let ask = || match &self.0 {
            StateSource::Embedded(engine) => match engine.upgrade().filter(|engine| !engine.is_down()) {
                Some(engine) => Ok(engine.report(want)),
                None => Err(StateError::Ended(self.to_string())),
            },
            StateSource::Cluster(_, last, _) => {
                let mut failure = StateError::Ended(self.to_string());
                for node in self.local_nodes() {
                    match ask_state(&node, want) {
                        Ok(report) => {
                            *last.lock() = node.card.node;
                            return Ok(report);
                        }
                        Err(error) => failure = error.into(),
                    }
                }
                Err(failure)
            }
            StateSource::Remote(_) => match self.request(&ToolRequest::State(want.encode()), None)? {
                ToolReply::State(report) => Ok(Report::decode(&report)),
                _ => Err(remote::unexpected()),
            },
            StateSource::Files(archive) => Ok(archive.report(want)),
        };
        blocking(ask)
    }

    fn snapshot_of(&self, want: &Want, at_us: u64) -> Result<StateSnapshot> {
        Ok(StateSnapshot::new(self.report(want)?, matches!(self.0, StateSource::Files(_)), at_us))
    }

    fn select<R: Row>(
        &self,
        query: &StateQuery,
        want: &Want,
        rows: fn(&StateSnapshot) -> &Vec<R>,
    ) -> Result<RowPage<R>> {
        let snapshot = self.snapshot_of(want, query.at_us())?;
        Ok(RowPage { warnings: snapshot.warnings.clone(), ..RowPage::select(query, rows(&snapshot))? })
    }

    fn page<R>(&self, want: &Want, page: fn(Report) -> RowPage<R>) -> Result<RowPage<R>> {
        let mut report = self.report(want)?;
        Ok(RowPage { warnings: std::mem::take(&mut report.warnings), ..page(report) })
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

    fn only<R: Listed, I: PartialEq>(&self, id: &str, filter: &str, what: &str, id_of: fn(&R) -> I) -> Result<I> {
        let RowPage { rows, warnings, .. } = self.with_id(id, StateQuery::new().filter(filter))?;
        match rows.first().map(id_of) {
            Some(first) if rows.iter().all(|row| id_of(row) == first) => Ok(first),
            Some(_) => Err(StateError::Refused(format!("several ids begin with '{id}'; give more digits"))),
            None => Err(not_found(what, id, &warnings)),
        }
    }

    fn command(&self, want: &Want, missing: impl FnOnce() -> String) -> Result<()> {
        self.check_is_live()?;
        match self.report(want)? {
            report if report.is_found => Ok(()),
            report if report.warnings.is_empty() => Err(StateError::NotFound(missing())),
            report => Err(StateError::Refused(format!("the outcome is unknown: {}", report.warnings.join("; ")))),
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
            StateSource::Cluster(id, ..) => write!(f, "cluster {id:.8}"),
            StateSource::Remote(nodes) => write!(f, "cluster {}", NodeId(nodes.cluster()).short()),
            StateSource::Files(archive) => write!(f, "{}", archive.folder.file_name().unwrap_or_default().display()),
        }
    }
}

impl std::fmt::Debug for State {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "State({self})")
    }
}
