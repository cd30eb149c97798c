//! The order of calls and stored messages when the runtime drops some of them.
//!
//! The model: a receiver has a prefix of the numbers of its sender. With stored messages, it finally has all.

use std::path::PathBuf;

use actinic::{cluster::Cluster, prelude::*, spawn_remote_actor, RuntimeBuilder, SpawnOptions};
use serde::{Deserialize, Serialize};

use crate::{append, both, folder_url, lines, model::seeds, processes::PATIENCE, wait_until};

const NUMBERS: u64 = 200;

/// The second part of its key tells whether its activations fail at random.
#[remote(durable)]
#[derive(Serialize, Deserialize)]
struct Tape(Vec<u64>);

#[remote]
impl Tape {
    fn new(_key: (u64, bool)) -> Self {
        Self(Vec::new())
    }

    #[hook]
    fn started(&mut self) {
        if TapeHandle::current().unwrap().key().unwrap().1 && fastrand::bool() {
            std::panic::resume_unwind(Box::new("on purpose"));
        }
    }

    fn fill(&mut self, other: TapeHandle) {
        for number in 0..NUMBERS {
            drop(other.tell().put(number));
        }
    }

    fn put(&mut self, number: u64) {
        self.0.push(number);
    }

    fn numbers(&self) -> Vec<u64> {
        self.0.clone()
    }
}

/// Passes numbers on to a [`Tape`], through methods of each kind. Its activations fail at random.
#[remote(durable, concurrency_group("serial", 1), concurrency_group("parallel", 4))]
#[derive(Serialize, Deserialize)]
struct TapeRelay(TapeHandle);

#[remote]
impl TapeRelay {
    fn new(key: u64) -> Self {
        Self(Tape::of((key, false)))
    }

    #[hook]
    fn started(&mut self) {
        if fastrand::u8(..3) == 0 {
            self.crash();
        }
    }

    fn crash(&self) {
        std::panic::resume_unwind(Box::new("on purpose"));
    }

    fn exclusive(&mut self, number: u64) {
        self.0.tell().put(number);
    }

    #[remote(concurrency_group = "serial")]
    async fn serial(&self, number: u64) {
        tokio::time::sleep(Duration::from_millis(1)).await;
        self.0.tell().put(number);
    }

    #[remote(concurrency_group = "parallel")]
    fn parallel(&self) {}
}

#[remote]
struct FileTape(PathBuf);

#[remote]
impl FileTape {
    fn new(file: PathBuf) -> Self {
        Self(file)
    }

    async fn never(&self) {
        std::future::pending().await
    }

    fn put(&mut self, number: u64) {
        append(&self.0, &number.to_string());
    }
}

#[derive(Serialize, Deserialize)]
struct PlainTape(PathBuf);

impl actix::Actor for PlainTape {
    type Context = actix::Context<Self>;
}

impl actix::Supervised for PlainTape {}

#[derive(Serialize, Deserialize, actix::Message)]
#[rtype(result = "()")]
struct Put(u64);

#[remote_message]
impl actix::Handler<Put> for PlainTape {
    type Result = ();

    fn handle(&mut self, Put(number): Put, _: &mut Self::Context) {
        append(&self.0, &number.to_string());
    }
}

/// Its key is a file with a line for each of its steps. Its first two activations fail.
#[remote(durable)]
#[derive(Serialize, Deserialize)]
struct SlowStarter(PathBuf);

#[remote]
impl SlowStarter {
    fn new(file: PathBuf) -> Result<Self, String> {
        append(&file, "new");
        (lines(&file).len() > 2).then_some(Self(file)).ok_or("not yet".to_owned())
    }

    fn note(&mut self) {
        append(&self.0, "note");
    }

    fn wait_once(&mut self) {
        if lines(&self.0).contains(&"waiting".to_owned()) {
            return append(&self.0, "again");
        }
        let tape = FileTape::remote(self.0.clone());
        append(&self.0, "waiting");
        let _ = tape.never().get();
    }

    /// Its first attempt never returns.
    async fn hang_once(&self) {
        if !lines(&self.0).contains(&"waiting".to_owned()) {
            append(&self.0, "waiting");
            std::future::pending::<()>().await;
        }
        append(&self.0, "again");
    }

