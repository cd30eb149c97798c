//! Plain Actix actors with their own messages, supervised by the runtime: an account.
//!
//! `cargo run --release --example message_driven`

use actinic::{message::AskError, prelude::*, spawn_actor};
use actix::prelude::*;
use serde::{Deserialize, Serialize};

/// Pays in some money. The answer is the balance.
#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "i64")]
struct Pay {
    cents: i64,
}

/// Returns the balance.
#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "i64")]
struct Balance;

/// An ordinary Actix actor.
struct Account {
    cents: i64,
}

impl Actor for Account {
    type Context = Context<Self>;
}

impl Supervised for Account {
    fn restarting(&mut self, _ctx: &mut Context<Self>) {
        println!("the account is restarted, with {} cents", self.cents);
    }
}

#[remote_message]
impl Handler<Pay> for Account {
    type Result = i64;

    fn handle(&mut self, pay: Pay, _ctx: &mut Context<Self>) -> i64 {
        assert!(pay.cents >= 0, "invalid payment of {} cents", pay.cents);
        self.cents += pay.cents;
        self.cents
    }
}

#[remote_message]
impl Handler<Balance> for Account {
    type Result = ResponseFuture<i64>;

    fn handle(&mut self, _: Balance, _ctx: &mut Context<Self>) -> ResponseFuture<i64> {
        let cents = self.cents;
        Box::pin(async move {
            tokio::time::sleep(Duration::from_millis(1)).await; // stands for reading a ledger
            cents
        })
    }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let _rt = Runtime::init()?;
    let account = spawn_actor(|| Account { cents: 100 })?;

    System::new().block_on(async {
        account.do_send(Pay { cents: 20 });
        let paid = account.send(Pay { cents: 30 }).await?;
        println!("after two payments: {paid} cents");
        let balance = account.send(Balance).await?;
        assert_eq!(balance, 150);

        // The handler panics. The caller gets an error, and the actor restarts with a new state and the same mailbox.
        let bad = account.send(Pay { cents: -1 }).await;
        let Err(error) = bad else { panic!("a negative payment is an error") };
        println!("a bad payment: {error}");
        assert!(matches!(error, AskError::Panicked { .. }));
        let balance = account.send(Balance).await?;
        assert_eq!(balance, 100);
        assert_eq!(account.restarts(), 1);
        Ok::<(), AskError>(())
    })?;
    Ok(())
}
