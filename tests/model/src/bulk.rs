//! Steps with large numbers of tasks, actors or objects. They must give the right sum, and their time must be at most
//! linear in the number.

use std::{
    thread::JoinHandle,
    time::{Duration, Instant},
};

use actinic::prelude::*;

use crate::{
    leaks,
    library::{self as lib, situations},
    program::{Gather, Make, Take, Wait},
};

/// A function of the library with the other items that it needs, by name.
pub(crate) struct Item<F> {
    pub(crate) name: &'static str,
    pub(crate) needs: &'static [&'static str],
    pub(crate) run: F,
}

type MakeFn = fn(u64) -> Vec<ObjectRef<u64>>;
type HoldFn = fn() -> Vec<ObjectRef<u64>>;
type WaitFn = fn() -> JoinHandle<Result<(), TaskError>>;
type TakeFn = fn(&[ObjectRef<u64>]) -> u64;

impl Make {
    /// These have few items, and run only in the main program.
    pub(crate) const SITUATIONS: [Self; 40] = [
        Self::WideTasks,
        Self::ReplayedCalls,
        Self::StreamsWithDemands,
        Self::SharedNames,
        Self::SupervisedGroups,
        Self::AsyncTimeouts,
        Self::TasksWithOwnGroups,
        Self::ReopenedNames,
        Self::FlakyCalls,
        Self::DroppedMaps,
        Self::OwnHandles,
        Self::SelfRegistrations,
        Self::OwnKills,
        Self::AwaitedEnds,
        Self::CrashesInPools,
        Self::RetriesThatWait,
        Self::CancelledRetries,
        Self::TimersInFullMailboxes,
        Self::PollingParents,
        Self::RetriesInRemovedGroups,
        Self::RetriesWithGroups,
        Self::StopsOfFullMailboxes,
        Self::CrashesBetweenMessages,
        Self::PrefetchedQueues,
        Self::StopsWithCrashes,
        Self::LateTasksInGroups,
        Self::CancelledWaitsForGroups,
        Self::PollersBeforeProducer,
        Self::PoolsWithDeadActors,
        Self::WaitsInFullGroups,
        Self::ReusedPlainNames,
        Self::NamesAfterHugePanics,
        Self::RepeatedReplays,
        Self::KillsOfStartingActors,
        Self::KillsOfBlockedActors,
        Self::CancelsOfStages,
        Self::SeatsOfEndedActors,
        Self::KillsOfBusyActors,
        Self::OversizedPools,
        Self::OtherRuntimes,
    ];

