//! The real routes on simulated replicas that crash, pause, drain and lose their storage.

use std::{collections::BTreeMap, pin::pin, sync::Arc};

use actinic::{
    entity::{retry_message, Store},
    prelude::*,
    simulation::Simulation,
    web::Requests,
    Data,
};
use actix_web::{
    test::{init_service, read_body, try_call_service, TestRequest},
    web::Bytes,
    App,
};
use agents::{
    conversation::{conversation, Event},
    model::{Message, Model, Tokens},
    routes::{routes, run_of},
    upload::{upload, Indexed},
};
use futures::{
    future::{join, select, BoxFuture, Either},
    stream, StreamExt,
};
use tokio::time::sleep;

const PAGES: usize = 6;

/// Repeats the last line of its instructions, or a command of the user. One answer in five breaks off.
struct Parrot;

impl Model for Parrot {
    fn answer(&self, messages: Vec<Message>) -> BoxFuture<'_, anyhow::Result<Tokens>> {
        let said = &messages.last().unwrap().content;
        let answer = if said.starts_with("DELETE") { said } else { messages[0].content.lines().last().unwrap() };
        let mut tokens: Vec<_> = answer.split_inclusive(' ').map(|token| Ok(token.to_owned())).collect();
        if actinic::random(0..5) == 0 {
            tokens.insert(1, Err(anyhow::anyhow!("the connection is lost")));
        }
        let slowly = stream::iter(tokens).then(async |token| {
            sleep(Duration::from_millis(400)).await;
            token
        });
        Box::pin(async { Ok(slowly.boxed()) })
    }
}

/// Repeats a request until it succeeds.
async fn send(sim: &Simulation, request: impl Fn() -> TestRequest) -> Bytes {
    let attempt = async || {
        let app = init_service(App::new().wrap(Requests::new(&Runtime::current().unwrap())).configure(routes)).await;
        let response = try_call_service(&app, request().to_request()).await.map_err(|error| error.to_string())?;
        if !response.status().is_success() {
            return Err(response.status().to_string());
        }
        Ok(read_body(response).await)
    };
    sim.until_ok(attempt).await
}

async fn post(sim: &Simulation, path: &str, key: &str, body: serde_json::Value) {
    send(sim, || TestRequest::post().uri(path).insert_header(("idempotency-key", key)).set_json(&body)).await;
}

/// Reads a topic up to a message, and continues at its offset after each fault, as a browser does.
async fn follow<T: Data>(
    sim: &Simulation,
    topic: impl Fn() -> actinic::topic::DurableTopic<T>,
    seen: &mut Vec<T>,
    is_last: impl Fn(&T) -> bool,
) {
    loop {
        let offset = seen.len() as u64;
        let next = async || anyhow::Ok(topic().replay(offset)?.next().await.ok_or(anyhow::anyhow!("it drains"))??);
        seen.push(sim.until_ok(next).await);
        if seen.last().is_some_and(&is_last) {
            return;
        }
    }
}

async fn documents(sim: &Simulation, tenant: &str) -> BTreeMap<String, usize> {
    serde_json::from_slice(&send(sim, || TestRequest::get().uri(&format!("/{tenant}/documents"))).await).unwrap()
}

/// Uploads a document, asks about it, and lets the model delete it.
async fn visit(sim: &Simulation, tenant: &str, approves: bool) -> Vec<Event> {
    let pages: Vec<_> = (0..PAGES).map(|page| format!("page{page} of {tenant} is about tea")).collect();
    send(sim, || TestRequest::put().uri(&format!("/{tenant}/uploads/1/notes")).set_payload(pages.join("\n\n"))).await;
    let mut progress = Vec::new();
    follow(sim, || run_of(upload, tenant, "1").topic(), &mut progress, |last: &Indexed| last.done == PAGES).await;
    assert_eq!(progress, (1..=PAGES).map(|done| Indexed { done, pages: PAGES }).collect::<Vec<_>>());
    while documents(sim, tenant).await.get("notes") != Some(&PAGES) {
        sleep(Duration::from_secs(1)).await;
    }

    let path = format!("/{tenant}/conversations/1");
    let topic = || run_of(conversation, tenant, "1").topic();
    let mut events = Vec::new();
    post(sim, &path, &format!("{tenant} 1"), "What is on page3?".into()).await;
    post(sim, &path, &format!("{tenant} 2"), "DELETE notes".into()).await;
    follow(sim, topic, &mut events, |last| matches!(last, Event::Question { .. })).await;
    let Some(Event::Question { id, .. }) = events.last().cloned() else { unreachable!() };
    assert_eq!(documents(sim, tenant).await.get("notes"), Some(&PAGES), "the tool has run before its approval");
    post(sim, &format!("{path}/approvals/{id}"), &format!("{tenant} 3"), approves.into()).await;
    follow(sim, topic, &mut events, |last| matches!(last, Event::Deleted(_) | Event::Kept(_))).await;

    let answers: Vec<_> = crate::answers(&events).into_iter().map(|(answer, _)| answer).collect();
    assert_eq!(answers, [&pages[3], "DELETE notes"]);
    events
}

/// Five crashes in a row set a message aside, since it may have caused them. Each hour, an operator retries such messages.
async fn retry_messages(sim: &Simulation) {
    let retry = async || {
        let messages: Vec<_> = Store::of(&Runtime::current()?)?.messages().collect::<Result<_, _>>()?;
        for message in messages.into_iter().filter(|message| message.is_set_aside) {
            assert!(message.error.as_ref().is_some_and(|error| error.contains("crashes")), "{:?}", message.error);
            retry_message(&message.id).await?;
        }
        anyhow::Ok(())
    };
    loop {
        sleep(Duration::from_secs(3_600)).await;
        sim.until_ok(retry).await;
    }
}

#[actinic::test(seeds = 30)]
async fn each_page_and_token_arrives_under_faults(sim: Simulation) {
    sim.provide::<dyn Model>(Arc::new(Parrot));
    let visits = pin!(join(visit(&sim, "ada", true), visit(&sim, "bob", false)));
    let (of_ada, of_bob) = match select(visits, pin!(retry_messages(&sim))).await {
        Either::Left((events, _)) => events,
        Either::Right(_) => unreachable!("the operator never ends"),
    };
    sim.heal().await;
    assert_eq!(of_ada.last(), Some(&Event::Deleted("notes".to_owned())));
    assert_eq!(of_bob.last(), Some(&Event::Kept("notes".to_owned())));
    assert_eq!(documents(&sim, "ada").await, BTreeMap::new());
    assert_eq!(documents(&sim, "bob").await, BTreeMap::from([("notes".to_owned(), PAGES)]));

    // The stream of a finished upload is whole, and ends.
    let stream = send(&sim, || TestRequest::get().uri("/ada/uploads/1/events")).await;
    let stream = String::from_utf8_lossy(&stream);
    assert!(stream.matches("\"done\"").count() == PAGES && stream.contains("event: end"), "{stream}");

    // The events end with their runs.
    sleep(Duration::from_secs(10 * 86_400)).await;
    let ends = async || {
        let of_upload = run_of(upload, "ada", "1").topic::<Indexed>().end().await?;
        Ok::<_, TaskError>([of_upload, run_of(conversation, "ada", "1").topic::<Event>().end().await?])
    };
    assert_eq!(sim.until_ok(ends).await, [0, 0]);
}
