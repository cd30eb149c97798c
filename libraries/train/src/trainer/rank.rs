//! The actor of one rank. A class cannot be generic across crates, so [`register!`](crate::register) defines a class for each loop.

use std::{
    collections::BTreeMap,
    error::Error,
    panic::{self, AssertUnwindSafe},
    sync::{
        atomic::{AtomicU64, Ordering},
        Arc,
    },
};

use actinic::{collective::CollectiveError, collective::Group, prelude::*, NodeId};
use serde::{Deserialize, Serialize};

use super::{core::is_loss, inbox::InboxHandle, restorer::Start, Failure, TrainError, TrainLoop, Worker};

/// The maximum number of errors that are inspected in a chain of sources.
const ERROR_CHAIN_MAX: usize = 32;

/// Makes a [`TrainLoop`] known to the workers of this program: `actinic_train::register!(MyLoop);`.
///
/// It takes the name of a type. For a generic type, register an alias.
#[macro_export]
macro_rules! register {
    ($name:ident $(, id = $id:tt)?) => {
        const _: () = {
            type RegisteredLoop = $name;
            type RegisteredOutput = <$name as $crate::TrainLoop>::Output;

            // The class has the name of the loop, which makes it unique and shows in errors.
            const _: () = {
                #[::actinic::remote(max_concurrency = 2)]
                struct $name($crate::__private::Activity);

                #[::actinic::remote($(id = $id)?)]
                impl $name {
                    fn new() -> Self {
                        Self(::std::default::Default::default())
                    }

                    fn pulse(&self) -> $crate::__private::Pulse {
                        self.0.pulse()
                    }

                    fn node(&self) -> ::std::result::Result<::actinic::NodeId, ::actinic::TaskError> {
                        ::actinic::Runtime::current().map(|runtime_| runtime_.node_id())
                    }

                    fn train(
                        &self,
                        program_: RegisteredLoop,
                        seat_: $crate::__private::Seat,
                    ) -> ::std::result::Result<$crate::__private::Ended<RegisteredOutput>, $crate::Failure>
                    {
                        seat_.run(&program_, &self.0)
                    }
                }

                impl $crate::Registered for RegisteredLoop {
                    fn start(
                        program_: &::actinic::ObjectRef<Self>,
                        place_: $crate::__private::Place,
                        seat_: $crate::__private::Seat,
                    ) -> $crate::__private::Rank<RegisteredOutput> {
                        let mut options_ = $name::options().scheduling_strategy(place_.strategy);
                        for (name_, quantity_) in place_.demand.iter() {
                            options_ = options_.resource(name_, quantity_.units());
                        }
                        let actor_ = options_.remote();
                        let node_ = actor_.node();
                        let ended_ = actor_.train(program_, seat_);
                        $crate::__private::Rank::new(node_, ended_, actor_, |actor_| actor_.pulse())
                    }
                }
            };
        };
    };
}

/// Where the actor of a rank runs.
pub struct Place {
    /// The rank's bundle, or another strategy if the group has no placement group.
    pub strategy: SchedulingStrategy,
    /// The resources that the actor reserves.
    pub demand: ResourceSet,
}

/// The membership of one rank in one group.
#[derive(Clone, Serialize, Deserialize)]
pub struct Seat {
    pub(super) group: Group,
    pub(super) rank: usize,
    pub(super) inbox: InboxHandle,
    pub(super) start: Option<Start>,
    pub(super) attempt: Attempt,
}

/// Which group of which run a rank belongs to.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Attempt {
    /// The random identifier of the run.
    pub(crate) run: u64,
    /// The number of earlier groups of the run.
    pub(crate) restarts: u32,
    pub(crate) failures_max: u32,
}

/// How a loop has ended. A fault of the loop itself is an error instead.
#[derive(Clone, Serialize, Deserialize)]
pub enum Ended<O> {
    /// Only rank 0 has the output.
    Returned(Option<O>),
    /// A collective operation has failed.
    Interrupted(CollectiveError),
    /// Something that the loop needs was lost.
    Lost(String),
}

/// Counts the beginnings and the ends of a rank's operations.
#[derive(Clone, Debug, Default)]
pub struct Activity(Arc<AtomicU64>);

