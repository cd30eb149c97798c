//! What a failed attempt leaves behind, the keys of requests, and time and chance within events.

use std::{path::PathBuf, time::SystemTime};

use actinic::{entity::Store, prelude::*};
use serde::{Deserialize, Serialize};

use crate::{append, lines, modes::both, wait_until};

macro_rules! pouch {
    ($name:ident, $($option:tt)*) => {
        #[remote(durable, $($option)*)]
        #[derive(Default, Serialize, Deserialize)]
        pub(crate) struct $name {
            cents: i64,
            #[serde(skip)]
            refusals: u32,
        }

        #[remote]
        impl $name {
            fn new(_key: u32) -> Self {
                Self::default()
            }

            pub(crate) fn add(&mut self, cents: i64) -> i64 {
                self.cents += cents;
                self.cents
            }

            /// It fails twice for each log.
            async fn send(&mut self, to: u32, log: PathBuf) -> Result<i64, String> {
                self.cents -= 100;
                Pouch::of(to).tell().add(100);
                append(&log, "attempt");
                (lines(&log).len() > 2).then_some(self.cents).ok_or("busy".to_owned())
            }

            async fn add_after(&mut self, cents: i64, gate: PathBuf) -> i64 {
                tokio::task::spawn_blocking(move || wait_until("the gate opens", || gate.exists())).await.unwrap();
                self.add(cents)
            }

            pub(crate) fn copies(&self, count: usize) -> Vec<i64> {
                vec![self.cents; count]
            }

            fn refuse(&mut self) -> Result<(), String> {
                self.refusals += 1;
                Err(format!("refusal {}", self.refusals))
            }

            pub(crate) fn add_at(&mut self, cents: i64, _time: SystemTime) -> i64 {
                self.add(cents)
            }

            fn limit(&mut self, _limit: Option<Option<u8>>) -> i64 {
                self.add(1)
            }

            fn count(&mut self, _set: std::collections::HashSet<u8>, _list: Vec<u8>) -> i64 {
                self.add(1)
            }

            #[remote(event)]
            fn draw(&mut self) -> i64 {
                self.add(actinic::random(0..1 << 50) as i64)
            }
        }
    };
}

pouch!(Pouch,);
pouch!(LoosePouch, atomic = false);

pub(crate) fn cents_when_quiet(rt: &Runtime, key: u32) -> i64 {
    let store = Store::of(rt).unwrap();
    wait_until("the messages have arrived", || store.messages().all(|message| message.unwrap().is_set_aside));
    Pouch::of(key).add(0).get().unwrap()
}

/// Runs a test in a child process. `None` within that child.
pub(crate) fn stderr_of(test: &str) -> Option<String> {
    const IS_CHILD: &str = "ATTEMPTS_CHILD";
    std::env::var_os(IS_CHILD).is_none().then(|| {
        let mut program = std::process::Command::new(std::env::current_exe().unwrap());
        let output = program.args(["--exact", test, "--nocapture"]).env(IS_CHILD, "yes").output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stderr).unwrap()
    })
}

both! {
    // Guarantee: A failed attempt that can be repeated leaves nothing, and a key identifies its request.
    // Also tested by `a_key_identifies_its_request`, `a_key_with_another_body_changes_no_entity`,
    // `ordered_retries_keep_the_order_of_their_sender`.
    fn one_key_moves_its_amount_once(rt: Runtime) {
        let log = tempfile::NamedTempFile::new().unwrap();
        let sent = [(); 4].map(|()| Pouch::of(1).idempotent("a").send(2, log.path().to_owned()));
        assert_eq!(sent.map(|sent| sent.get().ok()), [None, None, Some(-100), Some(-100)]);
        assert_eq!(cents_when_quiet(&rt, 2), 100);
        // A refusal without a change restarts nothing.
        let refusals = [(); 2].map(|()| Pouch::of(1).idempotent("b").refuse().get().unwrap_err().to_string());
        assert!(refusals[1].contains("refusal 2"), "{refusals:?}");
    }

    fn only_a_class_that_is_not_atomic_stores_an_error(rt: Runtime) {
        let logs = tempfile::tempdir().unwrap();
        assert!(Pouch::of(1).send(2, logs.path().join("atomic")).get().is_err());
        assert!(LoosePouch::of(1).send(3, logs.path().join("loose")).get().is_err());
        // A key neither undoes the error, nor lets it count twice.
        for _ in 0..2 {
            assert!(LoosePouch::of(1).idempotent("a").send(3, logs.path().join("keyed")).get().is_err());
        }
        assert_eq!([1, 2, 3].map(|key| cents_when_quiet(&rt, key)), [0, 0, 200]);
        assert_eq!(LoosePouch::of(1).add(0).get(), Ok(-200));
    }
}

