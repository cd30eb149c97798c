//! A network of network namespaces, one for each host. Its links can be cut, slowed down, and made to lose packets.
//!
//! ```text
//! host 1 ── eth0 ═══ r1 ─┐
//! host 2 ── eth0 ═══ r2 ─┤ hub: forwards between its ends, and swallows what has no way
//! host 3 ── eth0 ═══ r3 ─┘
//! ```
//!
//! To cut a link, the router's end is set down. Both sides can then send without an error. A shell removes the
//! namespaces when its standard input is closed, so at the latest at the end of the test's process. If the shell was
//! killed, the next network removes them. No part of the network is in the namespace of the machine.

use std::{
    fs::{self, File},
    os::{fd::AsFd, unix::process::CommandExt},
    path::Path,
    process::{Child, Command, Stdio},
    sync::atomic::{AtomicU32, Ordering},
    thread,
};

use rustix::thread::{move_into_link_name_space, LinkNameSpaceType};

pub(crate) use crate::skips::passed_over;

/// The folder in which `ip` keeps named namespaces.
const NAMESPACES: &str = "/run/netns";
/// The prefix of all names. The id of the process follows.
const OURS: &str = "actinic-hosts-";

/// A network.
pub(crate) struct Network {
    name: String,
    /// The second byte of all addresses. It differs between concurrent networks, since nodes of one machine are found
    /// by their addresses.
    part: u32,
    cleanup: Child,
}

impl Network {
    /// Creates a network with this number of hosts.
    ///
    /// # Errors
    /// If tools or permissions are missing.
    pub(crate) fn make(hosts: u8) -> Result<Self, String> {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        remove_leftovers();
        let process = std::process::id();
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let name = format!("{OURS}{process}-{number}");
        let part = (process * 7 + number) % 200 + 20;
        let all: Vec<String> = (0..=hosts).map(|host| format!("{name}-{host}")).collect();
        let script = "cat > /dev/null; for name; do ip netns delete \"$name\" 2> /dev/null; done";
        let cleanup = Command::new("sh")
            .args(["-c", script, "cleanup"])
            .args(&all)
            .stdin(Stdio::piped())
            .stderr(Stdio::null())
            .process_group(0)
            .spawn()
            .map_err(|error| error.to_string())?;
        let network = Self { name, part, cleanup };
        network.connect(hosts).map(|()| network)
    }

    fn connect(&self, hosts: u8) -> Result<(), String> {
        let router = self.space(0);
        ip(&["netns", "add", &router])?;
        for host in 1..=hosts {
            let end = self.space(host);
            let link = format!("r{host}");
            let gate = format!("10.{}.{host}.1", self.part);
            ip(&["netns", "add", &end])?;
            ip(&["-n", &router, "link", "add", &link, "type", "veth", "peer", "name", "eth0", "netns", &end])?;
            ip(&["-n", &router, "address", "add", &format!("{gate}/24"), "dev", &link])?;
            ip(&["-n", &router, "link", "set", &link, "up"])?;
            ip(&["-n", &end, "link", "set", "lo", "up"])?;
            ip(&["-n", &end, "address", "add", &format!("{}/24", self.address(host)), "dev", "eth0"])?;
            ip(&["-n", &end, "link", "set", "eth0", "up"])?;
            ip(&["-n", &end, "route", "add", "default", "via", &gate])?;
        }
        // Otherwise the router would report to senders that a link is down.
        ip(&["-n", &router, "route", "add", "blackhole", "default"])?;
        self.in_hub(&["sh", "-c", "echo 1 > /proc/sys/net/ipv4/ip_forward"])
    }

    /// The address of a host.
    pub(crate) fn address(&self, host: u8) -> String {
        format!("10.{}.{host}.2", self.part)
    }

    fn space(&self, host: u8) -> String {
        format!("{}-{host}", self.name)
    }

    fn in_hub(&self, command: &[&str]) -> Result<(), String> {
        let router = self.space(0);
        ip(&[&["netns", "exec", &router], command].concat())
    }