    /// Panics once `hang_once` runs, and another call waits behind it.
    async fn crash_meanwhile(&self) {
        append(&self.0, "ready");
        while !lines(&self.0).contains(&"waiting".to_owned())
            || SlowStarterHandle::current().unwrap().load().unwrap().0 == 0
        {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        std::panic::resume_unwind(Box::new("on purpose"));
    }

    #[remote(ordered = false)]
    async fn panic_soon(&self) {
        tokio::time::sleep(Duration::from_millis(10)).await;
        std::panic::resume_unwind(Box::new("on purpose"));
    }

    /// Outlasts `panic_soon`, and returns once both sides have run.
    async fn meet(&self, own: String, other: String) {
        tokio::time::sleep(Duration::from_millis(100)).await;
        append(&self.0, &own);
        while !lines(&self.0).contains(&other) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    fn outlast(&mut self) {
        append(&self.0, "waiting");
        wait_until("the runtime has ended", || lines(&self.0).contains(&"ended".to_owned()));
        SlowStarterHandle::current().map(|me| me.tell().note());
        append(&self.0, &format!("is durable: {}", actinic::entity::delete_state()));
    }
}

fn assert_prefix(numbers: &[u64]) {
    assert!(numbers.iter().copied().eq(0..numbers.len() as u64), "{numbers:?}");
}

/// Returns the receivers once their messages are stored.
fn fill_tapes(round: u64, has_failures: bool) -> Vec<TapeHandle> {
    let tapes: Vec<_> = (4 * round..4 * round + 4).map(|key| Tape::of((key, has_failures))).collect();
    actinic::get(tapes.iter().map(|tape| Tape::of((u64::MAX, false)).fill(tape)).collect::<Vec<_>>()).unwrap();
    tapes
}

fn wait_for_all(tape: &TapeHandle) {
    wait_until("all messages have run", || {
        tape.numbers()
            .get()
            .inspect(|numbers| assert_prefix(numbers))
            .is_ok_and(|numbers| numbers.len() as u64 == NUMBERS)
    });
}

/// Runs rounds with runtimes of their own, embedded and on a cluster.
fn in_both_modes(round: impl Fn(&RuntimeBuilder, u64)) {
    let folder = tempfile::tempdir().unwrap();
    let cluster = Cluster::local(1).unwrap();
    for seed in seeds(15) {
        round(&Runtime::builder().storage(folder_url(folder.path())), seed);
    }
    for seed in seeds(3) {
        round(&Runtime::builder().address(cluster.address()), seed);
    }
}

#[test]
fn messages_keep_their_order_through_shutdowns() {
    in_both_modes(|builder, seed| {
        let rt = builder.clone().init().unwrap();
        let tapes = fill_tapes(seed, false);
        tapes[0].numbers().get().unwrap();
        rt.shutdown();
        let _rt = builder.clone().init().unwrap();
        tapes.iter().for_each(wait_for_all);
    });
}

// Guarantee: A shutdown drops the last waiting calls of an actor first, so those that run have no gaps. Only a call that a running task
// needs, or one made during the shutdown, can follow a dropped one.
#[test]
fn a_shutdown_leaves_no_gaps_among_the_calls() {
    in_both_modes(|builder, seed| {
        let rt = builder.clone().init().unwrap();
        let file = tempfile::NamedTempFile::new().unwrap();
        let entity = Tape::of((seed, false));
        let actor = FileTape::remote(file.path().to_owned());
        let plain_file = tempfile::NamedTempFile::new().unwrap();
        let plain = spawn_remote_actor(SpawnOptions::new(), PlainTape(plain_file.path().to_owned())).unwrap();
        futures::executor::block_on(plain.send(Put(0))).unwrap();
        let recipient = plain.recipient().unwrap();
        let calls: Vec<_> = (0..10 * NUMBERS).map(|number| [entity.put(number), actor.put(number)]).collect();
        for call in &calls[0] {
            call.get().unwrap();
        }
        for number in 1..10 * NUMBERS {
            recipient.do_send(Put(number));
        }
        rt.shutdown();
        let _rt = builder.clone().init().unwrap();
        assert_prefix(&entity.numbers().get().unwrap());
        for file in [file, plain_file] {
            assert_prefix(&lines(file.path()).iter().map(|line| line.parse().unwrap()).collect::<Vec<_>>());
        }
    });
}

// Guarantee: A durable method that outlasts the two seconds of a shutdown writes nothing, as after a crash. A drain delivers messages
// through short failures of their receiver.
// Also tested by `a_message_that_a_shutdown_interrupts_runs_again`, `a_drain_delivers_messages_after_failed_activations`.
#[test]
fn a_method_that_outlasts_a_shutdown_sends_no_message() {
    let folder = tempfile::tempdir().unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    let rt = crate::in_folder(folder.path());
    let entity = SlowStarter::of(file.path().to_owned());
    let last = || lines(file.path()).pop().unwrap_or_default();
    wait_until("the entity starts", || entity.note().get().is_ok());
    entity.outlast();
    wait_until("the method runs", || last() == "waiting");
    rt.shutdown();
    append(file.path(), "ended");
    wait_until("the method ends", || last() != "ended");
    assert!(crate::in_folder(folder.path()).drain(PATIENCE));
    assert_eq!(last(), "is durable: true");
}

#[test]
fn a_message_that_a_shutdown_interrupts_runs_again() {
    let folder = tempfile::tempdir().unwrap();
    let rt = crate::in_folder(folder.path());
    let files = [(); 16].map(|()| tempfile::NamedTempFile::new().unwrap());
    let all_have = |step: &str| files.iter().all(|file| lines(file.path()).contains(&step.to_owned()));
    for file in &files {
        drop(SlowStarter::of(file.path().to_owned()).tell().wait_once());
    }
    wait_until("the messages run", || all_have("waiting"));
    rt.shutdown();
    assert!(crate::in_folder(folder.path()).drain(PATIENCE) && all_have("again"));
}

both! {
    fn no_message_overtakes_one_that_a_restart_interrupts(_rt: Runtime) {
        let file = tempfile::NamedTempFile::new().unwrap();
        let (entity, steps) = (SlowStarter::of(file.path().to_owned()), || lines(file.path()).join(" "));
        // Two lines, so that its first activation succeeds.
        append(file.path(), "new\nnew");
        entity.crash_meanwhile();
        wait_until("the call runs", || steps().contains("ready"));
        entity.tell().hang_once();
        entity.tell().note();
        wait_until("the last message runs", || steps().contains("note"));
        assert!(steps().ends_with("again note"), "{}", steps());
    }

    fn messages_keep_their_order_among_concurrency_groups(_rt: Runtime) {
        for seed in seeds(5) {
            let (relay, mut random) = (TapeRelay::of(seed), fastrand::Rng::with_seed(seed));
            for number in 0..NUMBERS {
                relay.tell().parallel();
                let stored = if random.bool() { relay.tell().exclusive(number) } else { relay.tell().serial(number) };
                if random.u8(..20) == 0 {
                    stored.get().unwrap();
                    relay.crash();
                }
            }
            wait_for_all(&Tape::of((seed, false)));
        }
    }

    // Guarantee: A message to a durable entity takes effect exactly once, and in the order of its sender. Later messages overtake one
    // that panics and is not `ordered`. Methods on `&self` that can overlap take effect in any order among themselves.
    // Also tested by `messages_keep_their_order_among_concurrency_groups`, `no_message_overtakes_one_that_a_restart_interrupts`,
    // `each_stored_message_takes_effect_once_despite_crashes`, `an_embedded_bank_keeps_every_cent_under_kill_9`,
    // `messages_between_two_entities_keep_their_order`, `messages_keep_their_order_through_shutdowns`,
    // `messages_keep_their_order_if_activations_fail`, `a_replayed_event_sends_no_message_again`.
    fn overlapping_messages_pass_one_that_keeps_panicking(_rt: Runtime) {
        let file = tempfile::NamedTempFile::new().unwrap();
        let entity = SlowStarter::of(file.path().to_owned());
        append(file.path(), "new\nnew");
        entity.tell().panic_soon();
        entity.tell().meet("left".to_owned(), "right".to_owned());
        entity.tell().meet("right".to_owned(), "left".to_owned());
        entity.tell().note();
        wait_until("the last message runs", || lines(file.path()).contains(&"note".to_owned()));
    }

    fn a_drain_delivers_messages_after_failed_activations(rt: Runtime) {
        let file = tempfile::NamedTempFile::new().unwrap();
        let entity = SlowStarter::of(file.path().to_owned());
        // On a cluster, the job has no host yet.
        (0..50).for_each(|_| drop(entity.tell().note()));
        assert!(rt.drain(PATIENCE));
        assert_eq!(lines(file.path()).iter().filter(|line| *line == "note").count(), 50);
    }

    fn messages_keep_their_order_if_activations_fail(_rt: Runtime) {
        seeds(5).for_each(|seed| fill_tapes(seed, true).iter().for_each(wait_for_all));
    }
}
