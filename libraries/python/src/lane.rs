//! `Lane`: the exclusive use of a channel to one thread of a Python process, for a call or for a whole stream.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::{Mutex, MutexGuard};

use crate::{
    channel::Channel,
    child::Child,
    control::{Control, Order},
};

pub(crate) struct Lanes {
    main: Mutex<Channel>,
    idle: Mutex<Vec<Thread>>,
}

/// A thread of Python other than the main one. It ends when its channel is dropped.
struct Thread {
    channel: Channel,
    number: u64,
    control: Control,
    /// Such a thread gets no further call, which a late order could interrupt.
    was_interrupted: AtomicBool,
}

pub(crate) struct Lane<'a>(Held<'a>);

enum Held<'a> {
    Main(MutexGuard<'a, Channel>),
    /// The thread is `None` only during the drop.
    Shared(Option<Thread>, &'a Lanes),
}

impl Lanes {
    pub(crate) fn new(main: Channel) -> Self {
        Self { main: Mutex::new(main), idle: Mutex::default() }
    }

    pub(crate) fn main(&self) -> Lane<'_> {
        Lane(Held::Main(self.main.lock()))
    }

    pub(crate) fn idle(&self) -> Option<Lane<'_>> {
        let thread = self.idle.lock().pop()?;
        Some(Lane(Held::Shared(Some(thread), self)))
    }

    pub(crate) fn add(&self, channel: Channel, number: u64, control: Control) -> Lane<'_> {
        let thread = Thread { channel, number, control, was_interrupted: AtomicBool::new(false) };
        Lane(Held::Shared(Some(thread), self))
    }
}

impl Lane<'_> {
    pub(crate) fn channel(&self) -> &Channel {
        match &self.0 {
            Held::Main(channel) => channel,
            Held::Shared(thread, _) => {
                &thread.as_ref().expect("invariant: a lane has its thread until it is dropped").channel
            }
        }
    }

    pub(crate) fn interrupt(&self, child: &Child) {
        if let Held::Shared(Some(thread), _) = &self.0 {
            thread.was_interrupted.store(true, Ordering::Relaxed);
            thread.control.send(Order::Interrupt(thread.number));
        } else {
            child.interrupt();
        }
    }
}

impl Drop for Lane<'_> {
    fn drop(&mut self) {
        if let Held::Shared(thread, lanes) = &mut self.0
            && let Some(thread) = thread.take_if(|thread| !*thread.was_interrupted.get_mut())
        {
            lanes.idle.lock().push(thread);
        }
    }
}
