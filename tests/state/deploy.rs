//! The files in `deploy/`, each checked by the validator of its tool.

use std::{collections::BTreeSet, fs, process::Command};

use actinic_actors::node::STOP_MAX;
use serde_json::{json, Value};

use crate::{
    machine::output_of,
    program::{has_tool, project_file},
};

fn deployed(name: &str) -> String {
    fs::read_to_string(project_file("deploy").join(name)).unwrap()
}

/// Runs a validator in a folder with these files. Returns its output.
fn validate(test: &str, words: &str, files: &[(&str, String)]) -> Option<String> {
    let words: Vec<_> = words.split(' ').collect();
    let folder = tempfile::tempdir().unwrap();
    has_tool(test, words[0]).then_some(())?;
    for (name, text) in files {
        fs::write(folder.path().join(name), text).unwrap();
    }
    let mut validator = Command::new(words[0]);
    validator.args(&words[1..]).current_dir(folder.path());
    let output = output_of(validator);
    output.succeeds_with(&[]);
    Some(output.text)
}

#[test]
fn alerts_and_grafana_queries_are_valid() {
    let grafana = deployed("grafana.json").replace("$__rate_interval", "1m");
    let panels = serde_json::from_str::<Value>(&grafana).unwrap()["panels"].take();
    let rule =
        |panel: &Value| json!({ "record": format!("panel{}", panel["id"]), "expr": panel["targets"][0]["expr"] });
    let rules = json!({ "groups": [{ "name": "panels", "rules": panels.as_array().unwrap().iter().map(rule).collect::<Value>() }] });
    let files = [
        ("prometheus.yml", deployed("prometheus.yml").replace("[alerts.yml]", "[alerts.yml, panels.yml]")),
        ("alerts.yml", deployed("alerts.yml")),
        ("panels.yml", rules.to_string()),
        ("actinic-token", "token".to_owned()),
    ];
    validate("alerts_and_grafana_queries_are_valid", "promtool check config prometheus.yml", &files);
    let used = grafana + &deployed("alerts.yml");
    let documented = fs::read_to_string(project_file("docs/reference/metrics.md")).unwrap();
    for name in used.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| word.starts_with("actinic_")) {
        assert!(documented.contains(&format!("`{name}`")), "there is no metric {name}");
    }
}

#[test]
fn the_systemd_unit_is_valid() {
    let unit = deployed("actinic.service").replace("/usr/local/bin/actinic", env!("CARGO_BIN_EXE_actinic"));
    let said =
        validate("the_systemd_unit_is_valid", "systemd-analyze verify ./actinic.service", &[("actinic.service", unit)]);
    assert!(!said.as_deref().unwrap_or_default().contains("actinic.service"), "{said:?}");
}

// Guarantee: Each deployment allows a node its grace time, and the longest time of its end.
#[test]
fn no_deployment_kills_a_node_that_is_ending() {
    let seconds_after = |name: &str, words: &str| -> u64 {
        let text = deployed(name);
        let (_, rest) = text.split_once(words).unwrap();
        rest.split_whitespace().next().unwrap().parse().unwrap()
    };
    let after_grace = [
        seconds_after("helm/actinic/templates/_helpers.tpl", "terminationGracePeriodSeconds: {{ add .own.graceSeconds"),
        seconds_after("actinic.service", "TimeoutStopSec=") - seconds_after("actinic.service", "--grace"),
        seconds_after("Dockerfile", "--stop-timeout") - seconds_after("Dockerfile", "--grace"),
    ];
    assert!(after_grace.iter().all(|seconds| *seconds > STOP_MAX.as_secs()), "{after_grace:?}");
}

#[test]
fn the_dockerfile_is_valid() {
    let said = validate(
        "the_dockerfile_is_valid",
        "dockerfile-utils lint Dockerfile",
        &[("Dockerfile", deployed("Dockerfile"))],
    );
    assert_eq!(said.unwrap_or_default().trim(), "");
}

#[test]
fn the_helm_chart_is_valid() {
    let test = "the_helm_chart_is_valid";
    if !has_tool(test, "helm") {
        return;
    }
    let helm = |words: &str| {
        let mut helm = Command::new("helm");
        helm.args(words.split(' ')).arg(project_file("deploy/helm/actinic"));
        helm.arg("--values").arg(project_file("tests/deployments/values.yaml"));
        output_of(helm)
    };
    helm("lint --strict").succeeds_with(&[]);
    let manifests = helm("template test");
    manifests.succeeds_with(&["kind: StatefulSet", "kind: PodTemplate"]);
    let chosen = helm("template test --set pods.serviceAccount=reader,autoscaler.startSeconds=900,heads.shards=4");
    chosen.succeeds_with(&["serviceAccountName: \"reader\"", "serviceAccountName: \"test-autoscaler\""]);
    chosen.succeeds_with(&["start_seconds: 900", "- \"--gcs-shards\"\n            - \"4\"", "--ready"]);
    // All pods have the checksum of the one generated token.
    let checksums = manifests.text.lines().filter_map(|line| line.split_once("checksum/token"));
    assert_eq!(checksums.map(|(_, sum)| sum).collect::<BTreeSet<_>>().len(), 1);
    let objects = manifests.text.matches("\nkind: ").count();
    let said = validate(test, "kubernetes-validate --strict all.yaml", &[("all.yaml", manifests.text)]);
    assert!(said.as_ref().is_none_or(|said| said.matches("passed").count() == objects), "{said:?}");
}
