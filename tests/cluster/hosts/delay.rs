//! A forwarder that delays data. The order is kept, and the rate is not limited.
//!
//! Its threads end with their connections, and its listener ends with the process. The amount of delayed data is
//! bounded.

use std::{
    io::{Read, Write},
    net::{Shutdown, TcpListener, TcpStream},
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

/// The maximum number of delayed pieces in one direction of a connection.
const PIECES_MAX: usize = 1_024;

/// Forwards connections from `from` to `to`, with `delay` in each direction. Uses the network of the calling thread.
pub(crate) fn forward(from: &str, to: &str, delay: Duration) {
    let listener = TcpListener::bind(from).unwrap();
    let to = to.to_owned();
    thread::spawn(move || {
        for caller in listener.incoming().map_while(Result::ok) {
            let Ok(called) = TcpStream::connect(&to) else { continue };
            let _ = (caller.set_nodelay(true), called.set_nodelay(true));
            let back = caller.try_clone().unwrap();
            let forth = called.try_clone().unwrap();
            carry(caller, forth, delay);
            carry(called, back, delay);
        }
    });
}

fn carry(mut from: TcpStream, mut to: TcpStream, delay: Duration) {
    let (put, take) = mpsc::sync_channel::<(Instant, Vec<u8>)>(PIECES_MAX);
    thread::spawn(move || {
        let mut piece = vec![0; 64 << 10];
        while let Ok(read @ 1..) = from.read(&mut piece) {
            if put.send((Instant::now() + delay, piece[..read].to_vec())).is_err() {
                break;
            }
        }
        let _ = from.shutdown(Shutdown::Read);
    });
    thread::spawn(move || {
        for (due, piece) in take {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            if to.write_all(&piece).is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Both);
    });
}
