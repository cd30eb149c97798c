//! How the leader waits for data: it spins for the time that the [`SpinPolicy`] allows, and then blocks.
//!
//! The writer of a ring sends one wake-up. From then on the ring is *watched*: the leader checks it without a system call.
//!
//! Invariant: the leader blocks only while no ring is watched.

use std::{
    io,
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use mio::{Events, Poll};

use super::{connection::PeerConnection, spin_policy::SpinPolicy, ReadyConnections, WAKER};

/// Limit of the events that one poll reads.
const EVENTS_MAX: usize = 64;
/// Reads of the most recently active socket between two polls of all sockets. A read notices a message 0.5 µs earlier than a poll.
const READS_BETWEEN_POLLS: usize = 4;
/// The time for which the leader checks only rings, before it polls the sockets and offers its processor to other threads.
const RING_SPIN: Duration = Duration::from_micros(3);
/// A yield that takes longer has run another thread.
const YIELD_ALONE_MAX: Duration = Duration::from_micros(2);
/// The longest time for which busy rings delay a poll of the sockets.
const POLL_EVERY: Duration = Duration::from_micros(30);
/// Limit of the watched rings.
const WATCHED_MAX: usize = 256;

pub(super) struct PollState {
    poll: Poll,
    pub(super) events: Events,
    pub(super) polled_at: Instant,
    /// When the sessions had their last tick.
    pub(super) ticked_at: Instant,
    /// `None` on a machine with one processor.
    spin_policy: Option<SpinPolicy>,
    /// Whether another thread needs this processor. That thread may be the writer of the next message.
    is_processor_shared: bool,
    /// The socket with the latest message; usually the next message arrives there too.
    last_socket: Weak<PeerConnection>,
    watched: Vec<Arc<PeerConnection>>,
}

impl PollState {
    pub(super) fn new(poll: Poll) -> Self {
        let has_several_cpus = std::thread::available_parallelism().is_ok_and(|cpus| cpus.get() > 1);
        Self {
            poll,
            events: Events::with_capacity(EVENTS_MAX),
            polled_at: Instant::now(),
            ticked_at: Instant::now(),
            spin_policy: if has_several_cpus { Some(SpinPolicy::default()) } else { None },
            is_processor_shared: false,
            last_socket: Weak::new(),
            watched: Vec::new(),
        }
    }

    /// Waits for `events`, or for data that the poll does not report. Adds the connections with such data to `ready`.
    pub(super) fn wait(&mut self, timeout: Duration, ready: &mut ReadyConnections) -> io::Result<()> {
        self.events.clear();
        if self.watched.len() > WATCHED_MAX {
            self.unwatch(ready);
        }
        self.check_rings(ready);
        if timeout.is_zero() {
            return self.poll(timeout);
        }
        let began = Instant::now();
        let is_poll_overdue = began > self.polled_at + POLL_EVERY;
        let has_busy_rings = !self.watched.is_empty() || !ready.is_empty();
        if is_poll_overdue && has_busy_rings {
            self.poll(Duration::ZERO)?;
        }
        let spin_time = self.spin_policy.as_ref().map_or(Duration::ZERO, |policy| policy.polls().min(timeout));
        let mut now = began;
        while self.is_idle(ready) && now < began + spin_time {
            now = self.spin(now, ready)?;
        }
        if self.is_idle(ready) {
            self.unwatch(ready);
            let timeout = if ready.is_empty() { timeout } else { Duration::ZERO };
            self.poll(timeout)?;
            now = self.polled_at;
        }
        let has_message = !ready.is_empty() || self.events.iter().any(|event| event.token() != WAKER);
        if let Some(policy) = &mut self.spin_policy {
            policy.on_waited(now - began, has_message);
        }
        Ok(())
    }

    /// The poll has reported this connection.
    pub(super) fn on_event(&mut self, peer: &Arc<PeerConnection>) {
        let Some(ring) = peer.ring() else {
            self.last_socket = Arc::downgrade(peer);
            return;
        };
        if ring.is_closed() {
            self.watched.retain(|other| !Arc::ptr_eq(other, peer));
        } else if !self.watched.iter().any(|other| Arc::ptr_eq(other, peer)) {
            self.last_socket = Weak::new();
            self.watched.push(peer.clone());
        }
    }

    fn is_idle(&self, ready: &ReadyConnections) -> bool {
        ready.is_empty() && self.events.is_empty()
    }

    /// Checks the rings and the sockets for one round. Returns the latest reading of the clock.
    fn spin(&mut self, mut now: Instant, ready: &mut ReadyConnections) -> io::Result<Instant> {
        let last_socket = self.last_socket.upgrade();
        let has_only_rings = !self.watched.is_empty() && last_socket.is_none();
        let until = if has_only_rings && !self.is_processor_shared { now + RING_SPIN } else { now };
        self.check_rings(ready);
        while ready.is_empty() && now < until {
            now = Instant::now();
            self.check_rings(ready);
        }
        if !ready.is_empty() {
            return Ok(now);
        }
        // Poll all sockets first, so that a busy socket does not delay the others.
        self.poll(Duration::ZERO)?;
        if let Some(socket) = last_socket
            && self.events.is_empty()
        {
            let has_bytes = (0..READS_BETWEEN_POLLS).any(|_| socket.look_for_bytes());
            if has_bytes {
                ready.push(socket);
            }
        }
        if !self.is_idle(ready) {
            return Ok(self.polled_at);
        }
        std::thread::yield_now();
        now = Instant::now();
        let yield_time = now - self.polled_at;
        self.is_processor_shared = yield_time > YIELD_ALONE_MAX;
        if let Some(policy) = &mut self.spin_policy {
            policy.on_yielded(yield_time);
        }
        Ok(now)
    }

    fn poll(&mut self, timeout: Duration) -> io::Result<()> {
        let polled = self.poll.poll(&mut self.events, Some(timeout));
        self.polled_at = Instant::now();
        polled
    }

    fn check_rings(&self, ready: &mut ReadyConnections) {
        for peer in &self.watched {
            if peer.ring().is_some_and(|ring| ring.reader.lock().has_new_bytes()) {
                ready.push(peer.clone());
            }
        }
    }

    fn unwatch(&mut self, ready: &mut ReadyConnections) {
        for ring in self.watched.iter().filter_map(|peer| peer.ring()) {
            ring.reader.lock().announce_sleep();
        }
        self.check_rings(ready);
        self.watched.clear();
    }
}
