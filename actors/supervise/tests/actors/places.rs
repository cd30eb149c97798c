//! Where actors run, and what they own: arbiters, a `LocalSet`, services, pools of threads and writers.

use std::{
    sync::{Arc, Barrier},
    thread,
};

use actinic_supervise::{catch_panic, restartable, supervise, system_service, Caught, SpawnOptions, Supervisor};
use actix::{
    io::{FramedWrite, SinkWrite},
    prelude::*,
};
use tokio::io::AsyncReadExt;
use tokio_util::{bytes::Bytes, codec::BytesCodec};

use crate::probe::*;

#[test]
fn in_arbiter_runs_each_state_on_that_arbiter() {
    threaded(async {
        let arbiter = Arbiter::new();
        let script = Script::default().on("created", |probe, _| probe.script.note(thread::current().name().unwrap()));
        let options = SpawnOptions::new().in_arbiter(&arbiter.handle());
        let cases = [
            (options.create(script.factory()), CLOSED),
            (options.restartable(script.factory()), Ok(1)),
            (options.supervise(script.factory()), Ok(1)),
        ];
        for (probe, after_panic) in &cases {
            assert_eq!(tokio::join!(crash(probe), ping(probe)), (CLOSED, *after_panic));
        }
        let (sender, name) = tokio::sync::oneshot::channel();
        arbiter.spawn_fn(|| sender.send(thread::current().name().unwrap().to_owned()).unwrap());
        assert_eq!(script.count(&name.await.unwrap()), 5);
        arbiter.stop();
    });
}

#[test]
fn hooks_run_as_in_actix_when_the_arbiter_stops() {
    let bare: Start = |_, script| Probe::create(script.factory());
    for start in [bare, CREATE, RESTARTABLE, SUPERVISE] {
        threaded(async {
            let script = Script::default();
            let arbiter = Arbiter::new();
            let (sender, receiver) = tokio::sync::oneshot::channel();
            let remote = script.clone();
            arbiter.spawn_fn(move || sender.send(start(SpawnOptions::new(), &remote)).unwrap());
            let probe = receiver.await.unwrap();
            assert_eq!(ping(&probe).await, Ok(1));
            arbiter.stop();
            arbiter.join().unwrap();
            assert_eq!(script.take(), "created started stopping stopped dropped");
            assert_eq!(ping(&probe).await, CLOSED);
        });
    }
}

#[tokio::test(start_paused = true)]
async fn actors_restart_in_a_local_set_without_a_system() {
    let test = async {
        assert!(System::try_current().is_none());
        let supervisor = Supervisor::builder().start();
        for options in [SpawnOptions::new(), SpawnOptions::new().supervisor(&supervisor)] {
            for (start, after_panic) in [(CREATE, CLOSED), (RESTARTABLE, Ok(1)), (SUPERVISE, Ok(1))] {
                let probe = start(options.clone(), &Script::default());
                assert_eq!(tokio::join!(crash(&probe), ping(&probe)), (CLOSED, after_panic));
            }
        }
    };
    tokio::time::timeout(SECOND, tokio::task::LocalSet::new().run_until(test)).await.unwrap();
}

impl SystemService for Probe {
    fn start_service(arbiter: &ArbiterHandle) -> Addr<Self> {
        system_service(arbiter)
    }

    fn service_started(&mut self, _ctx: &mut Context<Self>) {
        self.script.note("service_started");
    }
}

impl ArbiterService for Probe {
    fn start_service() -> Addr<Self> {
        supervise(|ctx| {
            let mut service = Self::default();
            ArbiterService::service_started(&mut service, ctx);
            service
        })
    }

    fn service_started(&mut self, _ctx: &mut Context<Self>) {
        self.script.note("service_started");
    }
}

#[test]
fn services_keep_their_address_after_a_panic() {
    let has_log = |expected| run(move |probe, _| assert_eq!(probe.script.take(), expected));
    for from_registry in [<Probe as SystemService>::from_registry, <Probe as ArbiterService>::from_registry] {
        paused(async {
            let service = from_registry();
            assert_eq!(service.send(has_log("service_started started")).await, Ok(1));
            crash_and_settle(&service).await;
            assert_eq!(from_registry(), service);
            assert_eq!(service.send(has_log("service_started restarting started")).await, Ok(1));
        });
    }
}

struct Worker(Script);

impl Actor for Worker {
    type Context = SyncContext<Self>;

    fn stopped(&mut self, _ctx: &mut SyncContext<Self>) {
        self.0.note("stopped");
    }
}

/// Panics without a barrier.
#[derive(Message)]
#[rtype(result = "()")]
struct Meet(Option<Arc<Barrier>>);

impl Handler<Meet> for Worker {
    type Result = Caught<()>;

    fn handle(&mut self, Meet(barrier): Meet, ctx: &mut SyncContext<Self>) -> Caught<()> {
        catch_panic(ctx, |_ctx| {
            barrier.expect("a bad message").wait();
        })
    }
}

#[test]
fn pool_keeps_its_threads_after_more_panics_than_threads() {
    threaded(async {
        let script = Script::default();
        let shared = script.clone();
        let pool = SyncArbiter::start(3, move || {
            shared.note("created");
            Worker(shared.clone())
        });
        for _ in 0..10 {
            assert_eq!(pool.send(Meet(None)).await, Err(MailboxError::Closed));
        }
        // The barrier opens only if three threads handle a message at the same time.
        let barrier = Arc::new(Barrier::new(3));
        let meetings = (0..3).map(|_| pool.send(Meet(Some(barrier.clone()))));
        assert_eq!(futures::future::join_all(meetings).await, [Ok(()); 3]);
        assert_eq!(script.count("stopped"), 10);
        assert_eq!(script.count("created"), 13);
    });
}

#[test]
fn writers_write_and_close_with_each_state() {
    paused(async {
        let probe = restartable(Script::default().factory());
        for _ in 0..2 {
            // Smaller than the text, so each writer must wait for its reader.
            let (framed, mut framed_peer) = tokio::io::duplex(2);
            let (sink, mut sink_peer) = tokio::io::duplex(2);
            probe.do_send(run(|_, ctx| {
                let sink = tokio_util::codec::FramedWrite::new(sink, BytesCodec::new());
                let mut sink = SinkWrite::new(sink, ctx);
                let mut framed = FramedWrite::new(framed, BytesCodec::new(), ctx);
                ctx.run_interval(SECOND, move |_, _| {
                    framed.write(Bytes::from("tick"));
                    sink.write(Bytes::from("tick")).unwrap();
                });
            }));
            for peer in [&mut framed_peer, &mut sink_peer] {
                assert_eq!(peer.read_u32().await.unwrap().to_be_bytes(), *b"tick");
            }
            crash_and_settle(&probe).await;
            for peer in [&mut framed_peer, &mut sink_peer] {
                assert_eq!(peer.read(&mut [0]).await.unwrap(), 0);
            }
        }
    });
}
