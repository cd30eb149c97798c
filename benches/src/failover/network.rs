//! A network whose links can be cut, built from network namespaces.
//!
//! ```text
//! 1 ── eth0 ═══ r1 ─┐
//! 2 ── eth0 ═══ r2 ─┤ hub: forwards between its links, and drops packets without a route
//! 3 ── eth0 ═══ r3 ─┤
//! client ─ eth0 ═ r4 ┘
//! ```
//!
//! The hub is a router, because not every kernel supports bridges. To cut a link, its end at the hub is set down. Both sides then
//! send without an error, as if a cable were pulled elsewhere. No part of the network is in the namespace of the machine, so its
//! addresses cannot collide with others.

use std::fs;
use std::path::Path;
use std::process::Command;

use super::{keeper::print_error, left_over, run_to_end, OURS};
use crate::row::Outcome;

/// The place of the client. A place is the number of a namespace that is linked to the hub. The replicas have the places 1 to 3.
pub(super) const CLIENT: u64 = 4;
/// The folder in which `ip` keeps named namespaces.
const NAMESPACES: &str = "/run/netns";

/// The name of a network, which may not exist yet.
pub(super) struct Network(String);

impl Network {
    /// The network that is named after this process.
    pub(super) fn named() -> Self {
        Self(format!("{OURS}{}", std::process::id()))
    }

    pub(super) fn of(name: &str) -> Self {
        Self(name.to_owned())
    }

    pub(super) fn name(&self) -> &str {
        &self.0
    }

    fn hub(&self) -> String {
        format!("{}-hub", self.0)
    }

    fn namespace(&self, place: u64) -> String {
        format!("{}-{place}", self.0)
    }

    pub(super) fn address(place: u64) -> String {
        format!("10.0.{place}.2")
    }

    /// Creates the network.
    ///
    /// # Errors
    /// If a part cannot be created. The caller must still remove the parts that were created.
    pub(super) fn make(&self) -> Outcome<()> {
        let hub = self.hub();
        ip(&["netns", "add", &hub])?;
        for place in 1..=CLIENT {
            let namespace = self.namespace(place);
            let link = format!("r{place}");
            let gateway = format!("10.0.{place}.1");
            ip(&["netns", "add", &namespace])?;
            ip(&["-n", &hub, "link", "add", &link, "type", "veth", "peer", "name", "eth0", "netns", &namespace])?;
            ip(&["-n", &hub, "address", "add", &format!("{gateway}/24"), "dev", &link])?;
            ip(&["-n", &hub, "link", "set", &link, "up"])?;
            ip(&["-n", &namespace, "link", "set", "lo", "up"])?;
            ip(&["-n", &namespace, "address", "add", &format!("{}/24", Self::address(place)), "dev", "eth0"])?;
            ip(&["-n", &namespace, "link", "set", "eth0", "up"])?;
            ip(&["-n", &namespace, "route", "add", "default", "via", &gateway])?;
        }
        // Without this route, the router would report to senders that a link is down.
        ip(&["-n", &hub, "route", "add", "blackhole", "default"])?;
        ip(&["netns", "exec", &hub, "sh", "-c", "echo 1 > /proc/sys/net/ipv4/ip_forward"])
    }

    /// A command that runs at one of the places.
    pub(super) fn command(&self, place: u64, program: &Path) -> Command {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.namespace(place)]).arg(program);
        command
    }

    /// Cuts or restores the link of a place.
    ///
    /// # Errors
    /// If `ip` fails.
    pub(super) fn set_link(&self, place: u64, up: bool) -> Outcome<()> {
        let state = if up { "up" } else { "down" };
        ip(&["-n", &self.hub(), "link", "set", &format!("r{place}"), state])
    }

    /// Removes all existing parts. Links are removed with their namespaces.
    pub(super) fn remove(&self) {
        let namespaces = (1..=CLIENT).map(|place| self.namespace(place));
        for name in namespaces.chain([self.hub()]) {
            if Path::new(NAMESPACES).join(&name).exists() {
                print_error(ip(&["netns", "delete", &name]));
            }
        }
    }

    /// Removes the networks of processes that have ended.
    pub(super) fn remove_leftovers() {
        let Ok(entries) = fs::read_dir(NAMESPACES) else { return };
        let names = entries.flatten().filter_map(|entry| entry.file_name().into_string().ok());
        for name in left_over(names) {
            print_error(ip(&["netns", "delete", &name]));
        }
    }
}

fn ip(words: &[&str]) -> Outcome<()> {
    run_to_end(Command::new("ip").args(words))
}
