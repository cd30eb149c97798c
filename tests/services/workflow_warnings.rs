//! Code in a workflow that a replay can get wrong gives a warning at its first run.

use std::collections::HashMap;

use actinic::{
    prelude::*,
    workflow::{StepError, Steps},
};
use futures::{executor::block_on, future::join_all};

use crate::attempts::{stderr_of, Pouch};

async fn nothing() -> Result<(), String> {
    Ok(())
}

#[remote(workflow)]
async fn careless(mut steps: Steps, items: HashMap<u32, u32>) -> Result<(), StepError> {
    steps.retries(2, Duration::ZERO);
    for _ in &items {
        steps.run("reserve", |_| nothing()).await?;
    }
    join_all((0..2).map(|_| steps.run("quote", |_| nothing()))).await;
    steps.run("mail", |_| nothing()).await?;
    steps.run("mail", |_| nothing()).await?;
    Pouch::of(1).tell().add(1);
    let twice = async |key: String| {
        Pouch::of(2).idempotent(&key).add(1).await?;
        Pouch::of(2).idempotent(&key).add(1).await
    };
    steps.run("twice", twice).await?;
    let refunds_once = async |_| {
        if Pouch::of(4).idempotent(actinic::new_id()).copies(1).await.unwrap() == [0] {
            Pouch::of(4).add(1).await.unwrap();
        }
        static HAS_FAILED: std::sync::atomic::AtomicBool = std::sync::atomic::AtomicBool::new(false);
        HAS_FAILED.swap(true, std::sync::atomic::Ordering::Relaxed).then_some(()).ok_or("busy")
    };
    steps.idempotent().run("refund", refunds_once).await
}

#[remote(workflow)]
async fn careful(steps: Steps, items: HashMap<u32, u32>) -> Result<(), StepError> {
    join_all(items.keys().map(async |item| steps.keyed(item).run("reserve", |_| nothing()).await)).await;
    steps.child(counting("a"), 3).await
}

#[remote(workflow)]
async fn counting(steps: Steps, count: u32) -> Result<(), StepError> {
    for _ in 0..count {
        steps.idempotent().run("count", |_| Pouch::of(3).add(1)).await?;
        steps.sleep("pause", Duration::from_millis(1)).await?;
    }
    Ok(())
}

#[test]
fn each_mistake_has_its_warning() {
    let Some(printed) = stderr_of("workflow_warnings::each_mistake_has_its_warning") else {
        let rt = crate::embedded();
        let items = |count| (0..count).map(|item| (item, 1)).collect::<HashMap<_, _>>();
        rt.get([careless("a").start(items(8)), careful("a").start(items(8)), careful("a").start(items(8))]).unwrap();
        block_on(careless("a").result()).unwrap();
        block_on(careful("a").result()).unwrap();
        rt.get(careless("a").start(items(7))).unwrap();
        return assert!(rt.drain(crate::processes::PATIENCE));
    };
    for expected in [
        "`reserve` in a loop, and a value with a changing order",
        "`quote` in two branches at once",
        "`mail` in two places",
        "sends a message outside of its steps",
        "twice with one idempotency key",
        "without a change that a failed attempt has made",
        "exists with another input",
    ] {
        assert!(printed.contains(expected), "{expected}: {printed}");
    }
    assert!(!printed.contains("careful") && !printed.contains("counting"), "{printed}");
}
