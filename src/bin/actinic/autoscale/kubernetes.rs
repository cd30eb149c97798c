//! Runs instances as pods, with four kinds of requests to the API server of Kubernetes. All requests block.
//!
//! A pod is owned by its `PodTemplate`. So Kubernetes removes the pod with the template, and the autoscalers of two clusters can share
//! a namespace and the names of their kinds.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use actinic_actors::{
    autoscaler::{is_dns_label, Instance},
    protocol::INSTANCE_LABEL,
};
use serde_json::{json, Value};
use ureq::{
    http::{Method, Request, StatusCode},
    tls::{parse_pem, PemItem, RootCerts, TlsConfig},
    Agent,
};

use super::config::{KindConfig, KubernetesConfig};

const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const TIMEOUT: Duration = Duration::from_secs(30);
const ANSWER_BYTES_MAX: u64 = 64 << 20;

/// A pod of the autoscaler. If the pod has ended, the text gives the reason.
pub(super) type ListedPod = (Instance, Option<String>);

pub(super) struct Kubernetes {
    agent: Agent,
    /// The URL of the namespace.
    base: String,
    token_file: PathBuf,
    /// The name of the `PodTemplate` of each kind.
    templates: BTreeMap<String, String>,
}

/// Reads a file and trims its text. An error advises the user to set the configuration key `key`.
fn read(path: &Path, key: &str) -> Result<String, String> {
    match fs::read_to_string(path) {
        Ok(text) => Ok(text.trim().to_owned()),
        Err(error) => Err(format!("cannot read {}: {error}; set provider.kubernetes.{key}", path.display())),
    }
}

/// The URL of the API server as seen from this pod.
fn server_of_this_pod() -> Option<String> {
    let host = std::env::var("KUBERNETES_SERVICE_HOST").ok()?;
    let port = std::env::var("KUBERNETES_SERVICE_PORT").ok()?;
    Some(if host.contains(':') { format!("https://[{host}]:{port}") } else { format!("https://{host}:{port}") })
}

fn read_roots(path: &Path) -> Result<RootCerts, String> {
    let pem = read(path, "ca_file")?;
    let certificates = parse_pem(pem.as_bytes()).filter_map(|item| match item {
        Ok(PemItem::Certificate(certificate)) => Some(certificate),
        _ => None,
    });
    let certificates: Vec<_> = certificates.collect();
    if certificates.is_empty() {
        return Err(format!("{} has no certificate in PEM format", path.display()));
    }
    Ok(certificates.into())
}

/// The `given` file, or the file `name` of this pod's service account.
fn account_file(given: Option<&Path>, name: &str) -> PathBuf {
    match given {
        Some(path) => path.to_owned(),
        None => Path::new(SERVICE_ACCOUNT).join(name),
    }
}

impl Kubernetes {
    pub(super) fn new(config: &KubernetesConfig, kinds: &BTreeMap<String, KindConfig>) -> Result<Self, String> {
        let server = config.server.clone().or_else(server_of_this_pod);
        let server =
            server.ok_or("this is no pod, since KUBERNETES_SERVICE_HOST is unset; set provider.kubernetes.server")?;
        let roots = match server.split_once("://") {
            Some(("https", _)) => read_roots(&account_file(config.ca_file.as_deref(), "ca.crt"))?,
            Some(("http", _)) => RootCerts::new_with_certs(&[]),
            _ => return Err(format!("provider.kubernetes.server: '{server}' does not begin with https:// or http://")),
        };
        let namespace = match &config.namespace {
            Some(namespace) => namespace.clone(),
            None => read(&account_file(None, "namespace"), "namespace")?,
        };
        if !is_dns_label(&namespace) {
            return Err(format!("provider.kubernetes.namespace: '{namespace}' is no valid name"));
        }
        #[allow(deprecated, reason = "the other provider of rustls, aws-lc, is a large build in C")]
        let tls = TlsConfig::builder()
            .unversioned_rustls_crypto_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .root_certs(roots);
        // A proxy or a redirect would take the token to another host.
        let agent_config = Agent::config_builder()
            .proxy(None)
            .max_redirects(0)
            .http_status_as_error(false)
            .timeout_global(Some(TIMEOUT))
            .tls_config(tls.build())
            .build();
        let mut templates = BTreeMap::new();
        for (name, kind) in kinds {
            if let Some(template) = &kind.template {
                templates.insert(name.clone(), template.clone());
            }
        }
        Ok(Self {
            agent: agent_config.into(),
            base: format!("{}/api/v1/namespaces/{namespace}", server.trim_end_matches('/')),
            token_file: account_file(config.token_file.as_deref(), "token"),
            templates,
        })
    }

