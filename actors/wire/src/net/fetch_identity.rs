//! A joining node requests the cluster's certificate and key from another node.
//!
//! The answer is encrypted. It comes from a node that presents the certificate named by the join token, and is given only to a
//! caller that has proved the token.

use std::{io, net::TcpStream};

use tokio::time::timeout;

use super::{
    frame::{decode, Purpose},
    handshake,
    tls::Identity,
    Membership, NetError, NetLimits,
};

/// Requests the identity from the node at `address`. Blocks, since a starting node has no runtime yet.
///
/// # Errors
/// [`NetError`].
pub fn ask_identity(address: &str, membership: &Membership) -> Result<Identity, NetError> {
    let built = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = built.map_err(|error| NetError::Thread(Some(error)))?;
    runtime.block_on(ask(address, membership))
}

/// Opens an unencrypted connection for `purpose` and completes the handshake. For tests that send frames by hand.
///
/// # Errors
/// [`NetError`].
pub fn connect(address: &str, membership: &Membership, purpose: Purpose) -> Result<TcpStream, NetError> {
    let built = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = built.map_err(|error| NetError::Thread(Some(error)))?;
    let handshake_max = NetLimits::default().handshake_max;
    runtime.block_on(async {
        let (stream, _) = handshake::call(address, membership, purpose, handshake_max).await?;
        let (socket, _, _) = stream.into_parts().map_err(|source| NetError::of(address, source))?;
        socket.set_nonblocking(false).map_err(|source| NetError::of(address, source))?;
        Ok(socket)
    })
}

async fn ask(address: &str, membership: &Membership) -> Result<Identity, NetError> {
    let handshake_max = NetLimits::default().handshake_max;
    let (mut stream, _) = handshake::call(address, membership, Purpose::Identity, handshake_max).await?;
    let failed = |source| NetError::of(address, source);
    let garbled = |source| NetError::Garbled { address: address.to_owned(), source };
    let silent = |_| NetError::Silent { address: address.to_owned(), waited: handshake_max };
    let read = timeout(handshake_max, handshake::read_frame(&mut stream)).await.map_err(silent)?;
    let frame = read.map_err(failed)?;
    let answer = frame.map_err(garbled)?;
    let pem: String = decode(&answer).map_err(garbled)?;
    Identity::from_pem(pem).map_err(|error| failed(io::Error::other(error)))
}
