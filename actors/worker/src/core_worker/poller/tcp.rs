//! A TCP connection, encrypted or not. No method blocks.

use std::{
    io::{self, ErrorKind, Read, Write},
    net::{Shutdown, TcpStream},
    os::fd::AsRawFd,
};

use actinic_actors_wire::net::tls::plainly;
use mio::{unix::SourceFd, Interest, Registry, Token};
use tokio::sync::OwnedSemaphorePermit;

pub(in crate::core_worker) struct TcpChannel {
    socket: TcpStream,
    tls: Option<rustls::Connection>,
    /// The permit that counts this connection towards the limit of connections.
    _place: Option<OwnedSemaphorePermit>,
}

impl TcpChannel {
    /// A connection after its handshake.
    pub(in crate::core_worker) fn new(
        socket: TcpStream,
        tls: Option<rustls::Connection>,
        place: Option<OwnedSemaphorePermit>,
    ) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        Ok(Self { socket, tls, _place: place })
    }

    /// Registers for data and for room. TCP reports room only after a write has found none, so the poll can always watch for it.
    pub(super) fn register(&self, registry: &Registry, token: Token) -> io::Result<()> {
        registry.register(&mut SourceFd(&self.socket.as_raw_fd()), token, Interest::READABLE | Interest::WRITABLE)
    }

    pub(in crate::core_worker) fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let Some(tls) = &mut self.tls else { return self.socket.read(bytes) };
        loop {
            match tls.reader().read(bytes) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                read => return read.map_err(plainly),
            }
            let received = tls.read_tls(&mut self.socket)?;
            if received == 0 {
                return Ok(0);
            }
            let processed = tls.process_new_packets().map_err(|error| io::Error::new(ErrorKind::InvalidData, error));
            // TLS may have to send a reply.
            let _ = write_out(tls, &mut self.socket);
            processed?;
        }
    }

    pub(in crate::core_worker) fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let Some(tls) = &mut self.tls else { return self.socket.write(bytes) };
        // TLS buffers one write at most. The rest waits in the session, which is bounded.
        write_out(tls, &mut self.socket)?;
        tls.writer().write(bytes)
    }

    /// Another descriptor of the socket, to wait for it on another thread.
    pub(in crate::core_worker) fn duplicate(&self) -> io::Result<TcpStream> {
        self.socket.try_clone()
    }

    /// Writes what TLS has buffered.
    pub(in crate::core_worker) fn flush(&mut self) -> io::Result<()> {
        let Some(tls) = &mut self.tls else { return Ok(()) };
        write_out(tls, &mut self.socket)
    }
}

fn write_out(tls: &mut rustls::Connection, socket: &mut TcpStream) -> io::Result<()> {
    while tls.wants_write() {
        tls.write_tls(socket)?;
    }
    Ok(())
}

impl Drop for TcpChannel {
    fn drop(&mut self) {
        // A child process may hold the socket open. An error means that it is closed already.
        let _ = self.socket.shutdown(Shutdown::Both);
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use rustls::{ClientConnection, ServerConnection};

    use super::*;
    use actinic_actors_wire::net::tls::{Identity, Tls};

    fn pair() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let local = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (remote, _) = listener.accept().unwrap();
        (local, remote)
    }

    fn retry_while_blocked<T>(mut try_once: impl FnMut() -> io::Result<T>) -> T {
        loop {
            match try_once() {
                Ok(done) => return done,
                Err(error) if error.kind() == ErrorKind::WouldBlock => std::thread::yield_now(),
                Err(error) => panic!("{error}"),
            }
        }
    }

    #[test]
    fn encrypted_frames_are_decrypted_by_the_peer() {
        let (local, remote) = pair();
        let (client, server) = Tls::of_identity(Identity::make().unwrap()).unwrap().configs().unwrap();
        let name = rustls::pki_types::ServerName::try_from("cluster.actinic.internal").unwrap();
        let client = ClientConnection::new(client, name).unwrap().into();
        let server = ServerConnection::new(server.unwrap()).unwrap().into();
        let mut local = TcpChannel::new(local, Some(client), None).unwrap();
        let mut remote = TcpChannel::new(remote, Some(server), None).unwrap();
        let sent: Vec<u8> = (0..1_000_000_u32).map(|n| n as u8).collect();
        let bytes = sent.clone();
        let writing = std::thread::spawn(move || {
            let mut left = &bytes[..];
            while !left.is_empty() {
                let written = retry_while_blocked(|| {
                    // Reads the server's part of the handshake.
                    let _ = local.read(&mut [0; 1]);
                    local.write(left)
                });
                left = &left[written..];
            }
            retry_while_blocked(|| local.flush());
        });
        let mut received = Vec::new();
        let mut buffer = vec![0; 1 << 16];
        while received.len() < sent.len() {
            let read = retry_while_blocked(|| remote.read(&mut buffer));
            received.extend_from_slice(&buffer[..read]);
        }
        writing.join().unwrap();
        assert!(received == sent, "all bytes, in order");
    }
}
