//! Actors that flush their items to an earlier actor when a drain stops them.

use std::path::PathBuf;

use actinic::{prelude::*, spawn_remote_actor, ActorRef, SpawnOptions};
use actix::{Actor, Context, Handler, Message, Supervised};
use serde::{Deserialize, Serialize};

use crate::{append, both, lines, processes::PATIENCE};

const ITEMS: u64 = 1_000;

#[remote]
struct Stage {
    items: u64,
    next: Option<StageHandle>,
    file: PathBuf,
}

#[remote]
impl Stage {
    fn new(items: u64, next: Option<StageHandle>, file: PathBuf) -> Self {
        Self { items, next, file }
    }

    fn add(&mut self) {
        self.items += 1;
    }

    /// A restart has no effect here, and must not prevent `stopping`.
    #[hook]
    fn started(&mut self) {
        StageHandle::current().unwrap().restart();
    }

    #[hook]
    fn stopping(&mut self) {
        match &self.next {
            Some(next) => (0..self.items).for_each(|_| drop(next.add())),
            None => append(&self.file, &self.items.to_string()),
        }
    }
}

#[derive(Serialize, Deserialize)]
struct PlainStage {
    items: u64,
    work: Duration,
    next: Option<ActorRef<PlainStage>>,
    file: PathBuf,
}

impl Actor for PlainStage {
    type Context = Context<Self>;

    fn stopped(&mut self, _ctx: &mut Context<Self>) {
        match self.next.as_ref().map(|next| next.recipient().unwrap()) {
            Some(next) => (0..self.items).for_each(|_| next.do_send(Item)),
            None => append(&self.file, &self.items.to_string()),
        }
    }
}

impl Supervised for PlainStage {}

#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "()")]
struct Item;

#[remote_message]
impl Handler<Item> for PlainStage {
    type Result = ();

    fn handle(&mut self, Item: Item, _ctx: &mut Context<Self>) {
        std::thread::sleep(self.work);
        self.items += 1;
    }
}

/// The work for one item at a slow stage. All items take longer than any fixed wait of a drain.
const SLOW_WORK: Duration = Duration::from_millis(7_000 / ITEMS);

fn drain_plain_stages(rt: Runtime, work: Duration, options: fn() -> SpawnOptions) {
    let (file, mut stages) = (tempfile::NamedTempFile::new().unwrap(), Vec::new());
    for _ in 0..2 {
        let stage = PlainStage { items: ITEMS, work, next: stages.last().cloned(), file: file.path().to_owned() };
        stages.push(spawn_remote_actor(options(), stage).unwrap());
    }
    assert!(rt.drain(PATIENCE));
    assert_eq!(lines(file.path()), [(2 * ITEMS).to_string()]);
}

both! {
    fn a_drain_waits_for_a_slow_receiver_of_a_hook(rt: Runtime) {
        drain_plain_stages(rt, SLOW_WORK, || SpawnOptions::new().own_thread().max_pending_calls(4));
    }

    fn a_drain_delivers_the_calls_of_a_hook(rt: Runtime) {
        let (file, mut stages) = (tempfile::NamedTempFile::new().unwrap(), Vec::<StageHandle>::new());
        for _ in 0..5 {
            stages.push(Stage::remote(ITEMS, stages.last().cloned(), file.path().to_owned()));
        }
        assert!(rt.drain(PATIENCE));
        assert_eq!(lines(file.path()), [(5 * ITEMS).to_string()]);
    }

    fn a_drain_delivers_what_stopped_sends_to_a_recipient(rt: Runtime) {
        drain_plain_stages(rt, Duration::ZERO, SpawnOptions::new);
    }
}
