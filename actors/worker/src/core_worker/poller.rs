//! Reads the direct connections of a process to other processes, on one thread at a time.
//!
//! No thread is reserved for reading. An idle worker thread polls, reads a task, and runs it at once. A thread that waits in `get`
//! polls and reads its result itself. So a task in another process wakes two threads, one in each process, as a round trip between
//! two blocking sockets does. A reader thread would double the wake-ups, and a wake-up costs more than an empty task.
//!
//! This is the leader/followers pattern: the *leader* polls, and waiting threads follow. When the leader leaves, a follower or an
//! idle thread takes over. [`LeaderCore`] decides which. Before the leader blocks, it polls for a short time ([`spin_policy`]).
//!
//! Frames that need not leave at once are batched. They are written when 16 KiB have accumulated, when a thread polls or blocks, or
//! at the next tick of the monitor.
//!
//! Invariants:
//!
//! - While there are connections, either a thread polls them, or the monitor keeps ticking until one does.
//! - If user code waits on a thread that leads or reads a connection, the thread first gives up the lead and the reading.

pub mod channel;
pub mod connection;
pub(super) mod handling;
mod ring;
pub mod ring_channel;
pub mod session;
pub mod spin_policy;
pub(super) mod tcp;
mod waiting;

use std::{
    cell::RefCell,
    io,
    sync::{
        atomic::{AtomicBool, Ordering},
        Arc, Weak,
    },
    time::{Duration, Instant},
};

use actinic_actors_engine::runtime::{
    engine::Engine,
    slot::{Latch, Waited, Wake},
    threads::leader::{Follower, LeaderCore, PollerState},
};
use mio::{Poll, Registry, Token, Waker};
use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use slab::Slab;
use smallvec::SmallVec;

use self::{
    channel::Channel,
    connection::{ConnectionHandler, PeerConnection},
    waiting::PollState,
};
use super::next_work::{self, NextWork};

/// The token of the waker. The connections use the other tokens.
const WAKER: Token = Token(usize::MAX);
/// The interval of the ticks of sessions. No poll blocks for longer.
const TICK_INTERVAL: Duration = Duration::from_secs(1);

thread_local! {
    /// The poller that this thread leads.
    static LEADS: RefCell<Option<Arc<Poller>>> = const { RefCell::new(None) };
}

/// Gives up the lead when it is dropped, also by a panic.
struct LeadGuard<'a>(&'a Arc<Poller>);

impl<'a> LeadGuard<'a> {
    /// Makes the calling thread the leader.
    fn begin(poller: &'a Arc<Poller>) -> Self {
        LEADS.set(Some(poller.clone()));
        Self(poller)
    }
}

impl Drop for LeadGuard<'_> {
    fn drop(&mut self) {
        if self.0.is_led_here() {
            give_up_lead();
        }
    }
}

/// Gives up the lead of this thread, if it has one.
fn give_up_lead() {
    if let Some(poller) = LEADS.take() {
        poller.pass_on();
    }
}

/// Prepares this thread to wait: other threads take over its polling, its reading and its next work. Returns whether this thread is
/// handling a message.
pub(super) fn step_back() -> bool {
    give_up_lead();
    next_work::hand_over();
    handling::step_back()
}

/// Connections with new data.
pub(super) type ReadyConnections = SmallVec<Arc<PeerConnection>, 4>;

impl NextWork for ReadyConnections {
    fn hand_over(self: Box<Self>) {
        for connection in *self {
            connection.serve_elsewhere();
        }
    }
}

/// A thread that waits while another thread leads.
struct Waiting {
    signal: Arc<Latch>,
    is_promoted: Arc<AtomicBool>,
}

/// The role of a thread that begins to wait.
enum Role {
    Leads,
    /// `promotion_flag` is set when the lead passes to this thread.
    Follows {
        follower: Follower,
        promotion_flag: Arc<AtomicBool>,
    },
}

#[derive(Default)]
struct Lead {
    core: LeaderCore,
    waiting: FxHashMap<Follower, Waiting>,
}

impl Lead {
    fn enter(&mut self, signal: &Arc<Latch>) -> Role {
        let Err(follower) = self.core.on_wait() else { return Role::Leads };
        let promotion_flag = Arc::new(AtomicBool::new(false));
        self.waiting.insert(follower, Waiting { signal: signal.clone(), is_promoted: promotion_flag.clone() });
        Role::Follows { follower, promotion_flag }
    }

    /// A follower has stopped waiting. Returns whether it leads now.
    fn on_follower_left(&mut self, follower: Follower) -> bool {
        self.waiting.remove(&follower);
        self.core.on_follower_left(follower)
    }
}

/// All direct connections of a process.
pub struct Poller {
    polling: Mutex<PollState>,
    registry: Registry,
    waker: Waker,
    lead: Mutex<Lead>,
    connections: Mutex<Slab<Arc<PeerConnection>>>,
    /// Connections with frames to write.
    listed: Mutex<Vec<Arc<PeerConnection>>>,
    has_listed: AtomicBool,
    /// Whether the other end of a connection may read too slowly.
    is_crowded: Arc<AtomicBool>,
    engine: Mutex<Weak<Engine>>,
}

