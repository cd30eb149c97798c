//! Connections with an incomplete handshake.
//!
//! Invariants:
//! - There are at most `CALLERS_MAX` of them, with one task and one socket each.
//! - At the limit, a new connection replaces the oldest connection of the origin with the most connections. So an origin that opens
//!   many silent connections displaces only its own, and other origins have time for a handshake over a slow network.

use std::{
    cell::RefCell,
    collections::VecDeque,
    future::Future,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    rc::Rc,
};

use actinic_actors_base::{sorted::SortedMap, spawn};
use tokio::task::AbortHandle;

/// Limit of pending handshakes for one listener.
pub(crate) const CALLERS_MAX: usize = 256;

/// The address of a caller. Callers with the same origin share one quota, and an origin can have many addresses.
pub trait Origin: Copy + 'static {
    /// The machine or network of the caller.
    fn origin(&self) -> IpAddr;
}

impl Origin for SocketAddr {
    fn origin(&self) -> IpAddr {
        match self.ip().to_canonical() {
            address if address.is_loopback() => Ipv4Addr::LOCALHOST.into(),
            IpAddr::V4(address) => address.into(),
            // A host can use every address of its /64 network.
            IpAddr::V6(address) => {
                let network_prefix = u128::from(address) >> 64;
                Ipv6Addr::from(network_prefix << 64).into()
            }
        }
    }
}

/// Callers on a Unix socket belong to this machine.
impl Origin for () {
    fn origin(&self) -> IpAddr {
        Ipv4Addr::LOCALHOST.into()
    }
}

struct Waiting<C> {
    number: u64,
    caller: C,
    task: AbortHandle,
}

/// The pending handshakes, in the order of their start.
pub struct PendingHandshakes<C> {
    callers: Rc<RefCell<VecDeque<Waiting<C>>>>,
    last_number: u64,
}

impl<C: Origin> Default for PendingHandshakes<C> {
    fn default() -> Self {
        Self::new()
    }
}

impl<C: Origin> PendingHandshakes<C> {
    pub fn new() -> Self {
        Self { callers: Rc::default(), last_number: 0 }
    }

    /// Runs a handshake on the current thread. Returns the caller of the connection that was closed to make room, if there is one.
    pub fn admit(&mut self, caller: C, handshake: impl Future<Output = ()> + 'static) -> Option<C> {
        let displaced = self.make_room();
        self.last_number += 1;
        let number = self.last_number;
        let callers = self.callers.clone();
        let task = spawn::local(async move {
            handshake.await;
            let mut callers = callers.borrow_mut();
            if let Ok(at) = callers.binary_search_by_key(&number, |waiting| waiting.number) {
                callers.remove(at);
            }
        });
        self.callers.borrow_mut().push_back(Waiting { number, caller, task: task.abort_handle() });
        displaced
    }

    fn make_room(&self) -> Option<C> {
        let mut callers = self.callers.borrow_mut();
        if callers.len() < CALLERS_MAX {
            return None;
        }
        let mut shares: SortedMap<IpAddr, usize> = SortedMap::new();
        for waiting in callers.iter() {
            *shares.entry(waiting.caller.origin()).or_default() += 1;
        }
        let largest = shares.values().copied().max()?;
        let oldest = callers.iter().position(|waiting| shares[&waiting.caller.origin()] == largest)?;
        let Waiting { caller, task, .. } = callers.remove(oldest)?;
        task.abort();
        Some(caller)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Guarantee: Silent connections, in any number, do not keep others from connecting, even with slow handshakes.
    // Also tested by `thousands_of_silent_connections_block_no_client`, `an_encrypted_listener_withstands_the_same_attacks`.
    #[actix::test]
    async fn a_new_handshake_replaces_the_oldest_of_the_largest_origin() {
        let mut pending_handshakes = PendingHandshakes::new();
        let at = |host: u8, port: u16| SocketAddr::from(([10, 0, 0, host], port));
        let honest = at(1, 1);
        assert_eq!(pending_handshakes.admit(honest, std::future::pending()), None);
        // The honest caller holds one place, and the second host fills the others.
        for port in 1..CALLERS_MAX as u16 {
            assert_eq!(pending_handshakes.admit(at(2, port), std::future::pending()), None);
        }
        for port in 1..1_000 {
            let gone = pending_handshakes.admit(at(2, 1_000 + port), std::future::pending());
            assert!(gone.is_some_and(|gone| gone != honest), "connections of another host displaced an honest client");
        }
        assert!(pending_handshakes.admit(at(3, 1), async {}).is_some());
        while pending_handshakes.callers.borrow().len() == CALLERS_MAX {
            tokio::task::yield_now().await;
        }
        assert_eq!(
            pending_handshakes.admit(at(3, 2), std::future::pending()),
            None,
            "a completed handshake has made room"
        );
    }

    #[test]
    fn addresses_of_one_host_s_prefix_are_one_origin() {
        let origin = |text: &str| text.parse::<SocketAddr>().unwrap().origin();
        assert_eq!(origin("127.0.0.1:1"), origin("127.9.9.9:2"));
        assert_eq!(origin("127.0.0.1:1"), origin("[::1]:2"));
        assert_eq!(origin("[2001:db8::1]:1"), origin("[2001:db8::ffff:1]:1"));
        assert_ne!(origin("[2001:db8::1]:1"), origin("[2001:db8:1::1]:1"));
        assert_ne!(origin("10.0.0.1:1"), origin("10.0.0.2:1"));
        assert_eq!(origin("[::ffff:10.0.0.1]:1"), origin("10.0.0.1:1"));
    }
}