#[test]
fn an_event_keeps_its_random_numbers() {
    let rt = crate::embedded();
    let drawn = rt.get([(); 3].map(|()| Pouch::of(1).draw())).unwrap();
    assert_ne!(drawn[1], 2 * drawn[0]);
    assert_eq!(Store::of(&rt).unwrap().states::<Pouch>().next().unwrap().unwrap().1.cents, drawn[2]);
    let id = actinic::new_id();
    assert!(id != actinic::new_id() && id.len() == 36 && id.as_bytes()[14] == b'4', "{id}");
}

#[cfg(feature = "web")]
#[actix_web::test]
async fn a_key_identifies_its_request() {
    use actinic::web::{Of, Requests};
    use actix_web::{
        test,
        web::{post, scope, Json},
        App,
    };

    let rt = crate::embedded();
    let twice = async |cents: Json<i64>, pouch: Of<PouchHandle>| {
        pouch.add_at(*cents, SystemTime::now()).await?;
        pouch.add_at(*cents, SystemTime::now()).await.map(Json)
    };
    let retrying = async |log: Json<PathBuf>, pouch: Of<PouchHandle>| loop {
        if let Ok(cents) = pouch.send(9, log.clone()).await {
            break Json(cents);
        }
    };
    let several = async |cents: Json<i64>| {
        for _ in 0..2 {
            Pouch::of(3).tell().add_at(*cents, SystemTime::now()).await?;
        }
        Pouch::of(4).add(*cents).await.map(Json)
    };
    let app = App::new()
        .wrap(Requests::new(&rt))
        .route("/twice/{key}", post().to(twice))
        .route("/retrying/{key}", post().to(retrying));
    let app =
        test::init_service(app.service(scope("/all").wrap(Requests::new(&rt)).route("/{user}", post().to(several))))
            .await;
    let log = tempfile::NamedTempFile::new().unwrap();
    let log = format!("{:?}", log.path());
    for (path, key, body, expected) in [
        ("/twice/1", "a", "5", "200 10"),
        ("/twice/1", "a", "6", "422"),
        ("/twice/1", "b", "5", "200 20"),
        ("/retrying/2", "a", &log, "200 -100"),
        ("/all/a", "a", "7", "200 7"),
        ("/all/b", "a", "7", "200 14"),
        ("/all/b", "", "7", "400"),
    ] {
        for _ in 0..2 {
            let request = test::TestRequest::post().uri(path).insert_header(("idempotency-key", key));
            let request = request.set_json(body.parse::<serde_json::Value>().unwrap());
            let response = test::call_service(&app, request.to_request()).await;
            let answer =
                format!("{} {}", response.status().as_u16(), String::from_utf8_lossy(&test::read_body(response).await));
            assert!(answer.starts_with(expected), "{path} {key} {body}: {answer}");
        }
    }
    assert_eq!([1, 3, 9].map(|key| cents_when_quiet(&rt, key)), [20, 28, 100]);
}

#[cfg(feature = "calendar")]
#[test]
fn a_schedule_has_each_date_once_through_daylight_saving() {
    use actinic::entity::Schedule;
    let nightly = Schedule::new("30 2 * * *", "Europe/Berlin").unwrap();
    // In minutes after midnight in UTC, from 30 March and 26 October 2030.
    for (day, expected) in [(22_003, [90, 1_440 + 60, 2_880 + 30]), (22_213, [30, 1_440 + 30, 2_880 + 90])] {
        let start = SystemTime::UNIX_EPOCH + Duration::from_secs(day * 86_400);
        let dates = std::iter::successors(nightly.next_after(start), |date| nightly.next_after(*date));
        assert_eq!(
            dates.take(3).map(|date| date.duration_since(start).unwrap().as_secs() / 60).collect::<Vec<_>>(),
            expected
        );
    }
    for (pattern, zone) in [("", "UTC"), ("0 25 * * *", "UTC"), ("0 0 30 2 *", "UTC"), ("0 0 * * *", "Europe/Nowhere")]
    {
        assert!(Schedule::new(pattern, zone).is_err(), "{pattern} {zone}");
    }
}

