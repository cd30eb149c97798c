//! A conversation: the model answers from the tenant's documents, and may delete one if the user approves.

use actinic::{
    prelude::*,
    topic::DurableTopic,
    workflow::{StepError, Steps},
};
use futures::TryStreamExt;
use serde::{Deserialize, Serialize};

use crate::{
    library::Library,
    model::{model, Message},
};

const DAY: Duration = Duration::from_secs(86_400);
/// The number of earlier messages that the model gets.
const HISTORY_MAX: usize = 20;
const INSTRUCTIONS: &str = "Answer briefly. If the user asks to delete a document, answer only `DELETE` and its name.";

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Event {
    /// A token of an answer. After a crash the model begins again, so a client shows only the tokens of the latest draft.
    Token {
        draft: String,
        text: String,
    },
    Answer(String),
    /// The model wants to delete a document. The id is new for each question, so no approval can precede its question.
    Question {
        id: String,
        document: String,
    },
    Deleted(String),
    Kept(String),
}

/// Ends when the user has been silent for a week. A day later, the run and its events are deleted.
#[remote(workflow, retention = DAY)]
pub async fn conversation(mut steps: Steps, tenant: String) -> Result<(), StepError> {
    steps.time_limit(Duration::from_secs(300));
    let events = steps.topic::<Event>();
    let mut history = Vec::new();
    while let Some(said) = steps.signal::<String>("say", 7 * DAY).await? {
        let page = steps.run("search", |_| Library::of(&tenant).best_page(&said)).await?;
        history.drain(..history.len().saturating_sub(HISTORY_MAX));
        history.push(Message::new("user", said));
        let system = Message::new("system", format!("{INSTRUCTIONS}\n\n{}", page.unwrap_or_default()));
        let prompt = [&[system], &history[..]].concat();
        let answer = steps.run("answer", |_| stream_answer(prompt, &events)).await?;
        steps.run("show", |_| events.publish(Event::Answer(answer.clone()))).await?;
        if let Some(document) = answer.strip_prefix("DELETE ") {
            delete_if_approved(&steps, &tenant, document.trim().to_owned()).await?;
        }
        history.push(Message::new("assistant", answer));
    }
    Ok(())
}

async fn stream_answer(prompt: Vec<Message>, events: &DurableTopic<Event>) -> anyhow::Result<String> {
    let draft = actinic::new_id();
    let mut answer = String::new();
    let mut tokens = model()?.answer(prompt).await?;
    while let Some(text) = tokens.try_next().await? {
        answer += &text;
        events.publish(Event::Token { draft: draft.clone(), text });
    }
    tracing::info!(bytes = answer.len(), "the model has answered");
    Ok(answer)
}

async fn delete_if_approved(steps: &Steps, tenant: &str, document: String) -> Result<(), StepError> {
    let events = steps.topic::<Event>();
    let id = actinic::new_id();
    steps.run("ask", |_| events.publish(Event::Question { id: id.clone(), document: document.clone() })).await?;
    let is_approved = steps.signal(&format!("approve {id}"), DAY).await? == Some(true);
    let is_deleted = is_approved && steps.run("delete", |_| Library::of(tenant).remove(&document)).await?;
    let outcome = if is_deleted { Event::Deleted(document) } else { Event::Kept(document) };
    steps.run("report", |_| events.publish(outcome)).await
}
