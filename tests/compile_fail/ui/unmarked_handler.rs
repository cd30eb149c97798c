//! A message to a handler without its attribute.

use actinic::__private::actix::{Actor, Context, Handler, Message, Supervised};

struct Stock;

impl Actor for Stock {
    type Context = Context<Self>;
}

struct Take;

impl Message for Take {
    type Result = ();
}

impl Handler<Take> for Stock {
    type Result = ();

    fn handle(&mut self, _: Take, _: &mut Context<Self>) {}
}

impl Supervised for Stock {}

fn main() {
    actinic::spawn_actor(|| Stock).unwrap().do_send(Take);
}
