//! `Control`: orders to a Python process that need no answer, and do not wait for a running call. `actinic_threads.py` follows them.
//!
//! An order is two numbers on a socket of its own: a kind, and the number of a channel or a result. A thread writes them, since the socket
//! fills up while Python is stuck, and the drop of a value must not block.

use std::{
    io,
    os::{fd::AsFd, unix::net::UnixStream},
    sync::mpsc::{self, Sender},
};

use crate::channel::{send_with_files, OtherEnd};

pub(crate) enum Order {
    /// Starts a thread that answers the channel with this number.
    Open(u64, OtherEnd),
    /// Raises `KeyboardInterrupt` in the call on the channel with this number.
    Interrupt(u64),
    /// Frees the result that the process holds under this key.
    Release(u64),
}

#[derive(Clone)]
pub(crate) struct Control(Sender<Order>);

impl Control {
    /// Starts the thread. It ends with the last clone, or with the first order after the end of the process.
    pub(crate) fn start(socket: UnixStream) -> io::Result<Self> {
        let (sender, orders) = mpsc::channel();
        let write_all = move || -> io::Result<()> {
            for order in orders {
                match order {
                    Order::Open(number, end) => {
                        send_with_files(&socket, &[0, number], &[end.socket.as_fd(), end.memory.as_fd()])?;
                    }
                    Order::Interrupt(number) => send_with_files(&socket, &[1, number], &[])?,
                    Order::Release(key) => send_with_files(&socket, &[2, key], &[])?,
                }
            }
            Ok(())
        };
        std::thread::Builder::new().name("python-control".to_owned()).spawn(write_all)?;
        Ok(Self(sender))
    }

    /// An order to an ended process has no effect.
    pub(crate) fn send(&self, order: Order) {
        let _ = self.0.send(order);
    }
}
