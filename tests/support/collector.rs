//! A mock OTLP/HTTP collector on loopback.

use std::{
    io::{self, BufRead, BufReader, Read, Write},
    net::TcpListener,
    path::Path,
    process::Command,
    sync::{mpsc, Arc},
};

use rustls::{pki_types::PrivatePkcs8KeyDer, ServerConfig, ServerConnection, StreamOwned};
use serde_json::Value;

use crate::processes::PATIENCE;

/// In place of a status: the collector waits until the client disconnects.
pub(crate) const NO_ANSWER: &str = "";

pub(crate) struct Export {
    head: Vec<String>,
    pub(crate) body: Vec<u8>,
}

impl Export {
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.head.iter().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }

    pub(crate) fn spans(&self) -> Vec<Value> {
        let request: Value = serde_json::from_slice(&self.body).unwrap();
        let scopes = request["resourceSpans"][0]["scopeSpans"].as_array().unwrap();
        scopes.iter().flat_map(|scope| scope["spans"].as_array().unwrap().clone()).collect()
    }
}

pub(crate) fn attribute<'a>(span: &'a Value, key: &str) -> &'a Value {
    &span["attributes"].as_array().unwrap().iter().find(|pair| pair["key"] == key).unwrap()["value"]
}

pub(crate) struct Collector {
    pub(crate) endpoint: String,
    exports: mpsc::Receiver<Export>,
}

impl Collector {
    /// Answers the first connections with `statuses`, and later ones with 200.
    pub(crate) fn http(statuses: &'static [&'static str]) -> Self {
        Self::start(statuses, None)
    }

    /// Writes its certificate to the file `certificate`.
    pub(crate) fn https(certificate: &Path) -> Self {
        let own = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        std::fs::write(certificate, own.cert.pem()).unwrap();
        let key = PrivatePkcs8KeyDer::from(own.signing_key.serialize_der());
        #[allow(deprecated, reason = "the nodes use this provider")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let builder = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
        let tls = builder.with_no_client_auth().with_single_cert(vec![own.cert.der().clone()], key.into());
        Self::start(&[], Some(Arc::new(tls.unwrap())))
    }

    fn start(statuses: &'static [&'static str], tls: Option<Arc<ServerConfig>>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = format!("{}://{}", if tls.is_some() { "https" } else { "http" }, listener.local_addr().unwrap());
        let (sender, exports) = mpsc::channel();
        std::thread::spawn(move || {
            for (number, stream) in listener.incoming().flatten().enumerate() {
                let status = statuses.get(number).unwrap_or(&"200 OK");
                let _ = match tls.clone() {
                    Some(tls) => serve(StreamOwned::new(ServerConnection::new(tls).unwrap(), stream), status, &sender),
                    None => serve(stream, status, &sender),
                };
            }
        });
        Self { endpoint, exports }
    }

    /// Makes a program export here, without the settings of this process.
    pub(crate) fn receive_from(&self, program: &mut Command) {
        for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("OTEL_")) {
            program.env_remove(name);
        }
        program.env("OTEL_EXPORTER_OTLP_ENDPOINT", &self.endpoint).env("NO_PROXY", "*");
    }

    pub(crate) fn next(&self) -> Export {
        let export = self.exports.recv_timeout(PATIENCE).unwrap();
        assert_eq!(export.head[0], "POST /v1/traces HTTP/1.1");
        export
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.exports.try_recv().is_err()
    }
}

fn serve(stream: impl Read + Write, status: &str, exports: &mpsc::Sender<Export>) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    let head = stream.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let mut export = Export { head, body: Vec::new() };
    let Some(len) = export.header("content-length") else { return Ok(()) };
    export.body = vec![0; len.parse().unwrap()];
    stream.read_exact(&mut export.body)?;
    let _ = exports.send(export);
    if status == NO_ANSWER {
        return stream.read_to_end(&mut Vec::new()).map(drop);
    }
    write!(stream.get_mut(), "HTTP/1.1 {status}\r\ncontent-length: 0\r\nconnection: close\r\n\r\n")?;
    stream.get_mut().flush()
}
