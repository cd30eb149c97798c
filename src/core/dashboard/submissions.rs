//! The routes of submissions: an upload, and the log.

use std::time::Duration;

use actinic_actors::{node::submissions::package::UPLOAD_BYTES_MAX, state::submission::LogStart};
use actix_web::{
    http::{header, StatusCode},
    web, HttpRequest,
};
use bytes::Bytes;
use futures::StreamExt;
use serde_json::{json, Value};
use tokio::sync::mpsc;

use super::{
    deadline,
    routes::{reject, Rejection},
};
use crate::state::{NewSubmission, Row, State};

/// The time limit for each part of an upload, and then for the answer.
const PART_MAX: Duration = Duration::from_secs(120);

fn pairs_of(query: &str) -> Result<Vec<(String, String)>, Rejection> {
    match web::Query::<Vec<(String, String)>>::from_query(query) {
        Ok(web::Query(pairs)) => Ok(pairs),
        Err(error) => reject(StatusCode::BAD_REQUEST, &error.to_string()),
    }
}

fn submission_of(query: &str) -> Result<NewSubmission, Rejection> {
    let pairs = pairs_of(query)?;
    let words = pairs.iter().filter(|(name, _)| name == "arg").map(|(_, word)| word);
    let mut submission = NewSubmission::new(words);
    for (name, value) in &pairs {
        submission = match name.as_str() {
            "arg" => submission,
            "env" if let Some((variable, text)) = value.split_once('=') => submission.env(variable, text),
            "label" if let Some((key, condition)) = value.split_once('=') => submission.label_selector(key, condition),
            "retries" if let Ok(retries) = value.parse() => submission.retries(retries),
            _ => {
                let why =
                    format!("invalid parameter '{name}'; use arg=WORD, env=NAME=VALUE, label=KEY=VALUE and retries=N");
                return reject(StatusCode::BAD_REQUEST, &why);
            }
        };
    }
    Ok(submission)
}

/// Submits a program. The body of the request is the program's working folder, as a tar archive.
pub(super) async fn submit(state: State, request: &HttpRequest, mut body: web::Payload) -> Result<Value, Rejection> {
    let submission = submission_of(request.query_string())?;
    if let Some(length) = request.headers().get(header::CONTENT_LENGTH)
        && let Ok(length) = length.to_str()
        && let Ok(announced_bytes) = length.parse::<u64>()
        && announced_bytes > UPLOAD_BYTES_MAX
    {
        return reject(StatusCode::PAYLOAD_TOO_LARGE, &format!("an upload has at most {} GiB", UPLOAD_BYTES_MAX >> 30));
    }
    // `None` marks the end of the body, so that a truncated body starts no submission.
    let (parts, mut received) = mpsc::channel::<Option<Bytes>>(4);
    let submitted = web::block(move || {
        state.submit_archive(submission, &mut |archive| {
            while let Some(part) = received.blocking_recv() {
                let Some(bytes) = part else { return Ok(()) };
                archive.write_all(&bytes)?;
            }
            Err(std::io::ErrorKind::UnexpectedEof.into())
        })
    });
    // The end of the body arrives as `Ok(None)`, and is sent, too. A read error ends the loop without that mark.
    while let Ok(part) = body.next().await.transpose() {
        deadline::extend(request, PART_MAX);
        let is_last = part.is_none();
        let sent = parts.send(part).await;
        if sent.is_err() || is_last {
            break;
        }
    }
    drop(parts);
    match submitted.await {
        Ok(row) => Ok(row?.to_json()),
        Err(error) => reject(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string()),
    }
}

/// Returns the part of a submission's output that `query` selects. This function blocks.
pub(super) fn log(state: &State, id: &str, query: &str) -> Result<Value, Rejection> {
    let pairs = pairs_of(query)?;
    let parameters: Vec<_> = pairs.iter().map(|(name, value)| (name.as_str(), value.parse())).collect();
    let from = match parameters[..] {
        [] => LogStart::Offset(0),
        [("from", Ok(offset))] => LogStart::Offset(offset),
        [("tail", Ok(bytes))] => LogStart::Tail(bytes),
        _ => return reject(StatusCode::BAD_REQUEST, "give from=OFFSET or tail=BYTES"),
    };
    // Fails if there is no such submission.
    state.submission(id)?;
    let log = state.log_part(id, from)?;
    // A character that is cut off at the end is held back for the next part.
    let invalid_end = match log.bytes.utf8_chunks().last() {
        Some(chunk) => chunk.invalid(),
        None => &[],
    };
    let is_cut = std::str::from_utf8(invalid_end).is_err_and(|error| error.error_len().is_none());
    let held_back = if is_cut { invalid_end.len() } else { 0 };
    let bytes = &log.bytes[..log.bytes.len() - held_back];
    Ok(json!({ "start": log.start, "end": log.start + bytes.len() as u64, "text": String::from_utf8_lossy(bytes) }))
}
