//! Tests of the mailbox core.

use actinic_gcs::{JobId, TaskId};

use super::*;

fn id(n: u64) -> TaskId {
    TaskId::driver(JobId(1)).child(n)
}

fn exclusive(sequence: u64) -> Place {
    Place { access: Access::Exclusive, sequence, is_essential: false }
}

fn alive(limits: &[usize]) -> MailboxCore<u64> {
    let mut core = MailboxCore::new(limits, 4, OverflowPolicy::Fail);
    assert!(core.allow_creation() && core.begin_turn());
    assert_eq!(core.start_next(), Some(Start::Create));
    assert!(core.created(true));
    assert!(!core.end_turn());
    core
}

/// Starts the next call and ends it.
fn run_next(core: &mut MailboxCore<u64>) -> Option<u64> {
    match core.start_next()? {
        Start::Call(call, access, group) => {
            core.done(access, group);
            Some(call)
        }
        other => panic!("{other:?} is no call"),
    }
}

fn offer(core: &mut MailboxCore<u64>, n: u64, access: Access) -> Offer<u64> {
    core.offer(n, id(1_000), 0, access, true)
}

#[test]
fn a_restart_builds_no_state_once_the_end_is_decided() {
    let mut core = alive(&[1]);
    assert!(core.crashed() && core.close_if_idle() && core.end_if_drained());
    assert!(!core.restart() && core.start_next().is_none());
    assert!(core.stop(), "the supervisor waits for the end of the life that it has started");
    assert!(matches!(core.start_next(), Some(Start::Discard)));
}

#[test]
fn calls_run_one_at_a_time_in_their_order() {
    let mut core = alive(&[1]);
    for n in 1..=3 {
        offer(&mut core, n, Access::Exclusive);
    }
    for n in 1..=3 {
        assert_eq!(core.start_next(), Some(Start::Call(n, Access::Exclusive, 0)));
        assert_eq!(core.start_next(), None);
        core.done(Access::Exclusive, 0);
    }
}

#[test]
fn a_call_that_waits_for_its_arguments_delays_its_caller_only() {
    let mut core = alive(&[1]);
    core.offer(1, id(7), 0, Access::Exclusive, false);
    core.offer(2, id(7), 0, Access::Exclusive, true);
    core.offer(3, id(8), 0, Access::Exclusive, true);
    assert_eq!(core.start_next(), Some(Start::Call(3, Access::Exclusive, 0)));
    core.done(Access::Exclusive, 0);
    assert_eq!(core.start_next(), None);
    core.on_ready(1, id(7));
    assert_eq!(core.start_next(), Some(Start::Call(1, Access::Exclusive, 0)));
    core.done(Access::Exclusive, 0);
    assert_eq!(core.start_next(), Some(Start::Call(2, Access::Exclusive, 0)));
}

#[test]
fn shared_calls_run_together_up_to_the_limit_and_an_exclusive_one_alone() {
    let mut core = alive(&[2]);
    offer(&mut core, 1, Access::Shared);
    offer(&mut core, 2, Access::Shared);
    offer(&mut core, 3, Access::Shared);
    assert!(core.start_next().is_some() && core.start_next().is_some());
    assert_eq!(core.start_next(), None);
    core.done(Access::Shared, 0);
    assert_eq!(core.start_next(), Some(Start::Call(3, Access::Shared, 0)));
    offer(&mut core, 4, Access::Exclusive);
    core.done(Access::Shared, 0);
    assert_eq!(core.start_next(), None);
    core.done(Access::Shared, 0);
    assert_eq!(core.start_next(), Some(Start::Call(4, Access::Exclusive, 0)));
}

#[test]
fn a_named_group_goes_on_while_the_default_one_is_full() {
    let mut core = alive(&[1, 1]);
    offer(&mut core, 1, Access::Shared);
    assert!(core.start_next().is_some());
    core.offer(2, id(1_000), 1, Access::Shared, true);
    offer(&mut core, 3, Access::Shared);
    assert_eq!(core.start_next(), Some(Start::Call(2, Access::Shared, 1)));
    assert_eq!(core.start_next(), None);
}

