//! The output of `actinic status`, as text and as JSON.
//!
//! Texts from other nodes (labels, names, addresses) are escaped, so they cannot control the terminal or add lines.

use std::io::Write as _;

use actinic::cluster::{ClusterStatus, GcsStatus, NodeStatus};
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
        let resources = free_resources(node);
        let head_mark = if node.spec.head { "*" } else { "" };
        say!(
            "{:<10} {:<22} {:<16} {:>8}  {}",
            format!("{}{head_mark}", &id[..8]),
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

/// The free and the total amount of each resource that the node has.
fn free_resources(node: &NodeStatus) -> Vec<String> {
    let mut resources = Vec::new();
    for (name, total) in node.spec.resources.iter() {
        if total.is_zero() {
            continue;
        }
        let free = node.load.free.of(name);
        let text = match name {
            "memory" => format!("{:.1}/{:.1} GiB", gib(free.units()), gib(total.units())),
            _ => format!("{}/{} {}", free.units(), total.units(), plain(name)),
        };
        resources.push(text);
    }
    resources
}

/// Prints the nodes that have not completed a rotation of the token. Prints nothing unless a node accepts two tokens.
fn show_rotation(status: &ClusterStatus) {
    let mut labels = status.nodes.iter().filter_map(|node| node.spec.labels.get(TOKENS_LABEL));
    let Some((new, old)) = labels.find_map(|tokens| tokens.split_once('.')) else { return };
    say!("\nthe rotation of the token is not complete");
    for node in &status.nodes {
        if let Some(tokens) = node.spec.labels.get(TOKENS_LABEL)
            && tokens.contains(old)
        {
            let state = if tokens.contains(new) { "still accepts the old token" } else { "lacks the new token" };
            say!("  {} {state}", plain(&node.spec.address));
        }
    }
}

/// The addresses of the live nodes with `--gcs-folder`.
fn addresses_with_folders(status: &ClusterStatus) -> Vec<&String> {
    let specs = status.nodes.iter().map(|node| &node.spec);
    specs.filter(|spec| spec.labels.contains_key(FOLDER_LABEL)).map(|spec| &spec.address).collect()
}

/// Whether, in each shard, most replicas are on live nodes with a folder.
pub(crate) fn is_durable(status: &ClusterStatus) -> bool {
    let with_folders = addresses_with_folders(status);
    for replicas in &status.gcs.shards {
        let in_folders =
            replicas.iter().filter(|(address, is_alive)| *is_alive && with_folders.contains(&address)).count();
        if in_folders <= replicas.len() / 2 {
            return false;
        }
    }
    true
}

/// Why the node that has answered is not ready. That node is the first in `status.nodes`. Until it is ready, a rolling restart must not
/// stop the next node.
pub(crate) fn unreadiness(status: &ClusterStatus) -> Option<&'static str> {
    if status.gcs.shards.is_empty() || !status.gcs.has_majority() {
        return Some("the control store has no majority");
    }
    let own_address = status.nodes.first().map(|node| &node.spec.address);
    for voters in &status.gcs.shards {
        let living = voters.iter().filter(|(_, is_alive)| *is_alive).count();
        let is_complete = living >= status.gcs.wanted as usize;
        let has_own_replica = voters.iter().any(|(address, is_alive)| *is_alive && Some(address) == own_address);
        if !is_complete && !has_own_replica {
            return Some("this node's replica of the control store does not vote yet");
        }
    }
    None
}

fn describe_replica(status: &ClusterStatus, address: &str, is_alive: bool) -> String {
    let state = if is_alive {
        ""
    } else if status.nodes.iter().any(|node| node.spec.address == address) {
        " (lost, but its node runs)"
    } else {
        " (lost)"
    };
    format!("{}{state}", plain(address))
}

fn show_gcs(status: &ClusterStatus) {
    let gcs = &status.gcs;
    say!();
    for (shard, replicas) in gcs.shards.iter().enumerate() {
        let descriptions: Vec<String> =
            replicas.iter().map(|(address, is_alive)| describe_replica(status, address, *is_alive)).collect();
        let living = replicas.iter().filter(|(_, is_alive)| *is_alive).count();
        let shard_suffix = if gcs.shards.len() > 1 { format!(", shard {shard}") } else { String::new() };
        say!("control store{shard_suffix}: {living} of {} replicas: {}", gcs.wanted, descriptions.join(", "));
    }
    if !gcs.has_majority() {
        say!("no majority: start the lost nodes from their folders, or make a new cluster with `actinic restore`");
        return;
    }
    let has_folders = !addresses_with_folders(status).is_empty();
    if is_durable(status) {
        say!("it is in folders, and survives a restart of all nodes");
    } else if has_folders {
        say!("it is moving to the nodes with a folder");
    } else {
        say!("it ends with the cluster; a node with `--gcs-folder` would keep it");
    }
    show_survival(gcs, has_folders);
}

/// Prints which loss the control store would survive.
fn show_survival(gcs: &GcsStatus, has_folders: bool) {
    if gcs.survives_a_machine {
        say!("the loss of any one machine would be survived");
    } else if gcs.survives_a_node {
        say!(
            "the loss of any one node would be survived, but not that of this machine: most replicas are on \
             one; add nodes elsewhere"
        );
    } else if gcs.wanted == 1 && gcs.shards.len() > 1 {
        say!("the loss of a node with a shard would not be survived; `--gcs-replicas 3` changes that");
    } else if gcs.wanted == 1 {
        say!("the loss of the head would not be survived; start it with `--gcs-replicas 3` to change that");
    } else {
        let wanted = gcs.wanted;
        let folder = if has_folders { " and have a `--gcs-folder`" } else { "" };
        say!("the loss of a node would not be survived yet; it takes {wanted} nodes that live{folder}, so add or restart some");
    }
}

fn gib(bytes: f64) -> f64 {
    bytes / (1 << 30) as f64
}

fn node_to_json(node: &NodeStatus) -> Value {
    let mut resources = serde_json::Map::new();
    for (name, total) in node.spec.resources.iter() {
        let free = node.load.free.of(name);
        resources.insert(name.to_owned(), json!({ "total": total.units(), "free": free.units() }));
    }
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
}

fn replicas_to_json(replicas: &[(String, bool)]) -> Vec<Value> {
    replicas.iter().map(|(address, is_alive)| json!({ "address": address, "is_alive": is_alive })).collect()
}

/// The status as one JSON object.
pub(crate) fn to_json(cluster: &str, status: &ClusterStatus) -> Value {
    let nodes: Vec<Value> = status.nodes.iter().map(node_to_json).collect();
    let shards: Vec<Vec<Value>> = status.gcs.shards.iter().map(|replicas| replicas_to_json(replicas)).collect();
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
