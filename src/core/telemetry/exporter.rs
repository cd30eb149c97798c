//! Configures `opentelemetry-otlp` from the environment, and gives it an HTTP client.
//!
//! That crate encodes, compresses and retries. It ignores invalid variables, so they are checked here. Its own HTTP clients would add
//! `reqwest`, `hyper` and a second crypto library.

use std::{fmt::Display, fs, io, time::Duration};

use actinic_actors::{
    environment::variable,
    report::{warn, warn_once},
};
use opentelemetry_http::{Bytes, HttpClient, HttpError, Request, Response};
use opentelemetry_otlp::{
    Protocol, SpanExporter, WithExportConfig, WithHttpConfig, OTEL_EXPORTER_OTLP_TIMEOUT_DEFAULT,
};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceResponse;
use prost::Message;
use ureq::{
    http::{HeaderName, HeaderValue, Uri},
    tls::{parse_pem, Certificate, PemItem, RootCerts, TlsConfig},
    Agent,
};

/// The exporter that the variables describe. `None` without an endpoint, or if the SDK or its traces are disabled.
pub(super) fn from_env() -> io::Result<Option<SpanExporter>> {
    let is_set_to = |name, expected| variable(name).is_some_and(|value| value.eq_ignore_ascii_case(expected));
    if is_set_to("OTEL_SDK_DISABLED", "true") || is_set_to("OTEL_TRACES_EXPORTER", "none") {
        return Ok(None);
    }
    let Some(is_https) = setting("ENDPOINT", is_https_url)? else { return Ok(None) };
    let protocol = match setting("PROTOCOL", parse_protocol) {
        Ok(protocol) => protocol.unwrap_or(Protocol::HttpJson),
        // This is only a warning, since a deployment often sets this variable for all its programs.
        Err(error) => {
            warn_once(&format!("{error}. Spans are sent as http/json"));
            Protocol::HttpJson
        }
    };
    setting("COMPRESSION", check_compression)?;
    setting("HEADERS", check_headers)?;
    let timeout_ms = setting("TIMEOUT", |ms| ms.parse::<u32>().map_err(|_| "use a number of milliseconds"))?;
    let timeout = match timeout_ms {
        None => OTEL_EXPORTER_OTLP_TIMEOUT_DEFAULT,
        // Zero means no limit.
        Some(0) => Duration::from_millis(u32::MAX.into()),
        Some(ms) => Duration::from_millis(ms.into()),
    };
    let provider = actinic_actors::net::tls::provider().map_err(io::Error::other)?;
    let roots = if is_https { roots()? } else { RootCerts::new_with_certs(&[]) };
    let tls = TlsConfig::builder().unversioned_rustls_crypto_provider(provider).root_certs(roots).build();
    // A redirect would take the credentials in the headers to another host.
    let config = Agent::config_builder().max_redirects(0).http_status_as_error(false).timeout_global(Some(timeout));
    let agent = config.tls_config(tls).build().into();
    let exporter = SpanExporter::builder()
        .with_http()
        .with_http_client(CollectorClient(agent))
        .with_protocol(protocol)
        .with_timeout(timeout);
    exporter.build().map(Some).map_err(io::Error::other)
}

/// Parses the trace-specific variable with this suffix, or else the general variable. An error names the variable.
fn setting<T, E: Display>(suffix: &str, parse: impl FnOnce(&str) -> Result<T, E>) -> io::Result<Option<T>> {
    for name in [format!("OTEL_EXPORTER_OTLP_TRACES_{suffix}"), format!("OTEL_EXPORTER_OTLP_{suffix}")] {
        if let Some(value) = variable(&name).filter(|value| !value.is_empty()) {
            let value = value.to_string_lossy();
            let parsed = parse(&value).map_err(|why| io::Error::other(format!("{name}: {why}")))?;
            return Ok(Some(parsed));
        }
    }
    Ok(None)
}

fn is_https_url(endpoint: &str) -> Result<bool, &'static str> {
    let uri = endpoint.parse::<Uri>().ok();
    match uri.as_ref().and_then(Uri::scheme_str) {
        Some("https") => Ok(true),
        Some("http") => Ok(false),
        _ => Err("use a URL that begins with http:// or https://"),
    }
}

