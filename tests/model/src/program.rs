//! Random programs as data for the model, the runtime and the printer.
//!
//! A program is a list of steps. A step may contain other steps: the code of a task, of a method, or of any other place
//! where the runtime runs user code. Each variable is set by one step, and has the same number everywhere.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// A timer runs its steps in this number of ticks. Without a limit, it could submit tasks faster than a slow machine runs them.
pub(crate) const TICKS_MAX: u32 = 50;

/// The number of a variable.
pub(crate) type Var = u32;

/// Code in some place.
pub(crate) type Steps = Arc<Vec<Step>>;

/// The code of a task or a method, and its result: `gives` plus the numbers in `adds`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Body {
    pub(crate) steps: Steps,
    pub(crate) gives: u64,
    pub(crate) adds: Vec<Var>,
}

/// How a task gets its object argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum By {
    Value,
    Reference,
    /// The handle of an actor.
    Handle,
}

/// How to wait for a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum How {
    Get,
    GetTimeout,
    GetForever,
    Await,
    Wait,
    Poll,
}

/// The prediction of the model for a result.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Expect {
    /// Any answer.
    #[default]
    Any,
    Value(u64),
    /// Any value, but no error.
    Success,
    /// An error of this kind, or any error if this is empty.
    Fails(String),
    /// No answer within a short time.
    NotReady,
}

/// A quantity of a resource, which may be invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Amount {
    Zero,
    Quarter,
    Half,
    One,
    OneAndHalf,
    Two,
    Negative,
    NotANumber,
    Infinite,
}

/// The options of a task.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Options {
    pub(crate) cpus: Option<Amount>,
    pub(crate) gpus: Option<Amount>,
    pub(crate) licence: Option<Amount>,
    pub(crate) memory_mib: Option<u64>,
    /// The number of retries, and the code of the predicate that allows them.
    pub(crate) retries: Option<(u32, Steps)>,
}

/// What makes the first attempts of a task fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Trouble {
    pub(crate) attempts: u32,
    pub(crate) panics: bool,
}

/// The submission of a task.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Task {
    pub(crate) is_async: bool,
    pub(crate) body: Body,
    pub(crate) takes: Vec<(Var, By)>,
    pub(crate) options: Options,
    pub(crate) trouble: Option<Trouble>,
}

/// The kinds of methods.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Method {
    /// `fn(&mut self)`
    Change,
    /// `async fn(&mut self)`
    ChangeLater,
    /// `fn(&self)`
    Read,
    /// `async fn(&self)`
    ReadLater,
    /// `fn(&self)` in a concurrency group
    ReadInGroup,
}

/// The creation of an actor with a number as its state.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct New {
    pub(crate) state: u64,
    /// Objects that the constructor adds to the state.
    pub(crate) takes: Vec<Var>,
    /// Whether a task creates the actor and returns its handle.
    pub(crate) in_task: bool,
    /// The code of the constructor.
    pub(crate) constructor: Steps,
    /// The code of the state's `Drop`.
    pub(crate) drops: Steps,
    /// Unlimited, or none.
    pub(crate) restarts: bool,
    pub(crate) retries: u32,
    /// After each call.
    pub(crate) checkpoints: bool,
    /// One of a few names, which actors share.
    pub(crate) name: Option<u32>,
    pub(crate) cpus: Option<Amount>,
    /// The maximum number of concurrent calls.
    pub(crate) concurrency: Option<usize>,
    /// The same for the methods in the concurrency group.
    pub(crate) group: Option<usize>,
}

/// When the code of an odd value runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Moment {
    Clone,
    Drop,
    Encode,
    Decode,
}

/// A streaming task.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Stream {
    pub(crate) items: u64,
    pub(crate) is_async: bool,
    /// Code that runs before an item.
    pub(crate) at: Option<(u64, Steps)>,
    /// Panics before an item, but only in the first attempt.
    pub(crate) panics_at: Option<u64>,
    pub(crate) retries: u32,
    pub(crate) backpressure: Option<u64>,
    /// What the task does after these items. Its consumer must drop the stream before.
    pub(crate) rest: Option<Rest>,
}

/// What an endless stream does after its items.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Rest {
    /// Yields more items.
    Runs,
    /// Sleeps before each further item.
    Blocks,
    /// Awaits a future that is never ready.
    Awaits,
}

