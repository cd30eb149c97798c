//! Classes within `async` code: futures, full mailboxes, streams, errors, spans and dependencies.

use std::{cell::Cell, path::PathBuf, pin::pin, sync::Arc};

use actinic::{prelude::*, TaskErrorKind};
use anyhow::Context as _;
use futures::{
    future::{join_all, try_join_all},
    poll,
    prelude::*,
};

use crate::{
    both,
    processes::{here, let_go, report_here, wait_until, PATIENCE},
    result,
};

#[derive(Debug, PartialEq, thiserror::Error, serde::Serialize, serde::Deserialize)]
#[error("only {0} are left")]
struct SoldOut(u32);

actinic::register_error!(SoldOut);

#[remote]
struct List(Vec<u32>);

#[remote]
impl List {
    fn new() -> Self {
        Self(Vec::new())
    }

    fn hold(&mut self, folder: PathBuf) {
        report_here(&folder);
        actinic::block_in_place(|| wait_until("the test lets go", || folder.join("go").exists()));
    }

    fn push(&mut self, item: u32) -> u32 {
        self.0.push(item);
        item
    }

    fn push_slowly(&mut self, item: u32) -> u32 {
        std::thread::sleep(Duration::from_millis(10));
        self.push(item)
    }

    fn items(&self) -> Vec<u32> {
        self.0.clone()
    }

    fn refuse(&self) -> Result<(), String> {
        Err("no".to_owned())
    }

    async fn buy(&self, way: u32) -> anyhow::Result<()> {
        match way {
            0 => Err(SoldOut(3).into()),
            1 => Err(SoldOut(3)).context("cannot buy").context("cannot order"),
            _ => anyhow::bail!("connection to db.internal refused"),
        }
    }

    fn span(&self) -> Option<String> {
        Some(tracing::Span::current().metadata()?.name().to_owned())
    }

    async fn later_span(&self) -> Option<String> {
        tokio::time::sleep(Duration::from_millis(1)).await;
        self.span()
    }
}

/// An actor with room for two calls, which runs none until the test lets go.
fn busy(overflow: OverflowPolicy) -> (ListHandle, tempfile::TempDir) {
    let folder = tempfile::tempdir().unwrap();
    let list = List::options().max_pending_calls(2).overflow(overflow).remote();
    list.hold(folder.path().to_owned());
    wait_until("the actor is busy", || !here(folder.path()).is_empty());
    (list, folder)
}

fn on_one_thread<T>(program: impl Future<Output = T>) -> T {
    actix::System::new().block_on(program)
}

fn is_refused(result: &Result<u32, TaskError>) -> bool {
    result.as_ref().is_err_and(|error| matches!(error.kind(), TaskErrorKind::PendingCallsLimitExceeded { .. }))
}

trait Prices: Send + Sync {
    fn price(&self) -> u32;
}

impl Prices for u32 {
    fn price(&self) -> u32 {
        *self
    }
}

#[remote(entity)]
struct Offer(u32);

#[remote]
impl Offer {
    fn new(_name: String) -> actinic::Result<Self> {
        Ok(Self(actinic::dependency_or_else::<dyn Prices>(|| Arc::new(99))?.price()))
    }

    fn price(&self) -> u32 {
        self.0
    }
}

