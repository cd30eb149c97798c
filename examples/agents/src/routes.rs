//! The routes. Each begins with the tenant; a real service takes it from the client's credentials instead.

use actinic::{web, workflow::Run, Data};
use actix_web::{
    web::{get, post, put, Json, Path, ServiceConfig},
    HttpRequest, HttpResponse,
};
use tracing::instrument;

use crate::{
    conversation::{conversation, Event},
    library::Library,
    upload::{upload, Indexed, Upload},
};

pub fn routes(config: &mut ServiceConfig) {
    config
        .route(
            "/{tenant}/documents",
            get().to(|tenant: Path<String>| web::json(Library::of(tenant.as_str()).documents())),
        )
        .route("/{tenant}/uploads/{id}/{name}", put().to(start_upload))
        .route("/{tenant}/uploads/{id}", get().to(upload_status))
        .route("/{tenant}/uploads/{id}/events", get().to(upload_events))
        .route("/{tenant}/uploads/{id}/cancel", post().to(cancel_upload))
        .route("/{tenant}/conversations/{id}", post().to(say))
        .route("/{tenant}/conversations/{id}", get().to(conversation_status))
        .route("/{tenant}/conversations/{id}/events", get().to(conversation_events))
        .route("/{tenant}/conversations/{id}/approvals/{question}", post().to(approve))
        .route("/ready", get().to(web::ready));
}

/// A tenant, and the id that its client has chosen for an upload or a conversation.
type Ids = Path<(String, String)>;

/// The run of a tenant. Its tasks take turns with those of other tenants.
pub fn run_of<I: Data, T: Data>(workflow: fn(String) -> Run<I, T>, tenant: &str, id: &str) -> Run<I, T> {
    workflow(format!("{tenant:?} {id}")).fairness_key(tenant)
}

#[instrument(skip(text))]
async fn start_upload(path: Path<(String, String, String)>, text: String) -> web::Result<Json<()>> {
    let (tenant, id, name) = path.into_inner();
    web::json(run_of(upload, &tenant, &id).start(Upload { tenant, name, text })).await
}

async fn upload_status(ids: Ids) -> web::Result<HttpResponse> {
    let (tenant, id) = ids.into_inner();
    Ok(HttpResponse::Ok().json(run_of(upload, &tenant, &id).status().await?))
}

async fn upload_events(request: HttpRequest, ids: Ids) -> web::Result<HttpResponse> {
    let (tenant, id) = ids.into_inner();
    web::topic_events_from(&request, &run_of(upload, &tenant, &id).topic::<Indexed>(), 0).await
}

async fn cancel_upload(ids: Ids) -> web::Result<Json<()>> {
    let (tenant, id) = ids.into_inner();
    web::json(run_of(upload, &tenant, &id).cancel()).await
}

/// With an `Idempotency-Key`, a client can repeat this request.
#[instrument(skip(said))]
async fn say(ids: Ids, said: Json<String>) -> web::Result<Json<()>> {
    let (tenant, id) = ids.into_inner();
    let run = run_of(conversation, &tenant, &id);
    run.start(tenant).await?;
    web::json(run.signal("say", said.into_inner())).await
}

async fn conversation_status(ids: Ids) -> web::Result<HttpResponse> {
    let (tenant, id) = ids.into_inner();
    Ok(HttpResponse::Ok().json(run_of(conversation, &tenant, &id).status().await?))
}

async fn conversation_events(request: HttpRequest, ids: Ids) -> web::Result<HttpResponse> {
    let (tenant, id) = ids.into_inner();
    web::topic_events_from(&request, &run_of(conversation, &tenant, &id).topic::<Event>(), 0).await
}

#[instrument]
async fn approve(path: Path<(String, String, String)>, is_approved: Json<bool>) -> web::Result<Json<()>> {
    let (tenant, id, question) = path.into_inner();
    web::json(run_of(conversation, &tenant, &id).signal(&format!("approve {question}"), is_approved.into_inner())).await
}