    /// Calls a function on a host. Its sockets, processes and new threads are on this host, too.
    pub(crate) fn at<T: Send>(&self, host: u8, what: impl FnOnce() -> T + Send) -> T {
        let space = File::open(Path::new(NAMESPACES).join(self.space(host))).unwrap();
        let there = || {
            move_into_link_name_space(space.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
            what()
        };
        let done = thread::scope(|scope| scope.spawn(there).join());
        done.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }

    /// Isolates a host, or connects it again.
    pub(crate) fn set_link(&self, host: u8, up: bool) {
        ip(&["-n", &self.space(0), "link", "set", &format!("r{host}"), if up { "up" } else { "down" }]).unwrap();
    }

    /// Drops the packets from a host, or those to it, while `during` runs.
    ///
    /// # Errors
    /// If this machine does not support that.
    pub(crate) fn cut_one_way(&self, host: u8, is_outbound: bool, during: impl FnOnce()) -> Result<(), String> {
        let rule = format!("ip {} {} drop", if is_outbound { "saddr" } else { "daddr" }, self.address(host));
        let table = format!("table inet cut {{ chain passing {{ type filter hook forward priority 0; {rule}; }}; }}");
        self.in_hub(&["nft", &table])?;
        during();
        self.in_hub(&["nft", "delete", "table", "inet", "cut"])
    }

    /// Resets the TCP connections of a host, as a firewall does that has lost its state.
    ///
    /// # Errors
    /// If this machine does not support that.
    pub(crate) fn reset_connections(&self, host: u8) -> Result<(), String> {
        ip(&["netns", "exec", &self.space(host), "ss", "--kill", "--tcp", "state", "established"])
    }

    /// From now on this percentage of the packets between hosts is lost, at random.
    ///
    /// # Errors
    /// If this machine does not support that.
    pub(crate) fn lose(&self, percent: u8) -> Result<(), String> {
        self.in_hub(&["nft", "add", "table", "inet", "loss"])?;
        let hook = "{ type filter hook forward priority 0; }";
        self.in_hub(&["nft", "add", "chain", "inet", "loss", "passing", hook])?;
        let percent = percent.to_string();
        self.in_hub(&[
            "nft", "add", "rule", "inet", "loss", "passing", "numgen", "random", "mod", "100", "<", &percent, "drop",
        ])
    }

    /// From now on only packets from or to these ports pass between hosts. Others are dropped without an error.
    ///
    /// # Errors
    /// If this machine does not support that.
    pub(crate) fn wall(&self, ports: &[u16]) -> Result<(), String> {
        let ports = ports.iter().map(u16::to_string).collect::<Vec<_>>().join(", ");
        let ports = format!("{{ {ports} }}");
        let hook = "{ type filter hook forward priority 0; }";
        self.in_hub(&["nft", "add", "table", "inet", "wall"])?;
        self.in_hub(&["nft", "add", "chain", "inet", "wall", "passing", hook])?;
        let rule = ["tcp", "dport", "!=", &ports, "tcp", "sport", "!=", &ports, "drop"];
        self.in_hub(&[&["nft", "add", "rule", "inet", "wall", "passing"], &rule[..]].concat())
    }

    /// Limits the incoming bandwidth of a host to this number of Mbit/s.
    ///
    /// # Errors
    /// If this machine does not support that.
    pub(crate) fn narrow(&self, host: u8, mbits: u32) -> Result<(), String> {
        let link = format!("r{host}");
        let rate = format!("{mbits}mbit");
        self.in_hub(&[
            "tc", "qdisc", "add", "dev", &link, "root", "tbf", "rate", &rate, "burst", "64kb", "latency", "200ms",
        ])
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        drop(self.cleanup.stdin.take());
        let _ = self.cleanup.wait();
    }
}

fn ip(words: &[&str]) -> Result<(), String> {
    let said = Command::new("ip").args(words).output().map_err(|error| format!("there is no `ip` here: {error}"))?;
    if said.status.success() {
        return Ok(());
    }
    Err(format!("`ip {}`: {}", words.join(" "), String::from_utf8_lossy(&said.stderr).trim()))
}

/// Removes the networks of ended processes.
fn remove_leftovers() {
    let names = fs::read_dir(NAMESPACES).into_iter().flatten().flatten();
    for name in names.filter_map(|entry| entry.file_name().into_string().ok()) {
        let Some(process) = name.strip_prefix(OURS).and_then(|rest| rest.split('-').next()) else { continue };
        if !Path::new("/proc").join(process).exists() {
            let _ = ip(&["netns", "delete", &name]);
        }
    }
}