impl Poller {
    /// # Errors
    /// The system's error.
    pub fn new() -> io::Result<Arc<Self>> {
        let poll = Poll::new()?;
        let registry = poll.registry().try_clone()?;
        let waker = Waker::new(&registry, WAKER)?;
        Ok(Arc::new(Self {
            polling: Mutex::new(PollState::new(poll)),
            registry,
            waker,
            lead: Mutex::default(),
            connections: Mutex::default(),
            listed: Mutex::default(),
            has_listed: AtomicBool::new(false),
            is_crowded: Arc::default(),
            engine: Mutex::default(),
        }))
    }

    /// Sets the engine that provides the polling threads.
    pub fn serve(&self, engine: &Arc<Engine>) {
        *self.engine.lock() = Arc::downgrade(engine);
    }

    /// Adds a connection. `handler` makes its handler.
    ///
    /// # Errors
    /// The system's error.
    pub fn add(
        self: &Arc<Self>,
        channel: Channel,
        handler: impl FnOnce(&Weak<PeerConnection>) -> Box<dyn ConnectionHandler>,
    ) -> io::Result<Arc<PeerConnection>> {
        let peer = {
            let mut connections = self.connections.lock();
            let token = connections.vacant_key();
            channel.register(&self.registry, Token(token))?;
            let peer = PeerConnection::new(channel, token, handler, self);
            connections.insert(peer.clone());
            peer
        };
        self.lead.lock().core.on_opened();
        self.tick_soon();
        Ok(peer)
    }

    fn remove(&self, token: usize) {
        let removed = self.connections.lock().try_remove(token);
        if removed.is_some() {
            self.lead.lock().core.on_closed();
        }
    }

    // --- sending -----------------------------------------------------------------------------------------------------

    fn list(&self, peer: &Arc<PeerConnection>) {
        self.listed.lock().push(peer.clone());
        self.has_listed.store(true, Ordering::Release);
        self.tick_soon();
    }

    /// Writes all queued frames.
    pub fn flush(&self) {
        if self.has_listed.swap(false, Ordering::AcqRel) {
            let listed = std::mem::take(&mut *self.listed.lock());
            let is_listed = true;
            for peer in &listed {
                peer.flush(is_listed);
            }
        }
    }

    /// A connection has many unsent bytes.
    fn on_crowded(&self) {
        self.is_crowded.store(true, Ordering::Relaxed);
    }

    /// Set while any connection may have many unsent bytes.
    pub(super) fn crowded_flag(&self) -> Arc<AtomicBool> {
        self.is_crowded.clone()
    }

    /// Whether any connection has bytes that would be lost with this process.
    pub(super) fn has_unsent(&self) -> bool {
        self.connections.lock().iter().any(|(_, peer)| peer.has_unsent())
    }

    fn watch_room(&self, channel: &Channel, token: usize, watched: bool) -> io::Result<()> {
        channel.watch_room(&self.registry, Token(token), watched)
    }

    fn tick_soon(&self) {
        if let Some(engine) = self.engine() {
            engine.run_queue.announce();
        }
    }

    fn engine(&self) -> Option<Arc<Engine>> {
        self.engine.lock().upgrade()
    }

    // --- receiving ---------------------------------------------------------------------------------------------------

    /// Lets an idle thread poll once. Returns false if another thread leads or is expected to. `asleep` is called before the thread
    /// blocks, and returns whether the thread may block; `awake` is called afterwards, before the received frames are handled.
    pub fn poll_idle(
        self: &Arc<Self>,
        for_at_most: Duration,
        asleep: impl FnOnce() -> bool,
        awake: impl FnOnce(),
    ) -> bool {
        if !self.lead.lock().core.on_idle() {
            return false;
        }
        let leading = LeadGuard::begin(self);
        let timeout = if asleep() { for_at_most } else { Duration::ZERO };
        let ready = self.poll(timeout);
        awake();
        // Handled without the lead: a received task may keep this thread busy.
        drop(leading);
        self.on_message(ready);
        true
    }

    /// Waits until `signal` is reached or the deadline has passed. Returns whether the signal was reached. The caller polls if no other
    /// thread does.
    pub fn wait(self: &Arc<Self>, signal: &Arc<Latch>, deadline: Option<Instant>, received: impl Fn()) -> bool {
        // User code that runs in a connection handler may wait, for this poller or for the poller of another runtime.
        let handles_message = step_back();
        self.flush();
        if handles_message {
            self.tick_soon();
            return signal.wait_until(deadline);
        }
        loop {
            let role = self.lead.lock().enter(signal);
            let leads = match role {
                Role::Leads => true,
                Role::Follows { follower, promotion_flag } => {
                    let waited = signal.wait_unless(deadline, &promotion_flag);
                    let promoted = self.lead.lock().on_follower_left(follower);
                    if waited != Waited::Stopped {
                        if promoted {
                            self.pass_on();
                        }
                        return waited == Waited::Reached;
                    }
                    promoted
                }
            };
            if !leads {
                continue;
            }
            if let Some(reached) = self.lead_until(signal, deadline, &received) {
                return reached;
            }
        }
    }