/// The measurements that show whether a rank is at work.
#[derive(Clone, Serialize, Deserialize)]
pub struct Pulse {
    pub(super) events: u64,
    pub(super) cpu_time: Option<Duration>,
    pub(super) threads: BTreeMap<u32, actinic::library::ThreadTimes>,
}

impl Activity {
    /// The rank's pulse at this moment.
    #[must_use]
    pub fn pulse(&self) -> Pulse {
        Pulse {
            events: self.0.load(Ordering::Relaxed),
            cpu_time: actinic::library::cpu_time(),
            threads: actinic::library::thread_times().into_iter().collect(),
        }
    }

    pub(crate) fn operation<R>(&self, operation: impl FnOnce() -> R) -> R {
        self.0.fetch_add(1, Ordering::Relaxed);
        let result = operation();
        self.0.fetch_add(1, Ordering::Relaxed);
        result
    }
}

impl Pulse {
    /// Whether the rank is inside an operation of its `Worker`. That is not a stall: the operation has a timeout of its own, or waits for
    /// the caller of the trainer.
    pub(super) fn is_in_operation(&self) -> bool {
        self.events % 2 == 1
    }
}

impl Seat {
    /// Runs the loop.
    ///
    /// # Errors
    /// The error of the loop, unless it follows from a failure elsewhere.
    pub fn run<L: TrainLoop>(self, program: &L, activity: &Activity) -> Result<Ended<L::Output>, Failure> {
        let rank = self.rank;
        let mut worker = Worker::new(self, activity.clone());
        let result = panic::catch_unwind(AssertUnwindSafe(|| program.run(&mut worker)));
        if let Some(failure) = worker.leave() {
            return Ok(Ended::Interrupted(failure));
        }
        // The end of the group interrupts the loop. Return no error then, since it would be logged as unread.
        if actinic::is_cancelled() {
            return Ok(Ended::Lost("its actor was killed".to_owned()));
        }
        match result.unwrap_or_else(|payload| panic::resume_unwind(payload)) {
            Ok(output) if rank == 0 => Ok(Ended::Returned(Some(output))),
            Ok(_) => Ok(Ended::Returned(None)),
            Err(error) if comes_from_a_loss(error.as_ref()) => Ok(Ended::Lost(error.to_string())),
            Err(error) => Err(error),
        }
    }
}

fn comes_from_a_loss(error: &(dyn Error + 'static)) -> bool {
    let chain = std::iter::successors(Some(error), |error| (*error).source());
    chain.take(ERROR_CHAIN_MAX).filter_map(as_task_error).any(|task| is_loss(task.origin()))
}

/// The `TaskError` that `error` is, or that `error` wraps in a transparent variant. `source` skips the content of such a variant.
fn as_task_error<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a TaskError> {
    if let Some(actinic::Error::Task(task)) = error.downcast_ref() {
        return Some(task);
    }
    if let Some(TrainError::Task(task)) = error.downcast_ref() {
        return Some(task);
    }
    error.downcast_ref()
}

/// A started rank. Dropping it ends the actor.
pub struct Rank<O: Data> {
    pub(super) node: ObjectRef<NodeId>,
    pub(super) ended: ObjectRef<Ended<O>>,
    /// Requests a pulse. The call fails if the actor is lost.
    pub(super) pulse: Box<dyn Fn() -> ObjectRef<Pulse>>,
    _actor: KillOnDrop,
}

impl<O: Data> Rank<O> {
    /// Creates a rank from its actor, from the results of the calls `node` and `train`, and from a function that requests a pulse.
    pub fn new<H: Handle>(
        node: ObjectRef<NodeId>,
        ended: ObjectRef<Ended<O>>,
        actor: H,
        pulse: fn(&H) -> ObjectRef<Pulse>,
    ) -> Self {
        Self { node, ended, _actor: KillOnDrop::new(actor.clone()), pulse: Box::new(move || pulse(&actor)) }
    }
}

/// Kills an actor when dropped, even if that actor waits for a lost actor.
pub(crate) struct KillOnDrop(Box<dyn Fn()>);

impl KillOnDrop {
    pub(crate) fn new(actor: impl Handle) -> Self {
        Self(Box::new(move || actor.raw().kill()))
    }
}

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        let Self(kill) = self;
        kill();
    }
}
