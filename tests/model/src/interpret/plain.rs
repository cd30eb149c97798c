//! A message-style actor that runs code of the program in each possible place.

use actinic::{message::AskError, prelude::*, spawn_actor_with, SpawnOptions};
use actix::prelude::*;
use serde::{Deserialize, Serialize};

use super::{run, Env};
use crate::{
    library::block_on,
    program::{Place, Steps},
};

struct Plain {
    steps: Option<Steps>,
}

impl Actor for Plain {
    type Context = Context<Self>;

    fn started(&mut self, _ctx: &mut Context<Self>) {
        if let Some(steps) = self.steps.take() {
            let _ = run(&steps, &mut Env::new());
        }
    }
}

impl Supervised for Plain {}

#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "u64")]
struct Say(Place, Steps);

#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "u64")]
struct SayLater(Steps);

#[remote_message]
impl Handler<Say> for Plain {
    type Result = ResponseActFuture<Self, u64>;

    fn handle(&mut self, Say(place, steps): Say, ctx: &mut Context<Self>) -> Self::Result {
        match place {
            Place::Handler => {
                let _ = run(&steps, &mut Env::new());
            }
            Place::Later => {
                ctx.run_later(Duration::from_millis(1), move |_, _| drop(run(&steps, &mut Env::new())));
            }
            Place::ActorFuture => {
                return Box::pin(std::future::ready(7).into_actor(self).map(move |number, _, _| {
                    let _ = run(&steps, &mut Env::new());
                    number
                }));
            }
            _ => {}
        }
        Box::pin(std::future::ready(7).into_actor(self))
    }
}

#[remote_message]
impl Handler<SayLater> for Plain {
    type Result = ResponseFuture<u64>;

    fn handle(&mut self, SayLater(steps): SayLater, _ctx: &mut Context<Self>) -> ResponseFuture<u64> {
        Box::pin(async move {
            let _ = run(&steps, &mut Env::new());
            7
        })
    }
}

/// Runs `steps` in a place of a new actor, then sends it a message. The correct answer is 7.
pub(super) fn converse(place: Place, own_thread: bool, steps: &Steps) -> Result<u64, AskError> {
    let first = std::sync::Mutex::new((place == Place::Started).then(|| steps.clone()));
    let factory = move || Plain { steps: first.lock().ok().and_then(|mut first| first.take()) };
    let options = if own_thread { SpawnOptions::new().own_thread() } else { SpawnOptions::new() };
    let Ok(actor) = spawn_actor_with(options, factory) else { return Ok(7) };
    let _ = if place == Place::Future {
        block_on(actor.send(SayLater(steps.clone())))
    } else {
        block_on(actor.send(Say(place, steps.clone())))
    };
    let ask = || block_on(actor.send(Say(Place::Factory, Steps::default())));
    match ask() {
        // The delayed code has panicked only now.
        Err(_) if place == Place::Later => ask(),
        // After a panic in `started`, each `send` fails until the next start. If none follows, the program counts as hanging.
        Err(AskError::NotStarted { .. }) if place == Place::Started => loop {
            match ask() {
                Err(AskError::NotStarted { .. }) => std::thread::sleep(Duration::from_millis(1)),
                answer => return answer,
            }
        },
        answer => answer,
    }
}
