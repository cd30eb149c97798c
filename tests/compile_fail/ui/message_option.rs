//! An option of `#[remote_message]`, which has none.
#![allow(unused_imports)]

use actinic::__private::actix::{Actor, Context, Handler, Message, Supervised};

struct Stock;

impl Actor for Stock {
    type Context = Context<Self>;
}

impl Supervised for Stock {}

struct Take;

impl Message for Take {
    type Result = ();
}

#[actinic::remote_message(max_restarts = 3)]
impl Handler<Take> for Stock {
    type Result = ();

    fn handle(&mut self, _: Take, _: &mut Context<Self>) {}
}

fn main() {}