both! {
    fn a_call_is_a_future_also_under_its_released_names(_rt: Runtime) {
        let list = List::remote();
        on_one_thread(async {
            assert_eq!(try_join_all((0..100).map(|item| list.push(item))).await.unwrap(), Vec::from_iter(0..100));
            assert_eq!(tokio::spawn(list.push(1)).await.unwrap(), Ok(1));
            let borrowed = &list.push(3);
            let released: [ObjectRef<u32>; 2] = [list.push(2).into_future(), std::future::IntoFuture::into_future(borrowed)];
            assert_eq!(join_all(released).await, [Ok(2), Ok(3)]);
        });
    }

    fn an_await_on_a_full_mailbox_does_not_block_its_thread(_rt: Runtime) {
        let (list, folder) = busy(OverflowPolicy::Block(PATIENCE));
        on_one_thread(async {
            let mut calls = Vec::new();
            for item in 0..1_000 {
                let mut call = list.push(item);
                assert!(poll!(&mut call).is_pending());
                // The others are given up, as at a timeout.
                calls.extend((item > 500).then_some(call));
            }
            let_go(folder.path());
            try_join_all(calls).await.unwrap();
        });
        assert_eq!(result(list.items()).unwrap(), Vec::from_iter(0..1_000));
    }

    fn a_joined_batch_may_take_longer_than_one_wait(_rt: Runtime) {
        let (list, folder) = busy(OverflowPolicy::Block(Duration::from_secs(2)));
        on_one_thread(async {
            let batch = try_join_all((0..300).map(|item| list.push_slowly(item)));
            let_go(folder.path());
            assert_eq!(batch.await.unwrap(), Vec::from_iter(0..300));
        });
    }

    fn an_awaited_call_without_room_in_time_does_not_run(_rt: Runtime) {
        let (list, folder) = busy(OverflowPolicy::Block(Duration::from_millis(20)));
        on_one_thread(async {
            let accepted = [list.push(1), list.push(2)];
            let late = join_all([list.push(3), list.push(4)]).await;
            assert!(late.iter().all(is_refused), "{late:?}");
            let_go(folder.path());
            try_join_all(accepted).await.unwrap();
        });
        assert_eq!(result(list.items()).unwrap(), [1, 2]);
    }

    fn async_code_that_awaits_nothing_is_still_slowed_down(_rt: Runtime) {
        let (list, folder) = busy(OverflowPolicy::Block(Duration::from_secs(2)));
        // The last call blocks until it fails.
        let [last] = on_one_thread(async {
            (0..18).for_each(|item| drop(list.push(item)));
            [list.push(18)]
        });
        assert!(is_refused(&last.try_get().unwrap()));
        let_go(folder.path());
    }

    fn awaiting_callers_do_not_starve_a_blocked_thread(rt: Runtime) {
        let (list, folder) = busy(OverflowPolicy::Block(PATIENCE));
        on_one_thread(async {
            let mut flood = pin!(stream::repeat(0).map(|item| list.push(item)).buffered(16).count());
            assert!(poll!(&mut flood).is_pending());
            let (answer, answered) = tokio::sync::oneshot::channel();
            let (own, rt) = (list.clone(), rt.clone());
            std::thread::spawn(move || answer.send((rt.enter(), own.push(7).get()).1));
            let_go(folder.path());
            tokio::select! { _ = flood => unreachable!(), answer = answered => assert_eq!(answer.unwrap(), Ok(7)) }
        });
    }

    fn a_stream_is_read_only_as_fast_as_its_actor_runs(_rt: Runtime) {
        let (list, folder) = busy(OverflowPolicy::Fail);
        let read = Cell::new(0);
        on_one_thread(async {
            let items = stream::iter(0..1_000).inspect(|_| read.set(read.get() + 1));
            let mut feeding = pin!(list.feed(items, |list, item: u32| list.push(item)));
            assert!(poll!(&mut feeding).is_pending() && read.get() == 2);
            let_go(folder.path());
            assert_eq!(feeding.await, Ok(1_000));
            assert_eq!(list.items().await.unwrap(), Vec::from_iter(0..1_000));
            let list = list.clone();
            let endless = async move { list.feed(stream::repeat(()), |list, ()| list.refuse()).await };
            assert!(tokio::spawn(endless).await.unwrap().unwrap_err().is_exception());
        });
    }

    fn an_error_of_anyhow_keeps_its_type(_rt: Runtime) {
        let list = List::remote();
        let errors = [0, 1, 2].map(|way: u32| result(list.buy(way)).unwrap_err());
        assert_eq!(errors.each_ref().map(TaskError::downcast_ref), [Some(&SoldOut(3)), Some(&SoldOut(3)), None]);
        assert!(errors.iter().all(TaskError::is_opaque) && !result(list.refuse()).unwrap_err().is_opaque());
        assert!(errors[1].to_string().ends_with("cannot order\n  caused by: cannot buy\n  caused by: only 3 are left"));
    }

    fn a_missing_dependency_is_created_or_is_an_error(_rt: Runtime) {
        assert_eq!(result(Offer::of("tea").price()), Ok(99));
        assert!(actinic::dependency::<String>().unwrap_err().to_string().contains("RuntimeBuilder::provide"));
    }
}

#[test]
fn each_runtime_gives_its_entities_its_own_mock() {
    let runtimes = [1, 2].map(|price: u32| crate::embedded().provide::<dyn Prices>(Arc::new(price)).init().unwrap());
    assert_eq!(runtimes.each_ref().map(|rt| (rt.enter(), Offer::of("tea").price().get().unwrap()).1), [1, 2]);
}

#[test]
fn a_method_runs_in_the_span_of_its_caller() {
    tracing_subscriber::fmt().with_writer(std::io::sink).init();
    let _rt = crate::embedded().init().unwrap();
    let list = List::remote();
    let within = tracing::info_span!("request").in_scope(|| [list.span(), list.later_span()]);
    assert_eq!(result(within).unwrap(), [(); 2].map(|()| Some("request".to_owned())));
    assert_eq!(result([list.span(), list.later_span()]).unwrap(), [None, None]);
}

#[cfg(feature = "web")]
#[actix_web::test]
async fn a_client_sees_only_the_errors_that_were_written_for_it() {
    use actix_web::{test, web, App};

    #[derive(Debug, thiserror::Error)]
    #[error("{0} are left")]
    struct Left(u32);
    actinic::public_error!(Left);

    #[remote]
    fn count() -> Result<(), Left> {
        Err(Left(3))
    }

    #[remote]
    fn connect() -> std::io::Result<()> {
        Err(std::io::Error::other("postgres://shop:hunter2@db-7"))
    }

    async fn buy(way: web::Path<String>) -> actix_web::Result<&'static str> {
        let list = List::options().try_remote()?;
        match way.as_str() {
            "anyhow" => list.buy(2),
            "text" => list.refuse(),
            "public" => count.remote(),
            _ => connect.remote(),
        }
        .await?;
        Ok("bought")
    }

    let _rt = crate::embedded().init().unwrap();
    let app = test::init_service(App::new().route("/{way}", web::to(buy))).await;
    for (path, status, text) in [
        ("/anyhow", 500, "internal error"),
        ("/io", 500, "internal error"),
        ("/text", 422, "no"),
        ("/public", 422, "3 are left"),
    ] {
        let answer = test::call_service(&app, test::TestRequest::with_uri(path).to_request()).await;
        assert_eq!(answer.status().as_u16(), status);
        assert_eq!(test::read_body(answer).await, format!(r#"{{"error":"{text}"}}"#));
    }
}
