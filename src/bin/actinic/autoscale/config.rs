//! The configuration file of `actinic autoscale`.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use actinic_actors::{
    autoscaler::{is_dns_label, AutoscalerSettings, Instance, NodeKind, KIND_LABEL},
    node::settings::{check_name, check_resource, check_text},
    protocol::INSTANCE_LABEL,
};
use actinic_gcs::ResourceSet;
use clap::Parser;
use serde::Deserialize;

/// The longest name of a kind. The name is a part of each instance's name, which has at most 63 characters.
const KIND_NAME_MAX: usize = 32;
const NODES_MAX: usize = 10_000;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct AutoscaleConfig {
    pub(super) provider: ProviderConfig,
    pub(super) join: Option<String>,
    #[serde(default = "seconds::<60>")]
    idle_seconds: u64,
    #[serde(default = "seconds::<300>")]
    pub(super) start_seconds: u64,
    pub(super) kinds: BTreeMap<String, KindConfig>,
}

fn seconds<const N: u64>() -> u64 {
    N
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "lowercase")]
pub(super) enum ProviderConfig {
    Local,
    Command { start: String, stop: String },
    Kubernetes(KubernetesConfig),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct KubernetesConfig {
    pub(super) namespace: Option<String>,
    pub(super) server: Option<String>,
    pub(super) token_file: Option<PathBuf>,
    pub(super) ca_file: Option<PathBuf>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct KindConfig {
    #[serde(default)]
    min: usize,
    max: usize,
    #[serde(default)]
    pub(super) resources: BTreeMap<String, f64>,
    #[serde(default)]
    labels: BTreeMap<String, String>,
    #[serde(default)]
    pub(super) args: Vec<String>,
    pub(super) template: Option<String>,
}

fn has_port(address: &str) -> bool {
    let Some((_, port)) = address.rsplit_once(':') else { return false };
    port.trim().parse::<u16>().is_ok()
}

impl AutoscaleConfig {
    pub(super) fn read(path: &Path) -> Result<Self, String> {
        let text = std::fs::read_to_string(path).map_err(|error| format!("cannot read {}: {error}", path.display()))?;
        let config: Self = serde_saphyr::from_str(&text).map_err(|why| format!("{}: {why}", path.display()))?;
        config.check().map_err(|why| format!("{}: {why}", path.display()))?;
        Ok(config)
    }

    fn check(&self) -> Result<(), String> {
        if self.kinds.is_empty() {
            return Err("kinds: name at least one kind of node".to_owned());
        }
        if self.start_seconds == 0 {
            return Err("start_seconds: no node can join in 0 s".to_owned());
        }
        if let Some(join) = &self.join
            && let Some(address) = join.split(',').find(|address| !has_port(address))
        {
            return Err(format!("join: '{address}' is not HOST:PORT"));
        }
        for (name, kind) in &self.kinds {
            if !is_dns_label(name) || name.len() > KIND_NAME_MAX {
                return Err(format!(
                    "kinds: '{name}' is no valid name; use up to {KIND_NAME_MAX} lower-case letters, digits and inner hyphens"
                ));
            }
            kind.check(&self.provider).map_err(|why| format!("kinds.{name}: {why}"))?;
        }
        Ok(())
    }

    pub(super) fn settings(&self, run: String) -> AutoscalerSettings {
        AutoscalerSettings {
            kinds: self.kinds.iter().map(|(name, kind)| (name.clone(), kind.node_kind())).collect(),
            idle_ms: self.idle_seconds.saturating_mul(1_000),
            start_ms: self.start_seconds.saturating_mul(1_000),
            run,
        }
    }
}

impl KindConfig {
    fn check(&self, provider: &ProviderConfig) -> Result<(), String> {
        if self.min > self.max {
            return Err(format!("min ({}) is above max ({})", self.min, self.max));
        }
        if self.max > NODES_MAX {
            return Err(format!("max is at most {NODES_MAX}"));
        }
        for (name, units) in &self.resources {
            check_resource(name, *units).map_err(|why| format!("resources: {why}"))?;
            if name.contains('=') {
                return Err(format!("resources: the name '{name}' cannot contain '='"));
            }
        }
        for (key, value) in &self.labels {
            check_name(key).map_err(|why| format!("labels: {why}"))?;
            check_text(value).map_err(|why| format!("labels: {why}"))?;
            if key.contains(['=', ',']) || value.contains(',') {
                return Err(format!("labels: '{key}: {value}' cannot contain ',', and its key cannot contain '='"));
            }
            if [KIND_LABEL, INSTANCE_LABEL].contains(&key.as_str()) {
                return Err(format!("labels: the autoscaler sets {key}"));
            }
        }
        if matches!(provider, ProviderConfig::Kubernetes(_)) {
            let has_valid_template = self.template.as_ref().is_some_and(|name| name.split('.').all(is_dns_label));
            if !has_valid_template {
                return Err("template: give the name of a PodTemplate".to_owned());
            }
            return Ok(());
        }
        if self.template.is_some() {
            return Err("template: only the provider kubernetes has templates".to_owned());
        }
        self.check_args()
    }

    /// Checks that `actinic start` accepts `args`. Not used for pods, since Kubernetes replaces variables in their arguments.
    fn check_args(&self) -> Result<(), String> {
        let start = ["actinic", "start", "--block", "--join", "HOST:PORT"];
        let command_line = start.into_iter().chain(self.args.iter().map(String::as_str));
        let Err(error) = crate::Command::try_parse_from(command_line) else { return Ok(()) };
        let error = error.to_string();
        let first_line = error.lines().next().unwrap_or_default();
        Err(format!("args: {}", first_line.trim_start_matches("error: ")))
    }

    fn node_kind(&self) -> NodeKind {
        let mut resources = ResourceSet::new();
        for (name, units) in &self.resources {
            // The size of the object store is given like a resource, but no task can demand it.
            if name != "object_store_memory" {
                resources = resources.with(name, *units);
            }
        }
        NodeKind { min: self.min, max: self.max, resources, labels: self.labels.clone() }
    }

    /// The options of `actinic start` that give a node its resources and labels.
    pub(super) fn options(&self, instance: &Instance) -> Vec<String> {
        let resource_options = self.resources.iter().map(|(name, units)| format!("--resource={name}={units}"));
        let kind_labels = self.labels.iter().map(|(key, value)| (key.as_str(), value.as_str()));
        let label_options = kind_labels.chain(instance.labels()).map(|(key, value)| format!("--label={key}={value}"));
        resource_options.chain(label_options).collect()
    }
}
