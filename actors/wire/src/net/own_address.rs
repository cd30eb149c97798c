//! Finds the address under which other machines reach this one.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};

/// Addresses reserved for documentation; the default route leads to them.
pub const ELSEWHERE: [IpAddr; 2] =
    [IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)), IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1))];

/// The port of the discard service. Any port would do, since nothing is sent.
const DISCARD_PORT: u16 = 9;

/// This machine's address on its default route.
#[must_use]
pub fn own_address() -> Option<IpAddr> {
    ELSEWHERE.into_iter().find_map(own_address_towards)
}

/// This machine's address on the route to `ip`. Connecting a UDP socket sends nothing.
#[must_use]
pub fn own_address_towards(ip: IpAddr) -> Option<IpAddr> {
    let any: IpAddr = if ip.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect((ip, DISCARD_PORT)).ok()?;
    let own = socket.local_addr().ok()?.ip();
    if own.is_unspecified() {
        return None;
    }
    Some(own)
}
