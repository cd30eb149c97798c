//! Work that a release leaves half done, and calls that have changed a state despite their `Err`.

use std::path::Path;

use actinic::{
    prelude::*,
    web::Requests,
    workflow::{StepError, Steps},
};
use actinic_tune::{reporting, Config, Reporter, Results, Space, Tuner};
use actix_web::{
    rt::System,
    test::{self, TestRequest},
    web::{self, Json},
    App,
};
use serde::{Deserialize, Serialize};

use super::calls::Refused;
use crate::BUILD;

#[remote(durable, keep_events)]
#[derive(Serialize, Deserialize)]
pub(crate) struct Wallet {
    cents: i64,
}

#[remote]
impl Wallet {
    fn new(_owner: String) -> Self {
        Self { cents: 0 }
    }

    /// Returns the build that has run the call.
    #[remote(event)]
    fn credit(&mut self, cents: i64) -> String {
        self.cents += cents;
        BUILD.to_owned()
    }

    /// It checks too late, and the release stores the event nevertheless.
    #[remote(event)]
    fn debit(&mut self, cents: i64) -> Result<(), Refused> {
        self.cents -= cents;
        if self.cents < 0 {
            return Err(Refused("overdrawn".to_owned()));
        }
        Ok(())
    }

    /// As `debit`, but the release stores a snapshot.
    fn fine(&mut self, cents: i64) -> Result<(), Refused> {
        self.debit(cents)
    }

    /// It never ends in the release, so its message and the sender's later ones wait.
    async fn credit_later(&mut self, cents: i64) {
        if BUILD == "release" {
            std::future::pending::<()>().await;
        }
        self.cents = self.cents * 10 + cents;
    }

    #[remote(time_limit = Duration::from_millis(1))]
    async fn stall(&mut self) {
        if BUILD == "release" {
            std::future::pending::<()>().await;
        }
    }

    fn cents(&self) -> i64 {
        self.cents
    }
}

/// The release stays within the second step of `owner`'s run, after that step's call, unless `may_end` is set.
#[remote(workflow)]
pub(crate) async fn refund(steps: Steps, (owner, may_end): (String, bool)) -> Result<[String; 3], StepError> {
    let approved = steps.run("approve", |_| async { Ok::<_, Refused>(BUILD.to_owned()) }).await?;
    let pay = async |_| {
        let credited = Wallet::of(&owner).credit(500).await?;
        if BUILD == "release" && !may_end {
            std::future::pending::<()>().await;
        }
        Ok::<_, TaskError>((credited, BUILD.to_owned()))
    };
    let (credited, paid) = steps.idempotent().run("pay", pay).await?;
    Ok([approved, credited, paid])
}

/// Sends a request to a service that stores first responses. Returns the status and the body of the response.
pub(crate) fn post(rt: &Runtime, path: &str) -> (u16, String) {
    let stamp = async || Json((BUILD, actinic::now()));
    let stall = async || Wallet::of("slow").stall().await.map(Json);
    System::new().block_on(async {
        let app = App::new().wrap(Requests::new(rt).keys_per_user(|_| "ada".to_owned()));
        let app =
            test::init_service(app.route("/stamp", web::post().to(stamp)).route("/stall", web::post().to(stall))).await;
        let request = TestRequest::post().uri(path).insert_header(("idempotency-key", path));
        let response = test::call_service(&app, request.to_request()).await;
        (response.status().as_u16(), String::from_utf8(test::read_body(response).await.to_vec()).unwrap())
    })
}

#[remote]
fn overfit(_config: Config, mut reporter: Reporter) -> Result<(), TaskError> {
    let best = if BUILD == "release" { 0.2 } else { 0.3 };
    for (step, loss) in [0.9, best, 0.5].into_iter().enumerate() {
        reporter.report([("loss", loss)], format!("{BUILD} {step}").into_bytes())?;
    }
    Ok(())
}

/// A search that counts the best step of each trial.
pub(crate) fn search(folder: &Path, trials: usize) -> Results {
    let tuner = Tuner::minimize(Space::new().uniform("rate", 0.0, 1.0)).best_step().trials(trials).show_table(false);
    tuner.folder(folder).run(reporting("loss", |config, reporter| overfit.remote(config, reporter))).unwrap()
}

/// The class of a detached actor with an `Err` among its saved answers.
#[remote]
#[derive(Serialize, Deserialize)]
pub(crate) struct Shelf(Vec<String>);

#[remote]
impl Shelf {
    fn new() -> Self {
        Self(Vec::new())
    }

    fn put(&mut self, item: String) -> Result<Vec<String>, Refused> {
        if self.0.contains(&item) {
            return Err(Refused(item));
        }
        self.0.push(item);
        Ok(self.0.clone())
    }
}
