//! Workflows with parallel steps, a child and a queue. Their results show whether the release or this build has run a step.

use actinic::{
    prelude::*,
    workflow::{StepError, Steps},
};

use super::calls::{Refused, CENTURY};
use crate::BUILD;

async fn build(_key: String) -> Result<String, Refused> {
    Ok(BUILD.to_owned())
}

#[remote(workflow, max_running = 1)]
pub(crate) async fn visa(steps: Steps, country: String) -> Result<[String; 4], StepError> {
    let filed = steps.run("file", build).await?;
    let decision = steps.signal("decision", CENTURY).await?.unwrap();
    Ok([country, filed, decision, steps.run("stamp", build).await?])
}

#[remote(workflow)]
pub(crate) async fn trip(steps: Steps, person: String) -> Result<(String, [String; 4]), StepError> {
    let (hotel, visa) = futures::join!(steps.run("hotel", build), steps.child(visa(&person), "Peru".to_owned()));
    Ok((hotel?, visa?))
}

/// It starts over with the next month. Its second step then fails in the release.
#[remote(workflow)]
pub(crate) async fn rent(mut steps: Steps, month: u8) -> Result<(u8, [String; 2]), StepError> {
    if month == 1 {
        return steps.start_over(month + 1).await;
    }
    let billed = steps.retries(1, Duration::ZERO).run("bill", build).await?;
    let collect = |key| async {
        if BUILD == "release" {
            return Err(Refused("no funds".to_owned()));
        }
        build(key).await
    };
    Ok((month, [billed, steps.run("collect", collect).await?]))
}
