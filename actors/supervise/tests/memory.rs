//! A supervisor keeps nothing of its ended members. This test has its own process, since the allocator counts for all threads.
#![allow(clippy::unwrap_used)]

use std::time::Duration;

use actinic_supervise::{SpawnOptions, Supervisor};
use actix::prelude::*;
use stats_alloc::{StatsAlloc, INSTRUMENTED_SYSTEM};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<std::alloc::System> = &INSTRUMENTED_SYSTEM;

struct Member;

impl Actor for Member {
    type Context = Context<Self>;
}

#[derive(Message)]
#[rtype(result = "()")]
enum End {
    Stop,
    Panic,
}

impl Handler<End> for Member {
    type Result = ();

    fn handle(&mut self, end: End, ctx: &mut Context<Self>) {
        match end {
            End::Stop => ctx.stop(),
            // The test harness would store the output of `panic!`.
            End::Panic => std::panic::resume_unwind(Box::new("a bad message")),
        }
    }
}

/// Starts members, which end in four ways. Returns the bytes that the process has allocated afterwards.
async fn churn(supervisor: &Supervisor, members: usize) -> usize {
    let options = SpawnOptions::new().supervisor(supervisor);
    for _ in 0..members / 4 {
        options.restartable(|_ctx| Member).do_send(End::Stop);
        options.start(Member).do_send(End::Panic);
        drop(options.restartable(|_ctx| Member));
        let child = supervisor.child().start();
        let _member = SpawnOptions::new().supervisor(&child).restartable(|_ctx| Member);
        tokio::time::sleep(Duration::from_secs(1)).await;
        child.stop();
        child.ended().await;
    }
    let stats = ALLOCATOR.stats();
    stats.bytes_allocated - stats.bytes_deallocated
}

#[actix::test]
async fn supervisor_keeps_nothing_of_10000_ended_members() {
    log::set_max_level(log::LevelFilter::Error);
    tokio::time::pause();
    let supervisor = Supervisor::builder().start();
    let before = churn(&supervisor, 400).await;
    let after = churn(&supervisor, 10_000).await;
    println!("{before} bytes before, {after} after");
    assert!(after < before + 10_000, "at least one byte for each member remains");
}
