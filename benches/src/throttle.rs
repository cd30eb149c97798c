//! A link with limited bandwidth: a forwarder that passes a maximum number of bytes per second in each direction.
//!
//! All connections through one link share its bandwidth, as on a network card. Bytes stay in order. The listener ends with the link,
//! and the threads end with their connections.

use std::{
    io::{self, Read, Write},
    net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream},
    sync::{
        atomic::{AtomicBool, Ordering},
        Arc, Mutex, PoisonError,
    },
    thread,
    time::{Duration, Instant},
};

/// The size of the forwarded pieces.
const PIECE_BYTES: usize = 64 << 10;

/// One direction of a link, with the time when it is free again.
struct Lane {
    bytes_a_second: f64,
    free_at: Mutex<Instant>,
}

impl Lane {
    fn new(bytes_a_second: f64) -> Arc<Self> {
        Arc::new(Self { bytes_a_second, free_at: Mutex::new(Instant::now()) })
    }

    /// Waits until `bytes` more bytes have passed the lane, behind all earlier bytes.
    fn pass(&self, bytes: usize) {
        let takes = Duration::from_secs_f64(bytes as f64 / self.bytes_a_second);
        let until = {
            let mut free_at = self.free_at.lock().unwrap_or_else(PoisonError::into_inner);
            *free_at = (*free_at).max(Instant::now()) + takes;
            *free_at
        };
        thread::sleep(until.saturating_duration_since(Instant::now()));
    }
}

/// A link to one address.
pub(crate) struct Link {
    address: SocketAddr,
    is_closed: Arc<AtomicBool>,
}

impl Link {
    /// Opens a link on loopback to `to`, which need not accept connections yet.
    ///
    /// # Errors
    /// If the system cannot open the listener.
    pub(crate) fn open(to: SocketAddr, bytes_a_second: f64) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let address = listener.local_addr()?;
        let is_closed = Arc::new(AtomicBool::new(false));
        let must_stop = is_closed.clone();
        thread::spawn(move || {
            let forth = Lane::new(bytes_a_second);
            let back = Lane::new(bytes_a_second);
            for caller in listener.incoming().map_while(Result::ok) {
                if must_stop.load(Ordering::Acquire) {
                    return;
                }
                // If the destination does not accept, the connection is closed.
                let _ = connect(caller, to, &forth, &back);
            }
        });
        Ok(Self { address, is_closed })
    }

    /// The address of the link.
    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.is_closed.store(true, Ordering::Release);
        // Wakes the listener.
        let _ = TcpStream::connect(self.address);
    }
}

fn connect(caller: TcpStream, to: SocketAddr, forth: &Arc<Lane>, back: &Arc<Lane>) -> io::Result<()> {
    let target = TcpStream::connect(to)?;
    caller.set_nodelay(true)?;
    target.set_nodelay(true)?;
    let from_caller = caller.try_clone()?;
    let to_caller = caller;
    let from_target = target.try_clone()?;
    let to_target = target;
    let forth = forth.clone();
    let back = back.clone();
    thread::spawn(move || carry(from_caller, to_target, &forth));
    thread::spawn(move || carry(from_target, to_caller, &back));
    Ok(())
}

fn carry(mut from: TcpStream, mut to: TcpStream, lane: &Lane) {
    let mut piece = vec![0; PIECE_BYTES];
    while let Ok(read) = from.read(&mut piece)
        && read > 0
    {
        lane.pass(read);
        if to.write_all(&piece[..read]).is_err() {
            break;
        }
    }
    let _ = from.shutdown(Shutdown::Both);
    let _ = to.shutdown(Shutdown::Both);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_throttled_link_keeps_its_rate_and_loses_nothing() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a listener");
        let link = Link::open(listener.local_addr().expect("its address"), 10e6).expect("a link");
        let server = thread::spawn(move || {
            let (mut stream, _) = listener.accept().expect("a caller");
            let bytes: Vec<u8> = (0..1_000_000_u32).map(|at| at as u8).collect();
            stream.write_all(&bytes).expect("written");
        });
        let since = Instant::now();
        let mut received = Vec::new();
        TcpStream::connect(link.address()).expect("called").read_to_end(&mut received).expect("received");
        let took = since.elapsed();
        server.join().expect("the server has ended");
        assert_eq!(received.len(), 1_000_000);
        assert!(received.iter().enumerate().all(|(at, byte)| *byte == at as u8));
        assert!(took >= Duration::from_millis(100), "1 MB at 10 MB/s took {took:?}");
    }
}