fn parse_protocol(name: &str) -> Result<Protocol, String> {
    match name.to_ascii_lowercase().as_str() {
        "http/json" => Ok(Protocol::HttpJson),
        "http/protobuf" => Ok(Protocol::HttpBinary),
        _ => Err(format!("{name} is not supported; use http/protobuf or http/json, usually on port 4318")),
    }
}

fn check_compression(name: &str) -> Result<(), String> {
    match name.to_ascii_lowercase().as_str() {
        "gzip" | "none" => Ok(()),
        _ => Err(format!("{name} is not supported; use gzip or none")),
    }
}

/// The error omits the text of the headers, which can contain a credential.
fn check_headers(headers: &str) -> Result<(), &'static str> {
    let mut pairs = headers.split(',').map(str::trim).filter(|pair| !pair.is_empty());
    if pairs.all(is_valid_header) {
        Ok(())
    } else {
        Err("use NAME=VALUE,NAME=VALUE")
    }
}

fn is_valid_header(pair: &str) -> bool {
    let Some((name, value)) = pair.split_once('=') else { return false };
    name.trim().parse::<HeaderName>().is_ok() && value.parse::<HeaderValue>().is_ok()
}

fn refuse_client_certificate(_path: &str) -> Result<(), &'static str> {
    Err("client certificates are not supported; use a local collector")
}

fn roots() -> io::Result<RootCerts> {
    setting("CLIENT_CERTIFICATE", refuse_client_certificate)?;
    let configured =
        setting("CERTIFICATE", |path| read_roots(path).map_err(|error| format!("cannot read {path}: {error}")))?;
    if let Some(roots) = configured {
        return Ok(roots);
    }
    let system = rustls_native_certs::load_native_certs().certs;
    if system.is_empty() {
        return Err(io::Error::other("this system has no root certificates; set OTEL_EXPORTER_OTLP_CERTIFICATE"));
    }
    Ok(system.iter().map(|der| Certificate::from_der(der).to_owned()).into())
}

fn read_roots(path: &str) -> Result<RootCerts, HttpError> {
    let mut roots = Vec::new();
    let pem = fs::read(path)?;
    for item in parse_pem(&pem) {
        let item = item?;
        if let PemItem::Certificate(root) = item {
            roots.push(root);
        }
    }
    if roots.is_empty() {
        return Err("it has no certificate in PEM format".into());
    }
    Ok(roots.into())
}

#[derive(Debug)]
struct CollectorClient(Agent);

#[async_trait::async_trait]
impl HttpClient for CollectorClient {
    /// The batch processor calls this on a thread of its own, so it may block.
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let sent = self.0.run(request.map(Vec::<u8>::from));
        let response = sent.inspect_err(|error| warn(&format!("cannot send spans to the OTLP collector: {error}")))?;
        if !response.status().is_success() {
            warn(&format!("the OTLP collector has refused spans with the status {}", response.status()));
        }
        // An unreadable body is ignored, and only the status counts: a retry would duplicate the spans.
        let response = response.map(|mut body| Bytes::from(body.read_to_vec().unwrap_or_default()));
        if let Some((spans @ 1.., reason)) = rejected_spans(response.body()) {
            warn(&format!("the OTLP collector has rejected {spans} spans: {reason:?}"));
        }
        Ok(response)
    }
}

/// The count and the reason in the field `partialSuccess` of a collector's answer, in either protocol.
fn rejected_spans(body: &[u8]) -> Option<(i64, String)> {
    let Ok(json) = serde_json::from_slice::<serde_json::Value>(body) else {
        let partial = ExportTraceServiceResponse::decode(body).ok()?.partial_success?;
        return Some((partial.rejected_spans, partial.error_message));
    };
    let partial = &json["partialSuccess"];
    // The JSON of Protocol Buffers has a 64-bit integer as a number or as a text.
    let spans = partial["rejectedSpans"].to_string().trim_matches('"').parse().ok()?;
    Some((spans, partial["errorMessage"].as_str().unwrap_or_default().to_owned()))
}

#[cfg(test)]
mod tests {
    use super::rejected_spans;

    #[test]
    fn rejected_spans_are_read_in_both_protocols() {
        let json = br#"{"partialSuccess": {"rejectedSpans": "2", "errorMessage": "old"}}"#;
        for body in [&json[..], b"\x0a\x07\x08\x02\x12\x03old"] {
            assert_eq!(rejected_spans(body), Some((2, "old".to_owned())));
        }
        assert_eq!([rejected_spans(b"{}"), rejected_spans(b"")], [None, None]);
    }
}
