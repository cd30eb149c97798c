//! A durable class and a workflow. Their results show whether the release or this build has computed them.

use actinic::{
    entity::call_id,
    prelude::*,
    workflow::{StepError, Steps},
};
use serde::{Deserialize, Serialize};

use crate::BUILD;

pub(crate) const CENTURY: Duration = Duration::from_secs(100 * 365 * 86_400);
pub(crate) const SECRET: &str = "a secret that serves only tests";

#[derive(Debug, PartialEq, Serialize, Deserialize, thiserror::Error)]
#[error("refused: {0}")]
pub(crate) struct Refused(pub(crate) String);

#[remote(durable)]
#[derive(Serialize, Deserialize)]
pub(crate) struct Diary {
    lines: Vec<String>,
    /// `Some(None)` needs version 2 of values.
    mark: Option<Option<u8>>,
}

#[remote]
impl Diary {
    fn new(_owner: String) -> Self {
        Self { lines: Vec::new(), mark: None }
    }

    fn note(&mut self, text: String, mark: Option<Option<u8>>) -> String {
        self.lines.push(text);
        self.mark = mark;
        BUILD.to_owned()
    }

    fn refuse(&mut self) -> Result<(), Refused> {
        Err(Refused(BUILD.to_owned()))
    }

    /// The release sets this message aside, with the id of its call in the error.
    #[remote(max_attempts = 1)]
    async fn note_id(&mut self, mark: Option<Option<u8>>) -> Result<(), Refused> {
        if BUILD == "release" {
            return Err(Refused(call_id().unwrap()));
        }
        self.note(call_id().unwrap(), mark);
        Ok(())
    }

    fn end_process(&mut self) {
        if BUILD == "release" {
            std::process::exit(0);
        }
    }

    fn read(&self) -> (Vec<String>, Option<Option<u8>>) {
        (self.lines.clone(), self.mark)
    }
}

#[remote(workflow)]
pub(crate) async fn order(mut steps: Steps, item: String) -> Result<[String; 4], StepError> {
    let build = |_key| async { Ok::<_, Refused>(BUILD.to_owned()) };
    let charged = steps.run("charge", build).await?;
    let address = steps.signal("address", CENTURY).await?.unwrap();
    Ok([item, charged, address, steps.run("ship", build).await?])
}
