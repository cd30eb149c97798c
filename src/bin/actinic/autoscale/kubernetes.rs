//! Instances as pods: four requests to the API server of Kubernetes. All of them block.
//!
//! A pod is owned by its `PodTemplate`. So Kubernetes removes it with the template, and the autoscalers of two clusters can share a
//! namespace and the names of their kinds.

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

/// A pod of the autoscaler, and why it has ended, if it has.
pub(super) type ListedPod = (Instance, Option<String>);

pub(super) struct Kubernetes {
    agent: Agent,
    /// The URL of the namespace.
    base: String,
    token_file: PathBuf,
    /// The name of the `PodTemplate` of each kind.
    templates: BTreeMap<String, String>,
}

fn read(path: &Path, key: &str) -> Result<String, String> {
    let text = fs::read_to_string(path);
    let text =
        text.map_err(|error| format!("cannot read {}: {error}; set provider.kubernetes.{key}", path.display()))?;
    Ok(text.trim().to_owned())
}

/// The API server as a pod reaches it.
fn server_of_this_pod() -> Option<String> {
    let host = std::env::var("KUBERNETES_SERVICE_HOST").ok()?;
    let port = std::env::var("KUBERNETES_SERVICE_PORT").ok()?;
    Some(if host.contains(':') { format!("https://[{host}]:{port}") } else { format!("https://{host}:{port}") })
}

fn roots(path: &Path) -> Result<RootCerts, String> {
    let pem = read(path, "ca_file")?;
    let certificates = parse_pem(pem.as_bytes()).filter_map(|item| match item {
        Ok(PemItem::Certificate(certificate)) => Some(certificate),
        _ => None,
    });
    let certificates: Vec<_> = certificates.collect();
    match certificates.is_empty() {
        true => Err(format!("{} has no certificate in PEM format", path.display())),
        false => Ok(certificates.into()),
    }
}

impl Kubernetes {
    pub(super) fn new(config: &KubernetesConfig, kinds: &BTreeMap<String, KindConfig>) -> Result<Self, String> {
        let server = config.server.clone().or_else(server_of_this_pod);
        let server =
            server.ok_or("this is no pod, since KUBERNETES_SERVICE_HOST is unset; set provider.kubernetes.server")?;
        let file =
            |given: &Option<PathBuf>, name| given.clone().unwrap_or_else(|| Path::new(SERVICE_ACCOUNT).join(name));
        let roots = match server.split_once("://") {
            Some(("https", _)) => roots(&file(&config.ca_file, "ca.crt"))?,
            Some(("http", _)) => RootCerts::new_with_certs(&[]),
            _ => return Err(format!("provider.kubernetes.server: '{server}' does not begin with https:// or http://")),
        };
        let namespace = match &config.namespace {
            Some(namespace) => namespace.clone(),
            None => read(&file(&None, "namespace"), "namespace")?,
        };
        if !is_dns_label(&namespace) {
            return Err(format!("provider.kubernetes.namespace: '{namespace}' is no valid name"));
        }
        #[allow(deprecated, reason = "the other provider of rustls, aws-lc, is a large build in C")]
        let tls = TlsConfig::builder()
            .unversioned_rustls_crypto_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .root_certs(roots);
        // A proxy or a redirect would take the token to another host.
        let agent = Agent::config_builder().proxy(None).max_redirects(0).http_status_as_error(false);
        Ok(Self {
            agent: agent.timeout_global(Some(TIMEOUT)).tls_config(tls.build()).build().into(),
            base: format!("{}/api/v1/namespaces/{namespace}", server.trim_end_matches('/')),
            token_file: file(&config.token_file, "token"),
            templates: kinds.iter().filter_map(|(name, kind)| Some((name.clone(), kind.template.clone()?))).collect(),
        })
    }

    /// Returns the body of a successful answer. What is not there counts as deleted.
    fn request(&self, method: &Method, path: &str, body: Option<&Value>) -> Result<Value, String> {
        let url = format!("{}/{path}", self.base);
        let failed = |why: &dyn std::fmt::Display| format!("{method} {url}: {why}");
        // The kubelet replaces the token before it expires.
        let token = read(&self.token_file, "token_file")?;
        let request = Request::builder().method(method).uri(&url).header("Authorization", format!("Bearer {token}"));
        let sent = match body {
            Some(body) => {
                request.header("Content-Type", "application/json").body(body.to_string()).map(|all| self.agent.run(all))
            }
            None => request.body(()).map(|all| self.agent.run(all)),
        };
        let mut response = sent.map_err(|error| failed(&error))?.map_err(|error| failed(&error))?;
        let status = response.status();
        let bytes = response.body_mut().with_config().limit(ANSWER_BYTES_MAX).read_to_vec();
        let answer = serde_json::from_slice::<Value>(&bytes.map_err(|error| failed(&error))?);
        match answer {
            _ if method == Method::DELETE && status == StatusCode::NOT_FOUND => Ok(Value::Null),
            answer if status.is_success() => answer.map_err(|error| failed(&error)),
            Ok(answer) => Err(failed(&format!("{status}: {}", answer["message"].as_str().unwrap_or_default()))),
            Err(_) => Err(failed(&status)),
        }
    }

    /// Creates the pod. `args` follow those of the template's first container.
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
        Ok(list["items"].as_array().into_iter().flatten().filter_map(|pod| self.listed(pod)).collect())
    }

    fn listed(&self, pod: &Value) -> Option<ListedPod> {
        let metadata = &pod["metadata"];
        let instance = Instance::of_labels(&serde_json::from_value(metadata["labels"].clone()).ok()?)?;
        let template = self.templates.get(&instance.kind)?;
        let mut owners = metadata["ownerReferences"].as_array().into_iter().flatten();
        let is_own = metadata["name"] == instance.name && owners.all(|owner| owner["name"] == *template);
        let end =
            pod["status"]["phase"].as_str().filter(|phase| ["Succeeded", "Failed"].contains(phase)).map(|phase| {
                let ended = &pod["status"]["containerStatuses"][0]["state"]["terminated"];
                match (ended["exitCode"].as_i64(), ended["reason"].as_str()) {
                    (Some(code), Some(reason)) => format!("its pod has ended with the exit code {code} ({reason})"),
                    _ => format!("its pod is in the phase {phase}"),
                }
            });
        (is_own && metadata["deletionTimestamp"].is_null()).then_some((instance, end))
    }
}

fn pod_of(template: &Value, instance: &Instance, args: &[String]) -> Option<Value> {
    let mut spec = template["template"]["spec"].as_object()?.clone();
    let container = spec.get_mut("containers")?.get_mut(0)?.as_object_mut()?;
    let mut all = container.get("args").and_then(Value::as_array).cloned().unwrap_or_default();
    all.extend(args.iter().map(|arg| json!(arg)));
    container.insert("args".to_owned(), all.into());
    spec.insert("restartPolicy".to_owned(), "Never".into());
    let given = &template["template"]["metadata"];
    let mut labels = given["labels"].as_object().cloned().unwrap_or_default();
    labels.extend(instance.labels().map(|(key, value)| (key.to_owned(), value.into())));
    let owner = &template["metadata"];
    let metadata = json!({
        "name": instance.name,
        "labels": labels,
        "annotations": given["annotations"],
        "ownerReferences": [{ "apiVersion": "v1", "kind": "PodTemplate", "name": owner["name"], "uid": owner["uid"] }],
    });
    Some(json!({ "apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec }))
}