    pub(crate) fn item(self) -> Item<MakeFn> {
        let (name, needs, run): (_, &[_], MakeFn) = match self {
            Self::Tasks => ("tasks", &["one"], lib::tasks),
            Self::AsyncTasks => ("async_tasks", &["one_later"], lib::async_tasks),
            Self::MixedTasks => ("mixed_tasks", &["one"], lib::mixed_tasks),
            Self::TasksWithOwnMemory => ("tasks_with_own_memory", &["one"], lib::tasks_with_own_memory),
            Self::Puts => ("puts", &[], lib::puts),
            Self::Chain => ("chain", &["one", "plus"], lib::chain),
            Self::ChainBehindRunningTask => {
                ("chain_behind_running_task", &["slow", "plus"], lib::chain_behind_running_task)
            }
            Self::History => ("history", &["Link"], lib::history),
            Self::Calls => ("calls", &["Counter"], lib::calls),
            Self::CallsThatWaitForArguments => {
                ("calls_that_wait_for_arguments", &["Counter", "one_later"], lib::calls_that_wait_for_arguments)
            }
            Self::CallsThatWait => ("calls_that_wait", &["Meeting"], lib::calls_that_wait),
            Self::Actors => ("actors", &["Counter"], lib::actors),
            Self::ActorsWithTimers => ("actors_with_timers", &["Counter"], lib::actors_with_timers),
            Self::Nested => ("nested_tasks", &["nested"], lib::nested_tasks),
            Self::NestedByWait => ("nested_tasks_by_wait", &["nested_by_wait"], lib::nested_tasks_by_wait),
            Self::Tree => ("tree_of_tasks", &["tree"], lib::tree_of_tasks),
            Self::TasksWithThreads => {
                ("tasks_with_threads", &["one", "one_in_a_thread", "sum_of_threads"], lib::tasks_with_threads)
            }
            Self::AsyncTree => ("async_tree_of_tasks", &["async_tree"], lib::async_tree_of_tasks),
            Self::Hops => ("hops", &["Hopper"], lib::hops),
            Self::CallsToFullMailbox => ("calls_to_full_mailbox", &["Counter"], lib::calls_to_full_mailbox),
            Self::CallsWithFeedback => ("calls_with_feedback", &["Counter", "ask"], situations::calls_with_feedback),
            Self::TasksWithoutCpus => ("tasks_without_cpus", &["one"], situations::tasks_without_cpus),
            Self::AsyncTimeouts => {
                ("async_timeouts", &["cancel_after_timeout", "until_cancelled"], situations::async_timeouts)
            }
            Self::TasksWithOwnGroups => {
                ("tasks_with_own_groups", &["in_own_group", "one"], situations::tasks_with_own_groups)
            }
            Self::ReopenedNames => ("reopened_names", &["Fragile"], situations::reopened_names),
            Self::FlakyCalls => ("flaky_calls", &["Fragile"], situations::flaky_calls),
            Self::DroppedMaps => ("dropped_maps", &["one", "endless"], situations::dropped_maps),
            Self::OwnHandles => ("own_handles", &["Peer"], situations::own_handles),
            Self::SelfRegistrations => ("self_registrations", &["Registrant"], situations::self_registrations),
            Self::WideTasks => ("wide_tasks", &["one", "one_after"], situations::wide_tasks),
            Self::ReplayedCalls => ("replayed_calls", &["Replayed"], situations::replayed_calls),
            Self::StreamsWithDemands => ("streams_with_demands", &["numbers_below"], situations::streams_with_demands),
            Self::SharedNames => ("shared_names", &["Fragile", "share_name"], situations::shared_names),
            Self::SupervisedGroups => ("supervised_groups", &["Fragile", "supervise"], situations::supervised_groups),
            Self::OwnKills => ("own_kills", &["Fragile"], situations::own_kills),
            Self::AwaitedEnds => ("awaited_ends", &["Peer"], situations::awaited_ends),
            Self::CrashesInPools => ("crashes_in_pools", &["Fragile"], situations::crashes_in_pools),
            Self::StopsWithCrashes => ("stops_with_crashes", &["Fragile"], situations::stops_with_crashes),
            Self::LateTasksInGroups => ("late_tasks_in_groups", &["one"], situations::late_tasks_in_groups),
            Self::RetriesThatWait => ("retries_that_wait", &["removes", "creates"], situations::retries_that_wait),
            Self::CancelledRetries => ("cancelled_retries", &["removes"], situations::cancelled_retries),
            Self::TimersInFullMailboxes => {
                ("timers_in_full_mailboxes", &["Batcher"], situations::timers_in_full_mailboxes)
            }
            Self::PollingParents => ("polling_parents", &["one", "polls_child"], situations::polling_parents),
            Self::CrashesBetweenMessages => {
                ("crashes_between_messages", &["block_on"], situations::crashes_between_messages)
            }
            Self::CancelledWaitsForGroups => {
                ("cancelled_waits_for_groups", &[], situations::cancelled_waits_for_groups)
            }
            Self::PollersBeforeProducer => ("pollers_before_producer", &[], situations::pollers_before_producer),
            Self::PoolsWithDeadActors => ("pools_with_dead_actors", &["Fragile"], situations::pools_with_dead_actors),
            Self::WaitsInFullGroups => ("waits_in_full_groups", &["one"], lib::handovers::waits_in_full_groups),
            Self::KillsOfBlockedActors => ("kills_of_blocked_actors", &[], lib::handovers::kills_of_blocked_actors),
            Self::CancelsOfStages => ("cancels_of_stages", &[], lib::handovers::cancels_of_stages),
            Self::KillsOfStartingActors => ("kills_of_starting_actors", &[], lib::handovers::kills_of_starting_actors),
            Self::RepeatedReplays => ("repeated_replays", &[], lib::handovers::repeated_replays),
            Self::NamesAfterHugePanics => ("names_after_huge_panics", &[], lib::handovers::names_after_huge_panics),
            Self::ReusedPlainNames => ("reused_plain_names", &["block_on"], lib::handovers::reused_plain_names),
            Self::SeatsOfEndedActors => ("seats_of_ended_actors", &[], lib::handovers::seats_of_ended_actors),
            Self::KillsOfBusyActors => ("kills_of_busy_actors", &[], lib::handovers::kills_of_busy_actors),
            Self::OversizedPools => ("oversized_pools", &[], lib::handovers::oversized_pools),
            Self::OtherRuntimes => ("other_runtimes", &["Counter"], lib::handovers::other_runtimes),
            Self::RetriesWithGroups => ("retries_with_groups", &[], situations::retries_with_groups),
            Self::StopsOfFullMailboxes => {
                ("stops_of_full_mailboxes", &["Counter"], situations::stops_of_full_mailboxes)
            }
            Self::RetriesInRemovedGroups => ("retries_in_removed_groups", &[], situations::retries_in_removed_groups),
            Self::PrefetchedQueues => ("prefetched_queues", &["block_on"], situations::prefetched_queues),
            Self::TasksForHeldGpus => ("gpu_tasks", &["one"], situations::gpu_tasks),
            Self::TasksForHeldCpus => ("tasks", &["one"], lib::tasks),
        };
        Item { name, needs, run }
    }

