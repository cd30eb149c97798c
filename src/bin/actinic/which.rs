//! Selects the cluster that a command acts on: a cluster with a node on this machine, or the cluster at an address.

use actinic::{
    cluster::Found,
    state::{Credentials, State},
};
use actinic_actors::protocol::run_dir::{by_cluster, clusters_at, find, is_auto, starting};
use clap::Args;

use crate::{start::Certificates, Fallible};

/// Selects one of several clusters.
#[derive(Args)]
pub(crate) struct Which {
    /// The address of any node of the cluster, or several with commas. Required unless exactly one cluster has a node on this machine.
    #[arg(long, value_name = "HOST:PORT", env = "ACTINIC_ADDRESS")]
    address: Option<String>,
    /// The beginning of the id of the cluster, instead of an address.
    #[arg(long, value_name = "ID", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub(crate) cluster: Option<String>,
    /// The token of the cluster at --address, if none of its nodes runs on this machine.
    #[arg(long, env = "ACTINIC_TOKEN", hide_env_values = true)]
    token: Option<String>,
    #[command(flatten)]
    pub(crate) certificates: Certificates,
}

impl Which {
    /// The selected address. `None` if it is empty or `auto`.
    pub(crate) fn address(&self) -> Option<&str> {
        self.address.as_deref().filter(|address| !address.is_empty() && !is_auto(address))
    }

    /// The nodes of this machine, grouped by cluster. If a cluster is selected, only its nodes are returned.
    pub(crate) fn clusters(&self) -> std::io::Result<Vec<Vec<Found>>> {
        let mut nodes = find()?;
        if let Some(id) = &self.cluster {
            nodes.retain(|node| node.card.cluster.starts_with(id));
            return Ok(by_cluster(nodes));
        }
        match self.address() {
            Some(address) => Ok(clusters_at(nodes, address)),
            None => Ok(by_cluster(nodes)),
        }
    }

    /// The address of the cluster, if the command must reach it over the network.
    pub(crate) fn remote_address(&self) -> std::io::Result<Option<&str>> {
        let has_credentials = self.given_token().is_some() || self.certificates.files()?.is_some();
        if !has_credentials || self.cluster.is_some() {
            return Ok(None);
        }
        let Some(address) = self.address() else { return Ok(None) };
        let local_clusters = self.clusters()?;
        if !local_clusters.is_empty() {
            return Ok(None);
        }
        Ok(Some(address))
    }

    fn given_token(&self) -> Option<&str> {
        self.token.as_deref().filter(|token| !token.is_empty())
    }

    /// The join token. It comes from a node of this machine, or else from `--token`.
    pub(crate) fn token(&self) -> Fallible<Option<String>> {
        let remote_address = self.remote_address()?;
        if remote_address.is_some() {
            return Ok(self.given_token().map(str::to_owned));
        }
        let token = any_node(self)?.card.token;
        if token.is_empty() {
            return Ok(None);
        }
        Ok(Some(token))
    }

    pub(crate) fn state(&self) -> Fallible<State> {
        if let Some(address) = self.remote_address()? {
            return self.remote_state(address, self.given_token());
        }
        let node = any_node(self)?;
        Ok(State::of_node(&node))
    }

    /// The cluster at `address`, over the network.
    pub(crate) fn remote_state(&self, address: &str, token: Option<&str>) -> Fallible<State> {
        let mut credentials = Credentials::default();
        if let Some(token) = token
            && !token.is_empty()
        {
            credentials = credentials.token(token);
        }
        if let Some(files) = self.certificates.files()? {
            credentials = credentials.tls_files(files);
        }
        Ok(State::connect_remote(address, credentials)?)
    }

    /// A message which says that no node of the selected cluster runs here, and what to do.
    pub(crate) fn none(&self) -> String {
        let starting_pids = starting();
        if let Some(id) = &self.cluster {
            return format!("no node of the cluster {id} runs here");
        }
        if let Some(address) = self.address() {
            if self.given_token().is_some() {
                return format!("no node of the cluster {address} runs here");
            }
            let others = find().map(|nodes| addresses(&by_cluster(nodes))).unwrap_or_default();
            let hint = if others.is_empty() { String::new() } else { format!(". The clusters here are at {others}") };
            return format!(
                "no node of the cluster {address} runs here; check its HOST:PORT, or set ACTINIC_TOKEN to reach it from this \
                 machine{hint}"
            );
        }
        match starting_pids.first() {
            Some(pid) => {
                format!("a node is starting here, and waits for a majority of the control store; `kill {pid}` ends it")
            }
            None => "no node runs here; `actinic start --head` creates a cluster".to_owned(),
        }
    }
}

/// The address of one node of each cluster.
pub(crate) fn addresses(clusters: &[Vec<Found>]) -> String {
    let addresses: Vec<&str> = clusters.iter().map(|nodes| nodes[0].card.address.as_str()).collect();
    addresses.join(", ")
}

/// A node of the selected cluster on this machine. If other clusters run here, too, this prints which cluster was selected.
pub(crate) fn any_node(which: &Which) -> Fallible<Found> {
    let clusters = which.clusters()?;
    match clusters.as_slice() {
        [] => Err(which.none().into()),
        [nodes] => {
            let card = &nodes[0].card;
            let local_nodes = find()?;
            if local_nodes.iter().any(|other| other.card.cluster != card.cluster) {
                eprintln!("actinic: cluster {:.8} at {}", card.cluster, card.address);
            }
            Ok(nodes[0].clone())
        }
        several => Err(format!("several clusters run here; choose one by --address: {}", addresses(several)).into()),
    }
}
