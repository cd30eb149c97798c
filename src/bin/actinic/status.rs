//! The output of `actinic status`, as text and as JSON.
//!
//! Texts from other nodes (labels, names, addresses) are escaped, so they cannot control the terminal or add lines.

use std::io::Write as _;

use actinic::cluster::{ClusterStatus, Quantity};
use actinic_actors::{gcs::FOLDER_LABEL, node::credentials::TOKENS_LABEL};
use serde_json::{json, Value};

/// Escapes control characters, and characters that change the text direction.
pub(crate) fn plain(text: impl ToString) -> String {
    actinic_actors::report::as_one_line(&text.to_string())
}

/// Prints the status as text.
pub(crate) fn show(cluster: &str, status: &ClusterStatus) {
    let head = match status.nodes.iter().find(|node| node.spec.head) {
        Some(head) => format!("with its head at {}", plain(&head.spec.address)),
        None => "without a head, which only its founding needed".to_owned(),
    };
    say!("cluster {cluster:.8} {head}");
    say!();
    say!("{:<10} {:<22} {:<16} {:>8}  free / all", "node", "address", "host", "workers");
    for node in &status.nodes {
        let id = node.spec.id.to_string();
        let resources: Vec<String> = node
            .spec
            .resources
            .iter()
            .filter(|(_, all)| !all.is_zero())
            .map(|(name, all)| match name {
                "memory" => format!("{:.1}/{:.1} GiB", gib(node.load.free.of(name).units()), gib(all.units())),
                _ => format!("{}/{} {}", node.load.free.of(name).units(), all.units(), plain(name)),
            })
            .collect();
        let head = if node.spec.head { "*" } else { "" };
        say!(
            "{:<10} {:<22} {:<16} {:>8}  {}",
            format!("{}{head}", &id[..8]),
            plain(&node.spec.address),
            plain(&node.spec.hostname),
            node.load.workers,
            resources.join(", ")
        );
        let labels: Vec<String> =
            node.spec.labels.iter().map(|(key, value)| format!("{}={}", plain(key), plain(value))).collect();
        if !labels.is_empty() {
            say!("{:<10} labels: {}", "", labels.join(", "));
        }
        if let Some(obstacles) = &node.load.draining {
            say!("{:<10} draining: {}", "", plain(obstacles.join("; ")));
        }
    }
    show_gcs(status);
    show_rotation(status);
    if !status.jobs.is_empty() {
        let jobs: Vec<String> = status.jobs.iter().map(|job| job.0.to_string()).collect();
        say!("\njobs with a driver here: {}", jobs.join(", "));
    }
    if !status.waiting.is_empty() {
        say!("\nwaiting:");
        for waiting in &status.waiting {
            say!("  {}", plain(waiting));
        }
    }
}

/// Prints nothing unless a node accepts two tokens.
fn show_rotation(status: &ClusterStatus) {
    let nodes =
        || status.nodes.iter().filter_map(|node| Some((&node.spec.address, node.spec.labels.get(TOKENS_LABEL)?)));
    let Some((new, old)) = nodes().find_map(|(_, tokens)| tokens.split_once('.')) else { return };
    say!("\nthe rotation of the token is not complete");
    for (address, tokens) in nodes().filter(|(_, tokens)| tokens.contains(old)) {
        let state = if tokens.contains(new) { "still accepts the old token" } else { "lacks the new token" };
        say!("  {} {state}", plain(address));
    }
}

/// The addresses of the live nodes with `--gcs-folder`.
fn with_folders(status: &ClusterStatus) -> Vec<&String> {
    let specs = status.nodes.iter().map(|node| &node.spec);
    specs.filter(|spec| spec.labels.contains_key(FOLDER_LABEL)).map(|spec| &spec.address).collect()
}

/// Whether most replicas are on live nodes with a folder.
pub(crate) fn is_durable(status: &ClusterStatus) -> bool {
    let folders = with_folders(status);
    let is_in_folder = |(address, lives): &&(String, bool)| *lives && folders.contains(&address);
    status.gcs.shards.iter().all(|replicas| replicas.iter().filter(is_in_folder).count() > replicas.len() / 2)
}

/// Why the next node must not be stopped on account of the answering one, which is listed first.
pub(crate) fn unreadiness(status: &ClusterStatus) -> Option<&'static str> {
    let own = status.nodes.first().map(|node| &node.spec.address);
    let is_served = |voters: &Vec<(String, bool)>| {
        let living: Vec<_> = voters.iter().filter(|(_, lives)| *lives).map(|(address, _)| Some(address)).collect();
        living.contains(&own) || living.len() >= status.gcs.wanted as usize
    };
    if status.gcs.shards.is_empty() || !status.gcs.has_majority() {
        return Some("the control store has no majority");
    }
    (!status.gcs.shards.iter().all(is_served)).then_some("this node's replica of the control store does not vote yet")
}