/// More work than the small bounds of the runtime hold. The fields are the arguments of a function in `library/bursts.rs`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Burst {
    PausedReader { items: u64, item_bytes: u64, read_first: u64, awaits_change: bool },
    LateWatch { others: u64, is_killed: bool },
    CountedCalls { calls: u64, answer_bytes: u64, crash_at: u64, pauses: bool },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Step {
    Burst(Burst),
    New {
        out: Var,
        new: New,
    },
    /// Adds to the state, except in a reader, and returns the state.
    Call {
        out: Var,
        of: Var,
        method: Method,
        takes: Vec<Var>,
        body: Body,
    },
    Timer {
        of: Var,
        ms: u64,
        repeats: bool,
        steps: Steps,
    },
    OnDeath {
        of: Var,
        steps: Steps,
    },
    Kill {
        of: Var,
    },
    Restart {
        of: Var,
    },
    /// Passes a value through tasks that runs code when it is cloned, dropped, encoded or decoded.
    Odd {
        out: Var,
        moment: Moment,
        is_large: bool,
        value: u64,
        steps: Steps,
    },
    /// Starts a stream, and reads this number of items or all.
    Stream {
        out: Var,
        stream: Stream,
        read: Option<u64>,
        expect: Expect,
    },
    /// Submits a task in another task, which returns the reference.
    Outer {
        out: Var,
        task: Task,
    },
    /// Several objects of one task, by a tuple or by `num_returns`.
    Split {
        outs: Vec<Var>,
        by_tuple: bool,
    },
    /// A large number of items: see `library.rs`.
    Bulk {
        make: Make,
        take: Take,
        count: u64,
    },
    /// Passes values of types that are hard to encode through a task.
    Echo {
        shape: u32,
        count: u64,
    },
    Queue {
        items: u64,
    },
    /// The sum of several results.
    GetAll {
        out: Var,
        of: Vec<Var>,
        how: Gather,
        expect: Expect,
    },
    /// Concurrent synchronous readers, half of them in the concurrency group. The actor counts them.
    Readers {
        of: Var,
        calls: u64,
    },
    /// Calls to an actor with a full mailbox.
    Flood {
        calls: u64,
        limit: u64,
        drops_oldest: bool,
    },
    /// Passes the handle of an actor that was not created, because its name is taken, to a task.
    TakenName,
    /// Code that ends its worker at the first attempts. Embedded, it never does.
    Ending {
        ending: Ending,
        expect: Expect,
    },
    /// A placement group with this number of bundles of one seat.
    Group {
        out: Var,
        bundles: u64,
    },
    RemoveGroup {
        of: Var,
    },
    /// Runs a task or a method of a new actor in the group.
    InGroup {
        of: Var,
        bundle: Option<u32>,
        takes_seat: bool,
        is_actor: bool,
        expect: Expect,
    },
    /// Waits for the group if it was placed or removed.
    GroupReady {
        of: Var,
        expect: Expect,
    },
    /// A message-style actor that panics in some place, and must answer afterwards.
    Message {
        place: Place,
        own_thread: bool,
        steps: Steps,
    },
    /// The end of the runtime, while other threads wait. Their waits and later steps fail.
    Shutdown {
        waits: Vec<Wait>,
    },
    Put {
        out: Var,
        value: u64,
    },
    Task {
        out: Var,
        task: Task,
    },
    Get {
        out: Var,
        of: Var,
        how: How,
        expect: Expect,
    },
    /// Waits for a result with a short timeout.
    Glance {
        of: Var,
    },
    Cancel {
        of: Var,
    },
    Drop {
        of: Var,
    },
    Sleep {
        ms: u64,
    },
    Panic,
    Fail,
    /// Runs steps on a separate thread that ends at once.
    Thread {
        steps: Steps,
    },
}

/// Whether the program ends its runtime.
pub(crate) fn ends_runtime(program: &[Step]) -> bool {
    program.iter().any(|step| matches!(step, Step::Shutdown { .. }))
}

impl Amount {
    pub(crate) fn units(self) -> f64 {
        match self {
            Self::Zero => 0.0,
            Self::Quarter => 0.25,
            Self::Half => 0.5,
            Self::One => 1.0,
            Self::OneAndHalf => 1.5,
            Self::Two => 2.0,
            Self::Negative => -1.0,
            Self::NotANumber => f64::NAN,
            Self::Infinite => f64::INFINITY,
        }
    }
}