    /// Returns the body of a successful answer. The deletion of a missing object succeeds.
    fn request(&self, method: &Method, path: &str, body: Option<&Value>) -> Result<Value, String> {
        let url = format!("{}/{path}", self.base);
        let failed = |why: &dyn std::fmt::Display| format!("{method} {url}: {why}");
        // The file is read for each request, since the kubelet replaces the token before it expires.
        let token = read(&self.token_file, "token_file")?;
        let request = Request::builder().method(method).uri(&url).header("Authorization", format!("Bearer {token}"));
        let sent = match body {
            Some(body) => {
                let request = request.header("Content-Type", "application/json");
                let request = request.body(body.to_string()).map_err(|error| failed(&error))?;
                self.agent.run(request)
            }
            None => {
                let request = request.body(()).map_err(|error| failed(&error))?;
                self.agent.run(request)
            }
        };
        let mut response = sent.map_err(|error| failed(&error))?;
        let status = response.status();
        let bytes = response.body_mut().with_config().limit(ANSWER_BYTES_MAX).read_to_vec();
        let bytes = bytes.map_err(|error| failed(&error))?;
        if method == Method::DELETE && status == StatusCode::NOT_FOUND {
            return Ok(Value::Null);
        }
        let answer = serde_json::from_slice::<Value>(&bytes);
        if status.is_success() {
            return answer.map_err(|error| failed(&error));
        }
        match answer {
            Ok(answer) => {
                let message = answer["message"].as_str().unwrap_or_default();
                Err(failed(&format!("{status}: {message}")))
            }
            Err(_) => Err(failed(&status)),
        }
    }

    /// Creates the pod. `args` are appended to the arguments of the template's first container.
    pub(super) fn create(&self, instance: &Instance, args: &[String]) -> Result<(), String> {
        let name = &self.templates[&instance.kind];
        let template = self.request(&Method::GET, &format!("podtemplates/{name}"), None)?;
        let pod =
            pod_of(&template, instance, args).ok_or_else(|| format!("the PodTemplate {name} has no container"))?;
        self.request(&Method::POST, "pods", Some(&pod)).map(drop)
    }

    pub(super) fn delete(&self, instance: &Instance) -> Result<(), String> {
        self.request(&Method::DELETE, &format!("pods/{}", instance.name), None).map(drop)
    }

    /// The pods of the configured kinds, except those that are being deleted.
    pub(super) fn list(&self) -> Result<Vec<ListedPod>, String> {
        let path = format!("pods?labelSelector={}", INSTANCE_LABEL.replace('/', "%2F"));
        let list = self.request(&Method::GET, &path, None)?;
        let Some(pods) = list["items"].as_array() else { return Ok(Vec::new()) };
        Ok(pods.iter().filter_map(|pod| self.listed_pod(pod)).collect())
    }

    /// Returns `None` if the pod does not belong to this autoscaler, or is being deleted.
    fn listed_pod(&self, pod: &Value) -> Option<ListedPod> {
        let metadata = &pod["metadata"];
        let labels = serde_json::from_value(metadata["labels"].clone()).ok()?;
        let instance = Instance::of_labels(&labels)?;
        let template = self.templates.get(&instance.kind)?;
        let mut owners = metadata["ownerReferences"].as_array().into_iter().flatten();
        let has_other_owner = owners.any(|owner| owner["name"] != *template);
        let is_own = metadata["name"] == instance.name && !has_other_owner;
        let is_being_deleted = !metadata["deletionTimestamp"].is_null();
        if !is_own || is_being_deleted {
            return None;
        }
        Some((instance, end_reason(pod)))
    }
}

/// Why the pod has ended, if it has.
fn end_reason(pod: &Value) -> Option<String> {
    let phase = pod["status"]["phase"].as_str()?;
    if !["Succeeded", "Failed"].contains(&phase) {
        return None;
    }
    let ended = &pod["status"]["containerStatuses"][0]["state"]["terminated"];
    if let Some(code) = ended["exitCode"].as_i64()
        && let Some(reason) = ended["reason"].as_str()
    {
        return Some(format!("its pod has ended with the exit code {code} ({reason})"));
    }
    Some(format!("its pod is in the phase {phase}"))
}

fn pod_of(template: &Value, instance: &Instance, args: &[String]) -> Option<Value> {
    let mut spec = template["template"]["spec"].as_object()?.clone();
    let containers = spec.get_mut("containers")?;
    let container = containers.get_mut(0)?.as_object_mut()?;
    let mut all_args = container.get("args").and_then(Value::as_array).cloned().unwrap_or_default();
    all_args.extend(args.iter().map(|arg| json!(arg)));
    container.insert("args".to_owned(), all_args.into());
    spec.insert("restartPolicy".to_owned(), "Never".into());
    let pod_metadata = &template["template"]["metadata"];
    let mut labels = pod_metadata["labels"].as_object().cloned().unwrap_or_default();
    labels.extend(instance.labels().map(|(key, value)| (key.to_owned(), value.into())));
    let owner = &template["metadata"];
    let metadata = json!({
        "name": instance.name,
        "labels": labels,
        "annotations": pod_metadata["annotations"],
        "ownerReferences": [{ "apiVersion": "v1", "kind": "PodTemplate", "name": owner["name"], "uid": owner["uid"] }],
    });
    Some(json!({ "apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec }))
}