fn show_gcs(status: &ClusterStatus) {
    let gcs = &status.gcs;
    say!();
    for (shard, replicas) in gcs.shards.iter().enumerate() {
        let described = |(address, is_healthy): &(String, bool)| {
            let state = match is_healthy {
                true => "",
                false if status.nodes.iter().any(|node| node.spec.address == *address) => " (lost, but its node runs)",
                false => " (lost)",
            };
            format!("{}{state}", plain(address))
        };
        let all: Vec<String> = replicas.iter().map(described).collect();
        let living = replicas.iter().filter(|(_, lives)| *lives).count();
        let shard = if gcs.shards.len() > 1 { format!(", shard {shard}") } else { String::new() };
        say!("control store{shard}: {living} of {} replicas: {}", gcs.wanted, all.join(", "));
    }
    if !gcs.has_majority() {
        return say!(
            "no majority: start the lost nodes from their folders, or make a new cluster with `actinic restore`"
        );
    }
    let has_folders = !with_folders(status).is_empty();
    match is_durable(status) {
        true => say!("it is in folders, and survives a restart of all nodes"),
        false if has_folders => say!("it is moving to the nodes with a folder"),
        false => say!("it ends with the cluster; a node with `--gcs-folder` would keep it"),
    }
    let survived = match (gcs.survives_a_machine, gcs.survives_a_node) {
        (true, _) => "the loss of any one machine would be survived".to_owned(),
        (false, true) => {
            "the loss of any one node would be survived, but not that of this machine: most replicas are on \
                          one; add nodes elsewhere"
                .to_owned()
        }
        (false, false) if gcs.wanted == 1 && gcs.shards.len() > 1 => {
            "the loss of a node with a shard would not be survived; `--gcs-replicas 3` changes that".to_owned()
        }
        (false, false) if gcs.wanted == 1 => {
            "the loss of the head would not be survived; start it with `--gcs-replicas 3` to change that".to_owned()
        }
        (false, false) => {
            let folder = if has_folders { " and have a `--gcs-folder`" } else { "" };
            format!("the loss of a node would not be survived yet; it takes {} nodes that live{folder}, so add or restart some", gcs.wanted)
        }
    };
    say!("{survived}");
}

fn gib(bytes: f64) -> f64 {
    bytes / (1 << 30) as f64
}

/// The status as one JSON object.
pub(crate) fn to_json(cluster: &str, status: &ClusterStatus) -> Value {
    let nodes: Vec<Value> = status
        .nodes
        .iter()
        .map(|node| {
            let resource = |(name, all): (&str, Quantity)| {
                (name.to_owned(), json!({ "total": all.units(), "free": node.load.free.of(name).units() }))
            };
            let resources: serde_json::Map<String, Value> = node.spec.resources.iter().map(resource).collect();
            json!({
                "id": node.spec.id.to_string(),
                "address": node.spec.address,
                "hostname": node.spec.hostname,
                "is_head": node.spec.head,
                "labels": node.spec.labels,
                "resources": resources,
                "workers": node.load.workers,
                "drain_waits_for": node.load.draining,
            })
        })
        .collect();
    let replica = |(address, lives): &(String, bool)| json!({ "address": address, "is_alive": lives });
    let shards: Vec<Vec<Value>> =
        status.gcs.shards.iter().map(|replicas| replicas.iter().map(replica).collect()).collect();
    json!({
        "cluster": cluster,
        "nodes": nodes,
        "jobs_with_driver_here": status.jobs.iter().map(|job| job.0).collect::<Vec<_>>(),
        "waiting": status.waiting,
        "leases": status.leases,
        "control_store": {
            "replicas_wanted": status.gcs.wanted,
            "shards": shards,
            "has_majority": status.gcs.has_majority(),
            "is_durable": is_durable(status),
            "survives_loss_of_node": status.gcs.survives_a_node,
            "survives_loss_of_machine": status.gcs.survives_a_machine,
        },
    })
}

#[cfg(test)]
mod tests {
    use super::plain;

    #[test]
    fn texts_of_other_nodes_contain_no_terminal_escapes() {
        assert_eq!(plain("zone=ä b"), "zone=ä b");
        let escaped = plain("a\x1b[2J\r\nnode 1\u{202e}\u{9b}");
        assert_eq!(escaped, "a\\u{1b}[2J\\r\\nnode 1\\u{202e}\\u{9b}");
    }
}
