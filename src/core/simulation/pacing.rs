//! Lets virtual time pass while a future keeps itself busy, as a loop with `sleep(Duration::ZERO)` does.
//!
//! The clock advances only when all futures wait. A busy future would stop it, although real time passes in production.

use std::{
    future::{poll_fn, Future},
    pin::pin,
    task::ready,
    time::Duration,
};

use tokio::time::{sleep, Instant, Sleep};

/// A future that is polled this often at one instant pauses for [`BUSY_TIME`].
const POLLS_MAX: u32 = 1_000;
const BUSY_TIME: Duration = Duration::from_millis(1);

pub(super) async fn paced<F: Future>(future: F) -> F::Output {
    let mut future = pin!(future);
    let mut pause = pin!(None::<Sleep>);
    let mut instant = Instant::now();
    let mut polls = 0;
    poll_fn(|cx| {
        let now = Instant::now();
        polls = if now == instant { polls + 1 } else { 1 };
        instant = now;
        if polls == POLLS_MAX {
            pause.set(Some(sleep(BUSY_TIME)));
        }
        if let Some(running) = pause.as_mut().as_pin_mut() {
            ready!(running.poll(cx));
            pause.set(None);
        }
        future.as_mut().poll(cx)
    })
    .await
}