    /// Tasks that hold the resources for which the others wait.
    pub(crate) fn holder(self) -> Option<Item<HoldFn>> {
        match self {
            Self::TasksForHeldGpus => {
                Some(Item { name: "hold_gpus", needs: &["until_cancelled"], run: situations::hold_gpus })
            }
            Self::TasksForHeldCpus => {
                Some(Item { name: "hold_cpus", needs: &["until_cancelled"], run: situations::hold_cpus })
            }
            _ => None,
        }
    }

    /// The maximum supported number, or one that takes less than a second.
    pub(crate) fn count_max(self, take: Take) -> u64 {
        match self {
            // Each `wait` looks at all references that are left.
            _ if take == Take::WaitOneByOne => self.count_max(Take::Get).min(3_000),
            Self::History => 30_000,
            _ if Self::SITUATIONS.contains(&self) => 8,
            Self::CallsWithFeedback => 30,
            Self::NestedByWait => 200,
            Self::Hops => 300,
            Self::CallsToFullMailbox => 500,
            Self::Nested | Self::TasksWithOwnMemory | Self::Tree | Self::TasksWithThreads | Self::AsyncTree => 1_000,
            Self::Actors | Self::ActorsWithTimers => 2_000,
            Self::Tasks | Self::Puts | Self::Calls | Self::CallsThatWaitForArguments | Self::CallsThatWait => 50_000,
            _ => 10_000,
        }
    }

    fn sum(self, count: u64) -> u64 {
        match self {
            Self::Chain => count + 1,
            Self::History => 0,
            _ => count,
        }
    }
}

impl Take {
    pub(crate) fn item(self) -> Item<TakeFn> {
        let (name, needs, run): (_, &[_], TakeFn) = match self {
            Self::Get => ("get", &[], lib::get),
            Self::AwaitEach => ("await_each", &["block_on"], lib::await_each),
            Self::WaitOneByOne => ("wait_one_by_one", &[], lib::wait_one_by_one),
            Self::CancelEach => ("cancel_each", &[], lib::cancel_each),
            Self::GlanceAtLast => ("glance_at_last", &[], lib::glance_at_last),
            Self::Drop => ("drop", &[], |_| 0),
        };
        Item { name, needs, run }
    }

    pub(crate) fn gives_sum(self) -> bool {
        matches!(self, Self::Get | Self::AwaitEach | Self::WaitOneByOne)
    }
}

type GatherFn = fn(&[ObjectRef<u64>]) -> Result<u64, TaskError>;

impl Gather {
    pub(crate) fn item(self) -> Item<GatherFn> {
        let (name, needs, run): (_, &[_], GatherFn) = match self {
            Self::List => ("sum_of_list", &[], situations::sum_of_list),
            Self::AsCompleted => ("sum_as_completed", &[], situations::sum_as_completed),
            Self::Wait => ("sum_by_wait", &["sum_of_list"], situations::sum_by_wait),
            Self::Pool => ("sum_by_pool", &["Counter"], situations::sum_by_pool),
        };
        Item { name, needs, run }
    }
}