/// How to create many objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Make {
    Tasks,
    AsyncTasks,
    MixedTasks,
    TasksWithOwnMemory,
    Puts,
    Chain,
    ChainBehindRunningTask,
    History,
    Calls,
    CallsThatWaitForArguments,
    CallsThatWait,
    Actors,
    ActorsWithTimers,
    Nested,
    NestedByWait,
    Tree,
    TasksWithThreads,
    AsyncTree,
    Hops,
    CallsToFullMailbox,
    CallsWithFeedback,
    TasksWithoutCpus,
    AsyncTimeouts,
    TasksWithOwnGroups,
    ReopenedNames,
    FlakyCalls,
    DroppedMaps,
    /// Actors that pass their own handles to each other.
    OwnHandles,
    /// Actors that kill themselves while calls wait.
    OwnKills,
    /// Tasks with a large demand, behind a flow of tasks with a small one.
    WideTasks,
    /// Calls before a crash, with a log and rare checkpoints.
    ReplayedCalls,
    /// Streams that run at workers of a cluster.
    StreamsWithDemands,
    /// Tasks that share a named actor, and drop their handles at once.
    SharedNames,
    /// Linked actors and supervised groups that crash, and supervisors that are stopped.
    SupervisedGroups,
    /// Actors without a handle that pass their own one on in their constructors.
    SelfRegistrations,
    /// Methods that drop the last handle of another actor, and await its end.
    AwaitedEnds,
    /// Pools in which one input crashes its actor.
    CrashesInPools,
    /// Actors that are stopped while a call crashes them or ends their worker.
    StopsWithCrashes,
    /// Tasks for a group that was just removed, with other options than its earlier tasks.
    LateTasksInGroups,
    /// Tasks with a demand that are retried until a later task with the same demand has run.
    RetriesThatWait,
    /// Tasks that fail in each attempt, until they are cancelled.
    CancelledRetries,
    /// Answers that wait for a timer, which ticks while the mailbox is full.
    TimersInFullMailboxes,
    /// Tasks that poll for a child with a timeout of zero.
    PollingParents,
    /// Tasks that have run, and lose their placement group before a retry.
    RetriesInRemovedGroups,
    /// Tasks that create a placement group in each attempt, and fail.
    RetriesWithGroups,
    CancelledWaitsForGroups,
    /// Tasks that poll for the result of a task behind them in the queue.
    PollersBeforeProducer,
    /// Tasks that make a pool of a living and a dead actor.
    PoolsWithDeadActors,
    /// An actor that waits for ordinary tasks, while its group has all CPUs.
    WaitsInFullGroups,
    /// Plain Actix actors with the name of one that was just dropped, stopped or killed.
    ReusedPlainNames,
    /// Actors with the name of one that has panicked with a text larger than a row of the control store.
    NamesAfterHugePanics,
    /// Actors that restart twice after a logged call has set a timer, and after a checkpoint has failed.
    RepeatedReplays,
    /// Actors that are killed while their constructor has a placement group and waits for a queue.
    KillsOfStartingActors,
    /// Actors that are killed while a method or the constructor waits for an object that never becomes ready.
    KillsOfBlockedActors,
    /// Tasks that are cancelled while they pass items from one queue to another.
    CancelsOfStages,
    /// Actors that need the resources of one that was just killed or stopped.
    SeatsOfEndedActors,
    /// Actors that are killed together, each within a batch of calls.
    KillsOfBusyActors,
    /// A pool with more actors than there are resources for.
    OversizedPools,
    /// Calls and puts from a thread of another runtime, which ends before their results are read.
    OtherRuntimes,
    /// Actors that are stopped before their start, with a full mailbox.
    StopsOfFullMailboxes,
    /// A plain Actix actor that panics after each answer, while further messages wait.
    CrashesBetweenMessages,
    /// Operations of one caller that wait in a queue together.
    PrefetchedQueues,
    TasksForHeldGpus,
    TasksForHeldCpus,
}

/// How to consume many objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Take {
    Get,
    AwaitEach,
    WaitOneByOne,
    CancelEach,
    GlanceAtLast,
    Drop,
}

/// How to wait for several results.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Gather {
    List,
    AsCompleted,
    Wait,
    Pool,
}

/// What a thread waits for while the runtime ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Wait {
    /// The death of an actor.
    Death,
    /// A placement group that cannot be placed.
    Group,
    /// A reference inside a result.
    Inner,
    /// Room in a mailbox.
    Mailbox,
}

/// Code that ends its worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ending {
    /// The number of attempts that end their worker.
    pub(crate) attempts: u64,
    /// By `exit`, not by `abort`.
    pub(crate) exits: bool,
    /// The maximum number of retries. `None` means the default.
    pub(crate) retries: Option<u32>,
    /// In a method, not in a task.
    pub(crate) is_method: bool,
}

/// Where the code of a message-style actor runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Place {
    Handler,
    Future,
    ActorFuture,
    Later,
    Started,
    Factory,
}