#[test]
fn no_call_outside_of_groups_overtakes_a_synchronous_one() {
    let mut core = alive(&[1_000, 2]);
    for (n, access) in [(1, Access::Serial), (2, Access::Serial), (3, Access::Shared)] {
        offer(&mut core, n, access);
    }
    core.offer(4, id(1_000), 1, Access::Shared, true);
    assert_eq!(core.start_next(), Some(Start::Call(1, Access::Serial, 0)));
    assert_eq!(core.start_next(), Some(Start::Call(4, Access::Shared, 1)), "a group has an order of its own");
    assert_eq!(core.start_next(), None);
    offer(&mut core, 5, Access::Exclusive);
    offer(&mut core, 6, Access::Shared);
    assert_eq!([3, 6].map(|n| core.blocked_by(0, Access::Shared, n)), [BlockedBy::Serial, BlockedBy::EachCall]);
    core.done(Access::Serial, 0);
    assert_eq!(core.start_next(), Some(Start::Call(2, Access::Serial, 0)));
    assert_eq!(core.start_next(), Some(Start::Call(3, Access::Shared, 0)), "it runs beside the synchronous one");
}

#[test]
fn a_full_mailbox_returns_the_call() {
    let mut core = alive(&[1]);
    for n in 1..=4 {
        assert!(matches!(offer(&mut core, n, Access::Exclusive), Offer::Accepted { .. }));
    }
    assert_eq!(offer(&mut core, 5, Access::Exclusive), Offer::Full(5));
}

#[test]
fn drop_oldest_returns_the_oldest_call() {
    let mut core = MailboxCore::new(&[1], 2, OverflowPolicy::DropOldest);
    for n in 1..=2 {
        offer(&mut core, n, Access::Exclusive);
    }
    assert_eq!(offer(&mut core, 3, Access::Exclusive), Offer::Displaced { wake: false, oldest: 1 });
}

#[test]
fn drop_oldest_drops_by_age_across_groups_and_unready_calls() {
    let mut core = MailboxCore::new(&[1, 1], 2, OverflowPolicy::DropOldest);
    core.offer(1, id(7), 1, Access::Shared, true);
    core.offer(2, id(7), 0, Access::Shared, true);
    let mut displaced = |n, caller, ready| match core.offer(n, id(caller), 0, Access::Shared, ready) {
        Offer::Displaced { oldest, .. } => oldest,
        other => panic!("{other:?}"),
    };
    assert_eq!([displaced(3, 8, false), displaced(4, 8, true)], [1, 2]);
    assert_eq!([displaced(5, 9, true), displaced(6, 9, true)], [3, 4]);
    assert_eq!(core.pending(), 2);
}

#[test]
fn drop_oldest_spares_an_essential_call_that_lacks_arguments() {
    let mut core = MailboxCore::new(&[1], 2, OverflowPolicy::DropOldest);
    core.offer_essential(1, id(7), 0, Access::Exclusive, false);
    core.offer(2, id(7), 0, Access::Exclusive, true);
    assert_eq!(core.offer(3, id(7), 0, Access::Exclusive, true), Offer::Displaced { wake: false, oldest: 2 });
    assert_eq!(core.die(), [1, 3]);
}

#[test]
fn a_crash_keeps_queued_calls_and_death_returns_them_in_order() {
    let mut core = alive(&[1]);
    offer(&mut core, 1, Access::Exclusive);
    offer(&mut core, 2, Access::Exclusive);
    core.start_next();
    assert!(core.crashed());
    core.done(Access::Exclusive, 0);
    assert_eq!(core.put_back(1, 0, exclusive(1)), Ok(()));
    assert_eq!(core.start_next(), Some(Start::Discard), "the broken state does not outlive its life");
    core.discarded();
    assert_eq!(core.start_next(), None);
    core.restart();
    assert_eq!(core.start_next(), Some(Start::Create));
    core.created(false);
    assert_eq!(core.phase(), ActorPhase::Crashed);
    assert_eq!(core.die(), vec![1, 2]);
    assert_eq!(offer(&mut core, 3, Access::Exclusive), Offer::Dead(3));
}

#[test]
fn one_turn_at_a_time_and_none_is_lost() {
    let mut core = alive(&[1]);
    assert!(matches!(offer(&mut core, 1, Access::Exclusive), Offer::Accepted { wake: true, .. }));
    assert!(matches!(offer(&mut core, 2, Access::Exclusive), Offer::Accepted { wake: false, .. }));
    assert!(core.begin_help());
    assert!(!core.begin_turn());
    core.start_next();
    core.done(Access::Exclusive, 0);
    assert!(core.end_turn());
    assert!(core.begin_turn());
}

#[test]
fn a_turn_takes_several_calls_and_returns_the_rest_in_order() {
    let mut core = alive(&[1]);
    for n in 1..=4 {
        offer(&mut core, n, Access::Exclusive);
    }
    assert_eq!(core.start_next(), Some(Start::Call(1, Access::Exclusive, 0)));
    let mut more = VecDeque::new();
    core.start_more(0, 2, &mut more);
    assert_eq!((more.clone(), core.pending()), (VecDeque::from([2, 3]), 3));
    core.give_back(0, &mut more, |call| exclusive(*call));
    core.done(Access::Exclusive, 0);
    assert_eq!(core.pending(), 3);
    for n in 2..=4 {
        assert_eq!(run_next(&mut core), Some(n));
    }
    assert_eq!(core.pending(), 0);
}