    /// Polls until the signal is reached. Returns `None` if code that ran meanwhile has given up the lead.
    fn lead_until(
        self: &Arc<Self>,
        signal: &Arc<Latch>,
        deadline: Option<Instant>,
        received: &impl Fn(),
    ) -> Option<bool> {
        let leading = LeadGuard::begin(self);
        signal.wake_up_by(Some(self.clone()));
        let reached = loop {
            if signal.is_reached() {
                break Some(true);
            }
            let time_left = deadline.map(|at| at.saturating_duration_since(Instant::now()));
            // Poll even if the deadline has passed. Otherwise a loop of waits with a zero timeout would never receive its results.
            let ready = self.poll(time_left.unwrap_or(TICK_INTERVAL));
            if !ready.is_empty() {
                self.on_message(ready);
                received();
            }
            if time_left == Some(Duration::ZERO) {
                break Some(signal.is_reached());
            }
            if !self.is_led_here() {
                break None;
            }
        };
        signal.wake_up_by(None);
        drop(leading);
        reached
    }

    fn is_led_here(&self) -> bool {
        LEADS.with_borrow(|led| led.as_ref().is_some_and(|led| std::ptr::eq(Arc::as_ptr(led), self)))
    }

    /// Writes queued frames, waits for events, and returns the connections that may have data.
    fn poll(&self, timeout: Duration) -> ReadyConnections {
        self.flush();
        let mut polling = self.polling.lock();
        let mut ready = ReadyConnections::new();
        if let Err(error) = polling.wait(timeout.min(TICK_INTERVAL), &mut ready) {
            if error.kind() != io::ErrorKind::Interrupted {
                tracing::error!(%error, "cannot poll the connections to other processes");
                std::thread::sleep(Duration::from_millis(1));
            }
            return ready;
        }
        if polling.polled_at > polling.ticked_at + TICK_INTERVAL {
            polling.ticked_at = polling.polled_at;
            let connections = self.connections.lock();
            for (_, peer) in connections.iter() {
                peer.tick();
            }
            let is_any_crowded = connections.iter().any(|(_, peer)| peer.is_crowded());
            self.is_crowded.store(is_any_crowded, Ordering::Relaxed);
        }
        let first_reported = ready.len();
        for event in &polling.events {
            let Token(token) = event.token();
            let peer = self.connections.lock().get(token).cloned();
            if let Some(peer) = peer {
                peer.on_event(event.is_read_closed());
                ready.push(peer);
            }
        }
        for peer in &ready[first_reported..] {
            polling.on_event(peer);
        }
        ready
    }

    /// Flushes and reads each of the ready connections, in order.
    fn on_message(&self, mut ready: ReadyConnections) {
        ready.reverse();
        while let Some(peer) = ready.pop() {
            let read = || {
                let is_listed = false;
                peer.flush(is_listed);
                peer.serve();
            };
            if ready.is_empty() {
                read();
                return;
            }
            // The poll does not report the remaining connections again, so other threads must take them over if this thread waits.
            let Some(others) = next_work::run_before(ready, read) else { return };
            ready = others;
        }
    }

    /// Passes the lead on from the thread that had it.
    fn pass_on(&self) {
        let successor = {
            let mut lead = self.lead.lock();
            let follower = lead.core.on_leave();
            follower.and_then(|follower| lead.waiting.remove(&follower))
        };
        match successor {
            Some(Waiting { signal, is_promoted }) => {
                is_promoted.store(true, Ordering::Release);
                signal.wake_up();
            }
            // The monitor ticks until a thread leads again.
            None => self.tick_soon(),
        }
    }

    fn all_connections(&self) -> Vec<Arc<PeerConnection>> {
        self.connections.lock().iter().map(|(_, peer)| peer.clone()).collect()
    }

    /// Closes all connections.
    pub fn close(&self) {
        for peer in &self.all_connections() {
            peer.shut_channel();
        }
    }

    /// Closes the connections of all sessions. The sessions continue.
    pub(super) fn break_connections(&self) {
        let connections = self.all_connections();
        for session in connections.iter().filter_map(|peer| peer.session()) {
            session.break_connection();
        }
    }

    /// Called by the monitor at each tick.
    pub fn tick(&self) -> PollerState {
        self.flush();
        self.lead.lock().core.on_tick()
    }

    /// Wakes the leader.
    pub fn wake(&self) {
        if let Err(error) = self.waker.wake() {
            tracing::error!(%error, "cannot wake the polling thread");
        }
    }
}

impl Wake for Poller {
    fn wake_up(&self) {
        // The leader checks its own signal.
        if !self.is_led_here() {
            self.wake();
        }
    }
}

impl std::fmt::Debug for Poller {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Poller").field("connections", &self.connections.lock().len()).finish_non_exhaustive()
    }
}
