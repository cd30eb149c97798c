//! Runs a program on each system, with unbounded mailboxes. A time includes the creation of the actors, but not their shutdown.

use std::{
    sync::{
        atomic::{AtomicU32, AtomicU64, Ordering::SeqCst},
        mpsc, Arc, OnceLock,
    },
    time::{Duration, Instant},
};

use actinic::{remote, LocalOnce, Runtime};

use super::{Behaviour, Note, Post, Program};
use crate::Outcome;

pub(super) type Runner = fn(Program) -> Outcome<Duration>;

pub(super) const SYSTEMS: [(&str, Runner); 7] = [
    ("Actinic", on_actinic),
    ("Actix, one thread", |program| on_actix(program, 1)),
    ("Actix", |program| on_actix(program, cores()?)),
    ("kameo, one thread", |program| on_kameo(program, 1)),
    ("kameo", |program| on_kameo(program, cores()?)),
    ("ractor, one thread", |program| on_ractor(program, 1)),
    ("ractor", |program| on_ractor(program, cores()?)),
];

fn cores() -> Outcome<usize> {
    Ok(std::thread::available_parallelism()?.get())
}

const PATIENCE: Duration = Duration::from_secs(60);

type Deliver = Box<dyn Fn(usize, Note) + Send + Sync>;

struct Network {
    deliver: OnceLock<Deliver>,
    reports_left: AtomicU32,
    sum: AtomicU64,
    end: mpsc::Sender<()>,
}

impl Post for Network {
    fn send(&self, to: u32, note: Note) {
        let deliver = self.deliver.wait();
        deliver(to as usize, note);
    }

    fn report(&self, value: u64) {
        self.sum.fetch_add(value, SeqCst);
        let was_last = self.reports_left.fetch_sub(1, SeqCst) == 1;
        if was_last {
            let _ = self.end.send(());
        }
    }
}

/// The actor that all systems run.
#[remote]
struct Player {
    behaviour: Behaviour,
    network: Arc<Network>,
}

#[remote]
impl Player {
    fn new(player: LocalOnce<Player>) -> Self {
        player.take().expect("invariant: it does not restart")
    }

    fn play(&mut self, note: Note) {
        (self.behaviour)(note, &*self.network);
    }
}

fn timed(program: Program, spawn: impl FnOnce(Vec<Player>) -> Outcome<Deliver>) -> Outcome<Duration> {
    let (end, ended) = mpsc::channel();
    let network =
        Arc::new(Network { deliver: OnceLock::new(), reports_left: program.reports.into(), sum: 0.into(), end });
    let players = program.actors.into_iter().map(|behaviour| Player { behaviour, network: network.clone() }).collect();
    let began = Instant::now();
    let deliver = spawn(players)?;
    let _ = network.deliver.set(deliver);
    for actor in 0..program.started {
        network.send(actor, Note::default());
    }
    ended.recv_timeout(PATIENCE)?;
    let sum = network.sum.load(SeqCst);
    if sum != program.sum {
        return Err(format!("the result is {sum}, not {}", program.sum).into());
    }
    Ok(began.elapsed())
}

fn on_actinic(program: Program) -> Outcome<Duration> {
    let _rt = Runtime::init()?;
    timed(program, |players| {
        let actors: Vec<_> = players.into_iter().map(|player| Player::remote(LocalOnce::new(player))).collect();
        Ok(Box::new(move |to, note| {
            actors[to].play(note);
        }))
    })
}

struct InActix(Player);

impl actix::Actor for InActix {
    type Context = actix::Context<Self>;
}

impl actix::Message for Note {
    type Result = ();
}

impl actix::Handler<Note> for InActix {
    type Result = ();

    fn handle(&mut self, note: Note, _: &mut Self::Context) {
        self.0.play(note);
    }
}

fn on_actix(program: Program, threads: usize) -> Outcome<Duration> {
    let _system = actix::System::new();
    let arbiters: Vec<_> = (0..threads).map(|_| actix::Arbiter::new()).collect();
    let took = timed(program, |players| {
        let mut actors = Vec::with_capacity(players.len());
        for (player, arbiter) in players.into_iter().zip(arbiters.iter().cycle()) {
            actors.push(actix::Actor::start_in_arbiter(&arbiter.handle(), |_| InActix(player)));
        }
        Ok(Box::new(move |to, note| actors[to].do_send(note)))
    });
    for arbiter in arbiters {
        arbiter.stop();
        arbiter.join().map_err(|_| "an arbiter has panicked")?;
    }
    took
}

impl kameo::Actor for Player {
    type Args = Self;
    type Error = std::convert::Infallible;

    async fn on_start(player: Self, _: kameo::actor::ActorRef<Self>) -> Result<Self, Self::Error> {
        Ok(player)
    }
}

impl kameo::message::Message<Note> for Player {
    type Reply = ();

    async fn handle(&mut self, note: Note, _: &mut kameo::message::Context<Self, ()>) {
        self.play(note);
    }
}

fn on_kameo(program: Program, threads: usize) -> Outcome<Duration> {
    let tokio = tokio::runtime::Builder::new_multi_thread().worker_threads(threads).enable_all().build()?;
    let _entered = tokio.enter();
    timed(program, |players| {
        let start = |player| <Player as kameo::actor::Spawn>::spawn_with_mailbox(player, kameo::mailbox::unbounded());
        let actors: Vec<_> = players.into_iter().map(start).collect();
        Ok(Box::new(move |to, note| {
            let _ = actors[to].tell(note).try_send();
        }))
    })
}

struct InRactor;

impl ractor::Actor for InRactor {
    type Msg = Note;
    type State = Player;
    type Arguments = Player;

    async fn pre_start(&self, _: ractor::ActorRef<Note>, player: Player) -> Result<Player, ractor::ActorProcessingErr> {
        Ok(player)
    }

    async fn handle(
        &self,
        _: ractor::ActorRef<Note>,
        note: Note,
        player: &mut Player,
    ) -> Result<(), ractor::ActorProcessingErr> {
        player.play(note);
        Ok(())
    }
}

fn on_ractor(program: Program, threads: usize) -> Outcome<Duration> {
    let tokio = tokio::runtime::Builder::new_multi_thread().worker_threads(threads).enable_all().build()?;
    timed(program, |players| {
        let mut actors = Vec::new();
        for player in players {
            let (actor, _) = tokio.block_on(ractor::Actor::spawn(None, InRactor, player))?;
            actors.push(actor);
        }
        Ok(Box::new(move |to, note| {
            let _ = actors[to].cast(note);
        }))
    })
}