#[test]
fn calls_taken_out_for_a_turn_count_as_waiting_until_they_begin() {
    let mut core = alive(&[1]);
    for n in 1..=5 {
        offer(&mut core, n, Access::Exclusive);
        if n == 1 {
            assert!(core.start_next().is_some());
        }
    }
    let mut more = VecDeque::new();
    core.start_more(0, 64, &mut more);
    assert_eq!(offer(&mut core, 6, Access::Exclusive), Offer::Full(6));
    core.on_begun(1);
    core.on_begun(1);
    assert!(matches!(offer(&mut core, 6, Access::Exclusive), Offer::Accepted { .. }));
    assert_eq!(offer(&mut core, 7, Access::Exclusive), Offer::Full(7));
    core.on_begun(4);
    core.done(Access::Exclusive, 0);
    assert_eq!((core.pending(), run_next(&mut core), core.pending()), (1, Some(6), 0));
}

#[test]
fn a_reader_runs_beside_waiting_async_calls_and_otherwise_alone() {
    let mut core = alive(&[8]);
    offer(&mut core, 1, Access::Reader);
    assert_eq!(core.start_next(), Some(Start::Call(1, Access::Exclusive, 0)));
    core.done(Access::Exclusive, 0);
    offer(&mut core, 2, Access::Shared);
    offer(&mut core, 3, Access::Reader);
    offer(&mut core, 4, Access::Exclusive);
    offer(&mut core, 5, Access::Reader);
    assert_eq!(core.start_next(), Some(Start::Call(2, Access::Shared, 0)));
    assert_eq!(core.start_next(), Some(Start::Call(3, Access::Reader, 0)));
    core.done(Access::Reader, 0);
    assert_eq!(core.start_next(), None, "a call that changes the state waits, and those behind it");
    core.done(Access::Shared, 0);
    assert_eq!((run_next(&mut core), run_next(&mut core)), (Some(4), Some(5)));
}

#[test]
fn crashes_of_a_life_are_reported_once_and_never_hit_the_next() {
    let mut core = alive(&[8]);
    for n in 1..=3 {
        offer(&mut core, n, Access::Shared);
        core.start_next();
    }
    assert!(core.crashed());
    core.done(Access::Shared, 0);
    assert!(!core.crashed());
    core.done(Access::Shared, 0);
    core.restart();
    assert_eq!(core.start_next(), None, "the next life waits for the last call of this one");
    assert!(!core.crashed());
    core.done(Access::Shared, 0);
    assert_eq!(core.start_next(), Some(Start::Create));
    assert!(core.created(true));
    assert_eq!(core.phase(), ActorPhase::Alive);
}

#[test]
fn a_restart_builds_a_new_state_in_any_phase() {
    let mut core = alive(&[1]);
    core.restart();
    assert_eq!(core.start_next(), Some(Start::Create), "though it had not been taken down");
    core.stop();
    core.restart();
    assert!(!core.created(true), "this constructor began before the restart");
    assert_eq!(core.start_next(), Some(Start::Create));
    assert!(core.created(true));
    assert_eq!(core.phase(), ActorPhase::Alive);
}

#[test]
fn a_life_ends_by_its_crash_or_by_a_stop_but_not_by_both() {
    let mut core = alive(&[1]);
    assert!(core.crashed());
    assert!(!core.stop(), "its crash is reported");
    core.restart();
    assert!(core.stop(), "the next life has not crashed");
    assert!(!core.crashed());
}

#[test]
fn the_state_of_a_dead_actor_is_dropped_once_its_last_call_has_ended() {
    let mut core = alive(&[1]);
    offer(&mut core, 1, Access::Exclusive);
    core.start_next();
    core.die();
    assert_eq!(core.start_next(), None);
    core.done(Access::Exclusive, 0);
    assert_eq!(core.start_next(), Some(Start::Discard));
    core.discarded();
    assert_eq!(core.start_next(), None);
}

#[test]
fn an_actor_without_handles_ends_even_without_a_state() {
    let mut core = alive(&[1]);
    offer(&mut core, 1, Access::Exclusive);
    core.release_holder();
    assert!(!core.end_if_drained());
    core.start_next();
    core.crashed();
    core.done(Access::Exclusive, 0);
    assert!(core.end_if_drained() && !core.end_if_drained());
    assert!(!core.hold(true), "it has ended");
}