#[test]
fn the_order_of_a_list_counts_but_not_that_of_a_set() {
    let _rt = crate::embedded();
    let count = |key, len, list| {
        Pouch::of(1).idempotent(key).count(std::collections::HashSet::from_iter(0..len), list).get().ok()
    };
    assert_eq!([20, 20, 21].map(|len| count("set", len, Vec::new())), [Some(1), Some(1), None]);
    assert_eq!([vec![1, 2], vec![2, 1]].map(|list| count("list", 0, list)), [Some(2), None]);
}

#[test]
fn a_key_tells_none_from_some_none() {
    let _rt = crate::embedded();
    let limit = |limit: Option<Option<u8>>| Pouch::of(1).idempotent("a").limit(limit).get().ok();
    assert_eq!([Some(None), Some(None), None].map(limit), [Some(1), Some(1), None]);
}

#[cfg(feature = "web")]
both! {
    fn a_repeated_request_reads_what_it_read_first(rt: Runtime) {
        use actinic::web::Requests;
        use actix_web::{http::Method, test, web::{get, post, Json, Path}, App};

        let settle = async || {
            let owed = Pouch::of(1).copies(1).await?[0];
            Pouch::of(1).add(-owed).await.map(|_| Json(owed))
        };
        let show = async |count: Path<usize>| Pouch::of(1).copies(*count).await.map(|owed| Json(owed[0]));
        actix_web::rt::System::new().block_on(async {
            let app = App::new().wrap(Requests::new(&rt)).route("/settle", post().to(settle));
            let app = test::init_service(app.route("/{count}", get().to(show)).route("/{count}", post().to(show))).await;
            for (billed, method, path, key, expected) in [
                (1_200, Method::POST, "/settle", "a", 1_200),
                (0, Method::POST, "/settle", "a", 1_200),
                (700, Method::POST, "/settle", "a", 1_200),
                (0, Method::POST, "/settle", "b", 700),
                (1, Method::GET, "/1", "a", 1),
                (1, Method::GET, "/1", "a", 2),
                (1, Method::POST, "/70000", "a", 3),
                (1, Method::POST, "/70000", "a", 3),
            ] {
                Pouch::of(1).add(billed).await.unwrap();
                let request = test::TestRequest::with_uri(path).method(method).insert_header(("idempotency-key", key));
                assert_eq!(test::call_and_read_body_json::<_, _, i64>(&app, request.to_request()).await, expected, "{path} {key}");
            }
        });
    }

    fn a_retry_after_a_handlers_own_timeout_counts_once(rt: Runtime) {
        use actinic::web::{Of, Requests};
        use actix_web::{test, web::{post, Json}, App};

        let impatient = async |gate: Json<PathBuf>, pouch: Of<PouchHandle>| {
            let add = || pouch.add_after(5, gate.clone());
            let twice = || futures::future::try_join(add(), add());
            assert!(add().timeout(Duration::from_millis(1)).await.is_err());
            assert!(tokio::time::timeout(Duration::from_millis(1), twice()).await.is_err());
            append(&gate, "open");
            twice().await.map(Json)
        };
        let folder = tempfile::tempdir().unwrap();
        let totals: (i64, i64) = actix_web::rt::System::new().block_on(async {
            let app = test::init_service(App::new().wrap(Requests::new(&rt)).route("/{key}", post().to(impatient))).await;
            let request = test::TestRequest::post().uri("/1").insert_header(("idempotency-key", "a"));
            test::call_and_read_body_json(&app, request.set_json(folder.path().join("gate")).to_request()).await
        });
        assert_eq!((totals, cents_when_quiet(&rt, 1)), ((5, 10), 10));
    }
}
