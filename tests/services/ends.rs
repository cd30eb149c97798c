//! Work that continues while an actor, a task or the runtime is requested to end.

use std::{sync::mpsc, time::Duration};

use actinic::{prelude::*, Reply};
use actix::prelude::*;

use crate::{both, Notes, NotesHandle};

const PAUSE: Duration = Duration::from_millis(1);

#[remote]
struct Chained {
    /// A reply, and the number of ticks until it is sent.
    waiting: Option<(Reply<()>, u32)>,
}

#[remote]
impl Chained {
    fn new() -> Self {
        Self { waiting: None }
    }

    async fn tick(&mut self) {
        // Set first, so that the actor is never idle.
        ChainedHandle::current().unwrap().start_timer("tick", PAUSE, |me| me.tick());
        tokio::time::sleep(20 * PAUSE).await;
        match self.waiting.take() {
            Some((reply, 0)) => reply.send(()),
            waiting => self.waiting = waiting.map(|(reply, left)| (reply, left - 1)),
        }
    }

    fn count_down(&self, left: u32, notes: NotesHandle) {
        match left.checked_sub(1) {
            Some(left) => ChainedHandle::current()
                .unwrap()
                .start_timer("down", 100 * PAUSE, move |me| me.count_down(left, &notes)),
            None => drop(notes.add("zero")),
        }
    }

    fn answer_at_interval(&mut self, reply: Reply<()>) {
        self.waiting = Some((reply, 0));
        ChainedHandle::current().unwrap().start_interval("answer", 300 * PAUSE, |me| me.answer());
    }

    fn answer(&mut self) {
        if let Some((reply, _)) = self.waiting.take() {
            reply.send(());
        }
    }

    fn take_own_name(&mut self) -> bool {
        drop(ChainedHandle::current().unwrap().stop());
        Self::options().name("own").try_remote().is_ok()
    }

    fn wait_for_note(&mut self, notes: NotesHandle) {
        notes.wait_for(1);
    }

    fn answer_after(&mut self, ticks: u32, reply: Reply<()>) {
        self.waiting = Some((reply, ticks));
    }
}

#[remote]
fn restart_actor(actor: ChainedHandle) {
    actor.restart();
}

struct Flushing(mpsc::Sender<&'static str>, bool);

impl Actor for Flushing {
    type Context = Context<Self>;

    fn stopping(&mut self, ctx: &mut Context<Self>) -> Running {
        if std::mem::replace(&mut self.1, true) {
            return Running::Stop;
        }
        ctx.wait(tokio::time::sleep(20 * PAUSE).into_actor(self).map(|(), this, ctx| {
            this.0.send("flushed").unwrap();
            ctx.stop();
        }));
        Running::Continue
    }

    fn stopped(&mut self, _: &mut Context<Self>) {
        self.0.send("stopped").unwrap();
    }
}

impl Supervised for Flushing {}

fn cpus(count: usize) -> Vec<ResourceSet> {
    vec![ResourceSet::new().with("CPU", 1.0); count]
}

#[remote]
fn waits_for_all_cpus(notes: NotesHandle) -> Result<(), actinic::Error> {
    let rt = Runtime::current()?;
    let group = rt.placement_group(cpus(rt.cluster_resources().of("CPU").units() as usize), PlacementStrategy::Pack)?;
    drop(notes.add("created"));
    Ok(group.ready().get()?)
}

#[remote]
fn nothing() {}

#[remote]
fn waits_for_a_chain(chained: ChainedHandle, notes: NotesHandle) {
    drop(chained.count_down(3, &notes));
    notes.wait_for(1);
}

both! {
    fn a_drain_continues_a_chain_that_a_task_waits_for(rt: Runtime) {
        let task = waits_for_a_chain.remote(Chained::remote(), Notes::remote());
        assert!(rt.drain(Duration::from_secs(30)));
        task.get().unwrap();
    }

    // Guarantee: A drain ends a chain of single timers once no reply is unanswered.
    fn a_drain_ends_a_chain_of_timers_after_its_reply(rt: Runtime) {
        let chained = Chained::remote();
        chained.tick().get().unwrap();
        let answer = chained.answer_after(10);
        assert!(rt.drain(Duration::from_secs(20)));
        answer.get().unwrap();
    }

    // Guarantee: A drain lets a repeating timer answer a reply, and does not wait for an idle actor without its resources.
    // Also tested by `a_drain_does_not_wait_for_a_standby`.
    fn a_repeating_timer_can_answer_during_a_drain(rt: Runtime) {
        let chained = Chained::remote();
        let answer = chained.answer_at_interval();
        assert!(rt.drain(Duration::from_secs(20)));
        answer.get().unwrap();
    }

    fn a_handle_that_has_just_arrived_can_restart(_rt: Runtime) {
        let chained = Chained::options().num_cpus(0.1).remote();
        chained.answer().get().unwrap();
        restart_actor.remote(&chained).get().unwrap();
        chained.watch().get_timeout(Duration::from_secs(20)).unwrap();
    }

    fn a_stopped_actor_does_not_hang_on_its_own_name(_rt: Runtime) {
        Chained::options().name("own").remote().take_own_name().get_timeout(Duration::from_secs(60)).unwrap();
    }

    fn a_stop_ends_timers_before_the_calls(_rt: Runtime) {
        let (chained, notes) = (Chained::remote(), Notes::remote());
        let (timer, call) = (chained.every(PAUSE, |_| ()), chained.wait_for_note(&notes));
        drop(chained.stop());
        crate::wait_until("the timer ends", || timer.has_ended());
        drop(notes.add("ended"));
        call.get().unwrap();
    }

    fn the_names_include_in_process_actors(rt: Runtime) {
        let _actors = [("b", false), ("a", true)].map(|(name, is_here)| Chained::options().name(name).in_process(is_here).remote());
        assert_eq!(rt.actor_names(rt.namespace()), ["a", "b"]);
    }

    // Guarantee: With `Running::Continue`, a plain Actix actor can finish its work before it stops.
    fn a_plain_actor_can_flush_while_it_is_stopping(rt: Runtime) {
        let (events, received) = mpsc::channel();
        let actor = actinic::spawn_actor(move || Flushing(events.clone(), false)).unwrap();
        rt.get(actor.stop()).unwrap();
        assert_eq!(received.try_iter().collect::<Vec<_>>(), ["flushed", "stopped"]);
    }

    // Guarantee: The cancel of a function removes its placement groups that are not placed yet, and their `ready` fails.
    fn a_cancelled_task_does_not_wait_for_its_group(rt: Runtime) {
        rt.placement_group(cpus(1), PlacementStrategy::Pack).unwrap().ready().get().unwrap();
        let notes = Notes::remote();
        let task = waits_for_all_cpus.remote(&notes);
        notes.wait_for(1);
        rt.cancel(&task);
        let error = task.get_timeout(Duration::from_secs(20)).unwrap_err();
        assert!(error.to_string().contains("cancelled"), "{error}");
    }

    fn an_idle_lease_in_a_bundle_ends_for_another_demand(rt: Runtime) {
        let group = rt.placement_group(cpus(1), PlacementStrategy::Pack).unwrap();
        let time_of = |round: usize| {
            let began = std::time::Instant::now();
            nothing.options().placement_group(&group, 0).num_cpus([1.0, 0.5][round % 2]).remote().get().unwrap();
            began.elapsed()
        };
        let fastest = (0..20).map(time_of).skip(1).min().unwrap();
        assert!(fastest < Duration::from_millis(100), "{fastest:?}");
    }
}