#[test]
fn an_actor_can_get_a_new_handle_while_its_last_call_runs() {
    let mut core = alive(&[1]);
    offer(&mut core, 1, Access::Exclusive);
    core.start_next();
    core.release_holder();
    assert!(!core.hold(false) && core.hold(true) && core.is_held());
    core.done(Access::Exclusive, 0);
    assert!(!core.end_if_drained());
    core.release_holder();
    assert!(core.end_if_drained());
}

#[test]
fn a_synchronous_turn_ends_at_an_async_call() {
    let mut core = alive(&[1]);
    for (n, access) in [(1, Access::Exclusive), (2, Access::Exclusive), (3, Access::ExclusiveAsync)] {
        offer(&mut core, n, access);
    }
    assert_eq!(core.start_next(), Some(Start::Call(1, Access::Exclusive, 0)));
    let mut more = VecDeque::new();
    core.start_more(0, 64, &mut more);
    assert_eq!(more, [2]);
    core.done(Access::Exclusive, 0);
    assert_eq!(core.start_next(), Some(Start::Call(3, Access::ExclusiveAsync, 0)));
    assert_eq!(core.start_next(), None);
    core.done(Access::ExclusiveAsync, 0);
}

#[test]
fn a_call_that_gets_its_arguments_late_takes_its_place_in_the_order() {
    let mut core = alive(&[1]);
    core.offer(1, id(7), 0, Access::Exclusive, true);
    core.offer(2, id(8), 0, Access::Exclusive, false);
    core.offer(3, id(9), 0, Access::Exclusive, true);
    core.offer(4, id(9), 0, Access::Exclusive, true);
    core.on_ready(2, id(8));
    // The turn takes the first call and returns it, since its caller needs it no longer.
    assert_eq!(core.start_next(), Some(Start::Call(1, Access::Exclusive, 0)));
    core.done(Access::Exclusive, 0);
    assert_eq!(core.put_back(1, 0, exclusive(1)), Ok(()));
    assert_eq!((1..=4).filter_map(|_| run_next(&mut core)).collect::<Vec<_>>(), [1, 2, 3, 4]);
}

#[test]
fn a_dead_actor_takes_no_call_back() {
    let mut core = alive(&[1]);
    offer(&mut core, 1, Access::Exclusive);
    assert!(core.start_next().is_some());
    assert!(core.die().is_empty());
    core.done(Access::Exclusive, 0);
    assert_eq!(core.put_back(1, 0, exclusive(1)), Err(1));
}

#[test]
fn the_oldest_call_of_all_groups_is_next() {
    let mut core = alive(&[1, 1]);
    offer(&mut core, 1, Access::Exclusive);
    core.offer(2, id(1_000), 1, Access::Shared, true);
    offer(&mut core, 3, Access::Exclusive);
    assert_eq!([(); 3].map(|()| run_next(&mut core)), [Some(1), Some(2), Some(3)]);
}

#[test]
fn a_cancelled_call_leaves_its_place_in_a_full_mailbox() {
    let mut core = alive(&[1, 1]);
    for n in 1..=3 {
        offer(&mut core, n, Access::Exclusive);
    }
    core.offer(4, id(1_000), 1, Access::Shared, true);
    assert!(core.is_full());
    core.on_cancelled(2, id(1_000), 0);
    core.on_cancelled(2, id(1_000), 0);
    assert!(core.remove_cancelled().is_empty() && !core.is_full());
    core.on_cancelled(4, id(1_000), 1);
    assert_eq!(core.remove_cancelled(), [4]);
    assert_eq!(core.remove_ended(|call| *call == 2), [2]);
    assert_eq!([(); 3].map(|()| run_next(&mut core)), [Some(1), Some(3), None]);
}

#[test]
fn only_an_idle_actor_starts_a_call_inline() {
    let mut core = alive(&[1]);
    assert_eq!(core.start_inline(0, Access::Reader), Some((1, Access::Exclusive)));
    assert_eq!(core.start_inline(0, Access::Shared), None);
    assert_eq!(offer(&mut core, 2, Access::Exclusive), Offer::Accepted { wake: false });
    core.done(Access::Exclusive, 0);
    assert!(core.end_turn());
    assert_eq!(core.start_inline(0, Access::Exclusive), None, "it would overtake the waiting call");
}

#[test]
fn a_backlog_keeps_an_actor_until_it_is_done_or_abandoned() {
    let ends: [fn(&mut MailboxCore<u64>); 2] = [|core| core.change_backlog(-2), MailboxCore::abandon_backlog];
    for end in ends {
        let mut core = alive(&[1]);
        core.change_backlog(2);
        core.release_holder();
        assert!(!core.end_if_drained());
        end(&mut core);
        assert!(core.end_if_drained());
    }
}