impl Wait {
    pub(crate) fn item(self) -> Item<WaitFn> {
        let (name, needs, run): (_, &[_], WaitFn) = match self {
            Self::Death => ("wait_for_death", &["Counter"], situations::wait_for_death),
            Self::Group => ("wait_for_group", &[], situations::wait_for_group),
            Self::Inner => ("wait_for_inner", &["endless", "reference_to_endless"], situations::wait_for_inner),
            Self::Mailbox => ("wait_for_mailbox", &["Meeting"], situations::wait_for_mailbox),
        };
        Item { name, needs, run }
    }
}

/// The prefix of the message for a step that takes too long.
pub(crate) const SLOW: &str = "slow: ";

/// The prefix of the message for a step that leaks memory.
pub(crate) const LEFT: &str = "memory: ";

/// Only steps longer than this are compared.
const NOTABLE: Duration = Duration::from_millis(400);

/// The maximum ratio between the times for a number and for a tenth of it.
const GROWTH_MAX: u32 = 40;

/// The expected sum of `make` and `take`.
pub(crate) fn expected(make: Make, take: Take, count: u64) -> u64 {
    if take.gives_sum() {
        make.sum(count)
    } else {
        0
    }
}

fn timed(make: Make, take: Take, count: u64) -> Result<Duration, String> {
    let begin = Instant::now();
    let all = (make.item().run)(count);
    let sum = (take.item().run)(&all);
    drop(all);
    let taken = begin.elapsed();
    let expected = expected(make, take, count);
    if sum == expected {
        Ok(taken)
    } else {
        Err(format!("the sum of {count} is {sum}, not {expected}"))
    }
}

/// The bytes that each item may leave, such as its record in the control store.
const LEFT_MAX: usize = 1_000;

/// The same for an actor. It leaves three records in bounded histories: its own, its constructor's, and its call's.
const ACTOR_LEFT_MAX: usize = 2_000;

/// The same for a task that is retried for some milliseconds. Each attempt leaves a record.
const RETRIES_LEFT_MAX: usize = 1 << 20;

/// The same for an actor with a huge panic. The bounded histories keep about five copies of its first KiB.
const HUGE_PANIC_LEFT_MAX: usize = ACTOR_LEFT_MAX + (6 << 10);

/// The bytes that caches may use.
const NOISE: usize = 1 << 20;

/// Runs the step while its resources are held, if it needs that.
pub(crate) fn bulk(make: Make, take: Take, count: u64) -> Result<(), String> {
    let held = make.holder().map(|holder| (holder.run)());
    let result = compare(make, take, count);
    if let Some(held) = held {
        lib::cancel_each(&held);
    }
    result
}

/// Runs a tenth first, and compares the times.
fn compare(make: Make, take: Take, count: u64) -> Result<(), String> {
    let tenth = timed(make, take, count / 10)?;
    let before = leaks::bytes();
    let all = timed(make, take, count)?;
    let left_max = match make {
        Make::Actors | Make::ActorsWithTimers => ACTOR_LEFT_MAX,
        Make::NamesAfterHugePanics => HUGE_PANIC_LEFT_MAX,
        Make::CancelledRetries | Make::RetriesInRemovedGroups => RETRIES_LEFT_MAX,
        _ => LEFT_MAX,
    };
    let leak = |before| {
        let more = leaks::bytes().saturating_sub(before);
        (more > NOISE + left_max * count as usize).then(|| format!("{LEFT}{count} leave {more} bytes"))
    };
    // Tasks without references may still need the CPU of the task that runs this step.
    if actinic::block_in_place(|| leaks::nothing_soon(|| leak(before))).is_err() {
        // A leak grows with each run. The memory of idle threads, or of a concurrent step, does not.
        let before = leaks::bytes();
        timed(make, take, count)?;
        actinic::block_in_place(|| leaks::nothing(|| leak(before)))?;
    }
    // These have few items, and their time is that of timeouts and recalls.
    let is_small = Make::SITUATIONS.contains(&make) || make == Make::CallsWithFeedback;
    // Each `wait` receives and returns all references that are left: ten times the items are a hundred times the references.
    let growth_max = if take == Take::WaitOneByOne { 10 * GROWTH_MAX } else { GROWTH_MAX };
    if is_small || all < NOTABLE || all < tenth * growth_max {
        return Ok(());
    }
    // Another program may have used the processor.
    let tenth = timed(make, take, count / 10)?.max(tenth);
    let all = timed(make, take, count)?.min(all);
    if all < NOTABLE || all < tenth * growth_max {
        return Ok(());
    }
    Err(format!("{SLOW}{count} take {all:?}, a tenth of them {tenth:?}"))
}
