//! Ends a TCP connection that a library in this process owns, when the library provides no handle to the connection.
#![allow(unsafe_code)]

use std::{
    fs,
    mem::ManuallyDrop,
    net::{Shutdown, SocketAddr, TcpStream},
    os::fd::{FromRawFd, RawFd},
};

/// Shuts down the connection from `peer` to the local `port`, so that its owner's next write fails. Searches all open files.
///
/// Call it on the thread that owns the connection, so that its descriptor cannot be reused meanwhile.
pub fn shut_down(port: u16, peer: SocketAddr) {
    let Ok(open_files) = fs::read_dir("/dev/fd") else { return };
    for file in open_files.flatten() {
        let name = file.file_name();
        let Some(name) = name.to_str() else { continue };
        let Ok(descriptor) = name.parse::<RawFd>() else { continue };
        // SAFETY: the descriptor is not closed here. If it is already closed, or is not a socket, the address lookup merely fails.
        let socket = ManuallyDrop::new(unsafe { TcpStream::from_raw_fd(descriptor) });
        if socket.peer_addr().is_ok_and(|found| found == peer)
            && socket.local_addr().is_ok_and(|own| own.port() == port)
        {
            let _ = socket.shutdown(Shutdown::Both);
            return;
        }
    }
}
