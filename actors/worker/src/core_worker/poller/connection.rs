//! A direct connection to another process, which any thread can read and write.
//!
//! The [`Poller`] decides which thread reads. A [`ConnectionHandler`] handles the messages.
//!
//! Invariants:
//!
//! - Messages are handled one after the other, in the order of their arrival. If the handler of one runs user code that waits, the
//!   next ones do not wait for it ([`handling`](super::handling)).
//! - Sending never blocks. Beyond [`OUTGOING_BYTES_MAX`] unsent bytes, further tasks and calls are refused. What the other process
//!   waits for is always queued, so the queue also has the results of everything that it has requested.
//! - The end of the connection is reported once.

use std::{
    io::{self, ErrorKind},
    ops::Range,
    sync::{
        atomic::{fence, AtomicBool, Ordering},
        Arc, Weak,
    },
};

use parking_lot::{ArcMutexGuard, Mutex, RawMutex};

use super::{
    channel::Channel,
    handling::{handle, Source},
    ring_channel::RingChannel,
    session::PeerSession,
    tcp::TcpChannel,
    Poller,
};
use crate::{
    net::{
        connection::{SendError, OUTGOING_BYTES_MAX},
        frame::{frame_bytes, FrameError, FRAME_BYTES_MAX, LENGTH_BYTES},
        frame_writer::{seal_frame, WriteError},
    },
    protocol::{compact, WorkerToWorker},
};

/// Buffer size for one read.
const READ_BYTES: usize = 64 << 10;
/// Buffer size for one read while a long frame arrives.
const READ_BYTES_MAX: usize = 1 << 20;
/// Queued frames are written at once when they reach this size.
const WRITE_BYTES: usize = 16 << 10;
/// Beyond this number of unsent bytes, calls to the other process wait.
const CROWDED_BYTES: usize = OUTGOING_BYTES_MAX / 4;
/// An empty buffer that is larger than this is freed.
const KEPT_BYTES_MAX: usize = 1 << 20;

/// Receives the messages of a connection, on the thread that reads it.
pub trait ConnectionHandler: Send + Sync + 'static {
    /// Handles a message. This can run user code.
    fn on_message(&self, message: WorkerToWorker);
    /// The connection has ended.
    fn on_closed(&self, reason: &str);
}

struct Incoming {
    connection: Weak<PeerConnection>,
    buffer: Buffer,
    /// The result of a read by [`PeerConnection::look_for_bytes`] that is not handled yet.
    seen: Option<Result<Drained, String>>,
    end_reported: bool,
}

/// The right to read a connection and to handle its messages.
pub(in crate::core_worker) struct Reading(ArcMutexGuard<RawMutex, Incoming>);

impl Reading {
    /// Lets a worker thread continue. The poll does not report again what has arrived.
    pub(super) fn pass_on(self) {
        let connection = self.0.connection.upgrade();
        drop(self);
        connection.into_iter().for_each(PeerConnection::serve_elsewhere);
    }
}

/// Whether a read has emptied the socket.
type Drained = bool;

#[derive(Default)]
struct Outgoing {
    /// Unsent bytes, behind `written` bytes that were sent.
    bytes: Vec<u8>,
    written: usize,
    /// Whether the channel accepts no data.
    is_blocked: bool,
    /// Whether the connection is in the poller's list of connections to write.
    listed: bool,
    closed: bool,
}

pub struct PeerConnection {
    channel: Channel,
    pub(super) token: usize,
    handler: Box<dyn ConnectionHandler>,
    incoming: Arc<Mutex<Incoming>>,
    /// Whether data may have arrived since the last read.
    readable: AtomicBool,
    /// Whether the poll has reported the end of the incoming data. It does so once.
    hung_up: AtomicBool,
    outgoing: Mutex<Outgoing>,
    poller: Weak<Poller>,
}

impl PeerConnection {
    pub(super) fn new(
        channel: Channel,
        token: usize,
        handler: impl FnOnce(&Weak<Self>) -> Box<dyn ConnectionHandler>,
        poller: &Arc<Poller>,
    ) -> Arc<Self> {
        Arc::new_cyclic(|this| Self {
            channel,
            token,
            handler: handler(this),
            incoming: Arc::new(Mutex::new(Incoming::new(this.clone()))),
            readable: AtomicBool::new(false),
            hung_up: AtomicBool::new(false),
            outgoing: Mutex::default(),
            poller: Arc::downgrade(poller),
        })
    }

    /// Closes the connection. The thread that reads it reports the end.
    pub fn shut(self: &Arc<Self>) {
        self.shut_channel();
        if self.session().is_some() {
            // It has no socket any more, so the poll reports nothing.
            self.clone().serve_elsewhere();
        }
    }

    pub(super) fn shut_channel(&self) {
        drop_all(&mut self.outgoing.lock());
        self.channel.shut();
    }

    /// The rings, if the connection uses shared memory.
    pub(super) fn ring(&self) -> Option<&RingChannel> {
        match &self.channel {
            Channel::Ring(ring) => Some(ring),
            Channel::Unix(_) | Channel::Session(_) => None,
        }
    }

    // --- sessions ----------------------------------------------------------------------------------------------------

    /// The session, if the connection leads over a network.
    pub(in crate::core_worker) fn session(&self) -> Option<&Arc<PeerSession>> {
        match &self.channel {
            Channel::Ring(_) | Channel::Unix(_) => None,
            Channel::Session(session) => Some(session),
        }
    }

    /// The session continues on this socket.
    pub(in crate::core_worker) fn on_connected(self: &Arc<Self>, socket: TcpChannel) -> io::Result<()> {
        if let (Some(session), Some(poller)) = (self.session(), self.poller.upgrade()) {
            socket.register(&poller.registry, mio::Token(self.token))?;
            session.on_connected(socket);
            // The poll does not report data that arrived with the handshake.
            self.clone().serve_elsewhere();
        }
        Ok(())
    }

    /// The nodes have relayed a segment of the session.
    pub(in crate::core_worker) fn on_relayed(self: Arc<Self>, segment: &[u8]) {
        if let Some(session) = self.session() {
            session.on_relayed(segment);
            self.serve_elsewhere();
        }
    }

    /// Called about once a second.
    pub(super) fn tick(&self) {
        if let Some(session) = self.session() {
            session.on_tick(self.incoming.is_locked());
        }
    }

    // --- sending -----------------------------------------------------------------------------------------------------

    /// Sends a message: at once if `now` is set, else together with the next ones.
    ///
    /// # Errors
    /// [`SendError`]; then nothing was sent.
    pub fn send(self: &Arc<Self>, message: &WorkerToWorker, now: bool) -> Result<(), SendError> {
        let mut outgoing = self.outgoing.lock();
        if outgoing.closed {
            // The handler of the connection's end deals with everything that was lost.
            return Ok(());
        }
        if outgoing.waiting() > OUTGOING_BYTES_MAX && message.is_refusable() {
            return Err(SendError::Full);
        }
        outgoing.encode(message)?;
        if now || outgoing.waiting() >= WRITE_BYTES {
            self.write(&mut outgoing);
            if outgoing.waiting() > CROWDED_BYTES {
                self.poller.upgrade().into_iter().for_each(|poller| poller.on_crowded());
            }
        } else if !outgoing.listed {
            outgoing.listed = true;
            drop(outgoing);
            if let Some(poller) = self.poller.upgrade() {
                poller.list(self);
            }
        }
        Ok(())
    }

    /// Whether bytes are queued, or may have to be sent again.
    pub(super) fn has_unsent(&self) -> bool {
        self.waiting_bytes() > 0 || self.session().is_some_and(|session| !session.is_acknowledged())
    }

    /// The number of unsent bytes.
    #[must_use]
    pub fn waiting_bytes(&self) -> usize {
        self.outgoing.lock().waiting()
    }

    /// Whether the other process reads more slowly than this one sends.
    pub(in crate::core_worker) fn is_crowded(&self) -> bool {
        self.waiting_bytes() > CROWDED_BYTES
    }

    /// The poll has reported the socket. If the other process has hung up, its earlier messages are still to be read.
    pub(super) fn on_event(&self, has_hung_up: bool) {
        if has_hung_up {
            self.hung_up.store(true, Ordering::Release);
        }
        self.ring().into_iter().for_each(|ring| ring.on_event(has_hung_up));
    }

    /// Writes queued frames, as far as the socket accepts them.
    pub(super) fn flush(&self, listed: bool) {
        let mut outgoing = self.outgoing.lock();
        if listed {
            outgoing.listed = false;
        }
        if outgoing.waiting() > 0 {
            self.write(&mut outgoing);
        }
    }

    fn write(&self, outgoing: &mut Outgoing) {
        while outgoing.waiting() > 0 {
            match self.channel.write(&outgoing.bytes[outgoing.written..]) {
                Ok(written) => {
                    outgoing.written += written;
                    self.taken(outgoing);
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    if !std::mem::replace(&mut outgoing.is_blocked, true) {
                        self.watch_room(outgoing, true);
                    }
                    return;
                }
                // The reading thread notices the error too.
                Err(_) => return drop_all(outgoing),
            }
        }
        self.taken(outgoing);
        outgoing.written = 0;
        outgoing.bytes.clear();
        if outgoing.bytes.capacity() > KEPT_BYTES_MAX {
            outgoing.bytes = Vec::new();
        }
    }

    /// The socket accepts data again.
    fn taken(&self, outgoing: &mut Outgoing) {
        if std::mem::take(&mut outgoing.is_blocked) {
            self.watch_room(outgoing, false);
        }
    }

    fn watch_room(&self, outgoing: &mut Outgoing, watched: bool) {
        let Some(poller) = self.poller.upgrade() else { return };
        if let Err(error) = poller.watch_room(&self.channel, self.token, watched) {
            // Without events the queued bytes would never be written.
            tracing::error!(%error, "cannot poll a connection; it is closed");
            drop_all(outgoing);
            self.channel.shut();
        }
    }

    // --- receiving ---------------------------------------------------------------------------------------------------

    /// Reads and handles everything that has arrived. If another thread is doing so, that thread continues instead.
    pub fn serve(&self) {
        self.readable.store(true, Ordering::Release);
        while self.is_readable() {
            let Some(incoming) = self.incoming.try_lock_arc() else { return };
            let mut reading = Some(Reading(incoming));
            while reading.is_some() && self.readable.swap(false, Ordering::AcqRel) {
                let read = self.read_all(&mut reading);
                if let (Err(reason), Some(reading)) = (read, &mut reading) {
                    self.close(&mut reading.0, &reason);
                }
            }
        }
    }

    /// As [`PeerConnection::serve`], on a worker thread.
    pub fn serve_elsewhere(self: Arc<Self>) {
        if let Some(engine) = self.poller.upgrade().and_then(|poller| poller.engine()) {
            engine.call_back("the handler of a connection", move |_| self.serve());
        }
    }

    /// Whether a thread must read. Each thread checks this after it has released the lock of `incoming`: meanwhile another one may
    /// have found the lock taken in [`PeerConnection::serve`], and left.
    fn is_readable(&self) -> bool {
        // Either this thread sees that `readable` was set, or the thread that has set it finds the lock free.
        fence(Ordering::SeqCst);
        self.readable.load(Ordering::Acquire)
    }

    /// Reads once without handling anything. Returns whether there is something to handle; false if another thread is reading.
    pub(super) fn look_for_bytes(&self) -> bool {
        let Some(mut incoming) = self.incoming.try_lock() else { return false };
        if incoming.seen.is_none() && !incoming.end_reported {
            incoming.seen = self.read(&mut incoming).transpose();
        }
        let has_seen = incoming.seen.is_some();
        drop(incoming);
        has_seen || self.is_readable()
    }

    /// `reading` is empty afterwards if another thread continues.
    fn read_all(&self, reading: &mut Option<Reading>) -> Result<(), String> {
        let mut is_drained = false;
        loop {
            // A thread that has stepped back can have left some.
            self.handle_messages(reading)?;
            let incoming = reading.as_mut().map(|reading| &mut *reading.0);
            let Some(incoming) = incoming.filter(|incoming| !is_drained && !incoming.end_reported) else {
                return Ok(());
            };
            let read = match incoming.seen.take() {
                Some(read) => Some(read?),
                None => self.read(incoming)?,
            };
            let Some(drained) = read else { return Ok(()) };
            is_drained = drained;
        }
    }

    /// Handles the complete messages in the buffer.
    fn handle_messages(&self, reading: &mut Option<Reading>) -> Result<(), String> {
        while let Some(mut right) = reading.take() {
            let next = right.0.next_message();
            let Ok(Some(message)) = next else {
                *reading = Some(right);
                return next.map(drop).map_err(|error| error.to_string());
            };
            if let Some(Source::Connection(right)) =
                handle(Source::Connection(right), || self.handler.on_message(message))
            {
                *reading = Some(right);
            }
        }
        Ok(())
    }

    /// Reads once. Returns `None` if nothing has arrived.
    fn read(&self, incoming: &mut Incoming) -> Result<Option<Drained>, String> {
        let room = incoming.buffer.room_for_frame().map_err(|error| error.to_string())?;
        loop {
            let read = self.channel.read(room);
            if self.session().is_some() && self.outgoing.lock().is_blocked {
                // An acknowledgement may have opened the window.
                self.flush(false);
            }
            return match read {
                Ok(0) => Err("its connection was closed".to_owned()),
                Ok(read) => {
                    let is_short = read < room.len() && self.channel.is_drained_by_a_short_read();
                    let drained = is_short && !self.hung_up.load(Ordering::Acquire);
                    incoming.buffer.end += read;
                    Ok(Some(drained))
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(None),
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Err(error) => Err(error.to_string()),
            };
        }
    }

    fn close(&self, incoming: &mut Incoming, reason: &str) {
        if std::mem::replace(&mut incoming.end_reported, true) {
            return;
        }
        self.shut_channel();
        if let Some(poller) = self.poller.upgrade() {
            poller.remove(self.token);
        }
        incoming.buffer = Buffer::default();
        self.handler.on_closed(reason);
    }
}

impl Incoming {
    fn new(connection: Weak<PeerConnection>) -> Self {
        Self { connection, buffer: Buffer::default(), seen: None, end_reported: false }
    }

    /// Removes the next message from the buffer.
    fn next_message(&mut self) -> Result<Option<WorkerToWorker>, FrameError> {
        let frame = self.buffer.next_frame()?;
        frame.map(|frame| compact::decode(&self.buffer.bytes[frame])).transpose()
    }
}

/// Passes the frames of data that arrives in pieces to `keep`, as a connection reads them; for `fuzzing`.
pub fn read_pieces<'a>(
    pieces: impl IntoIterator<Item = &'a [u8]>,
    mut keep: impl FnMut(&[u8]),
) -> Result<(), FrameError> {
    let mut buffer = Buffer::default();
    for mut piece in pieces {
        while !piece.is_empty() {
            let room = buffer.room_for_frame()?;
            let read = room.len().min(piece.len());
            room[..read].copy_from_slice(&piece[..read]);
            buffer.end += read;
            piece = &piece[read..];
            while let Some(frame) = buffer.next_frame()? {
                keep(&buffer.bytes[frame]);
            }
        }
    }
    Ok(())
}

/// Received bytes: the range `start..end` is valid.
#[derive(Default)]
struct Buffer {
    bytes: Vec<u8>,
    start: usize,
    end: usize,
}

impl Buffer {
    fn filled(&self) -> &[u8] {
        &self.bytes[self.start..self.end]
    }

    /// Removes the next frame that is not empty, and returns its position. `None` if it is not complete.
    fn next_frame(&mut self) -> Result<Option<Range<usize>>, FrameError> {
        while let Some(total) =
            frame_bytes(self.filled(), FRAME_BYTES_MAX)?.filter(|total| *total <= self.filled().len())
        {
            let frame = self.start + LENGTH_BYTES..self.start + total;
            self.start += total;
            if !frame.is_empty() {
                return Ok(Some(frame));
            }
        }
        self.tidy();
        Ok(None)
    }

    /// Space for the next read.
    fn room_for_frame(&mut self) -> Result<&mut [u8], FrameError> {
        let filled = self.filled();
        let missing = frame_bytes(filled, FRAME_BYTES_MAX)?.unwrap_or(0).saturating_sub(filled.len());
        Ok(self.room(missing.clamp(READ_BYTES, READ_BYTES_MAX)))
    }

    /// Space for at least `least` more bytes.
    fn room(&mut self, least: usize) -> &mut [u8] {
        if self.bytes.len() < self.end + least {
            self.bytes.copy_within(self.start..self.end, 0);
            (self.start, self.end) = (0, self.end - self.start);
            let len = self.bytes.len().max(self.end + least);
            self.bytes.resize(len, 0);
        }
        &mut self.bytes[self.end..]
    }

    fn tidy(&mut self) {
        if self.start == self.end {
            (self.start, self.end) = (0, 0);
            if self.bytes.len() > KEPT_BYTES_MAX {
                self.bytes = Vec::new();
            }
        }
    }
}

impl Outgoing {
    fn waiting(&self) -> usize {
        self.bytes.len() - self.written
    }

    /// Appends a frame, or nothing on an error.
    fn encode(&mut self, message: &WorkerToWorker) -> Result<(), SendError> {
        if self.written > KEPT_BYTES_MAX && self.written >= self.waiting() {
            // Frees what was sent, so that the buffer of a slow connection does not grow with everything ever sent. At most as many
            // bytes are moved as were sent since the last time.
            self.bytes.drain(..std::mem::take(&mut self.written));
        }
        let start = self.bytes.len();
        self.bytes.extend_from_slice(&[0; LENGTH_BYTES]);
        let encoded = compact::encode(message, &mut self.bytes).map_err(|_| WriteError::Unencodable);
        let sealed = encoded.and_then(|()| seal_frame(&mut self.bytes[start..], FRAME_BYTES_MAX));
        if sealed.is_err() {
            self.bytes.truncate(start);
        }
        Ok(sealed?)
    }
}

fn drop_all(outgoing: &mut Outgoing) {
    (outgoing.bytes, outgoing.written) = (Vec::new(), 0);
    outgoing.is_blocked = false;
    outgoing.closed = true;
}

#[cfg(test)]
mod tests {
    use std::{
        io::{Read, Write},
        os::unix::net::UnixStream,
        time::Duration,
    };

    use actinic_gcs::{ActorId, FunctionId, NodeId, ObjectId, TaskId};

    use super::*;
    use crate::{
        core_worker::poller::{self, handling::step_back},
        net::frame::{decode, take_frame},
        protocol::{LeaseId, RunTask},
    };

    struct Ignore;

    impl ConnectionHandler for Ignore {
        fn on_message(&self, _: WorkerToWorker) {}

        fn on_closed(&self, _: &str) {}
    }

    /// A connection, its poller and the other end.
    fn connection() -> (Arc<PeerConnection>, Arc<Poller>, UnixStream) {
        let (local, remote) = UnixStream::pair().unwrap();
        remote.set_nonblocking(true).unwrap();
        let poller = Poller::new().unwrap();
        let connection = poller.add(Channel::unix(local).unwrap(), |_| Box::new(Ignore)).unwrap();
        (connection, poller, remote)
    }

    fn release(count: u32) -> WorkerToWorker {
        WorkerToWorker::Release { object: ObjectId::of_return(TaskId(7), 0), count }
    }

    fn write(remote: &mut UnixStream, message: &WorkerToWorker) {
        let body = rmp_serde::to_vec(message).unwrap();
        remote.write_all(&(body.len() as u32).to_le_bytes()).unwrap();
        remote.write_all(&body).unwrap();
    }

    /// The handler of the first message waits until the others are handled.
    struct FirstWaits {
        connection: Weak<PeerConnection>,
        handled: Arc<Mutex<Vec<u32>>>,
    }

    impl ConnectionHandler for FirstWaits {
        fn on_message(&self, message: WorkerToWorker) {
            let WorkerToWorker::Release { count, .. } = message else { panic!("unexpected message") };
            if count == 0 {
                self.connection.upgrade().unwrap().serve();
                assert!(self.handled.lock().is_empty(), "each message waits for the one before");
                assert!(step_back());
                // As another thread does.
                self.connection.upgrade().unwrap().serve();
            }
            self.handled.lock().push(count);
        }

        fn on_closed(&self, _: &str) {}
    }

    #[test]
    fn messages_do_not_wait_for_a_handler_that_waits() {
        let (local, mut remote) = UnixStream::pair().unwrap();
        let (poller, handled) = (Poller::new().unwrap(), Arc::new(Mutex::new(Vec::new())));
        let handler = |connection: &Weak<_>| -> Box<dyn ConnectionHandler> {
            Box::new(FirstWaits { connection: connection.clone(), handled: handled.clone() })
        };
        let connection = poller.add(Channel::unix(local).unwrap(), handler).unwrap();
        (0..4).for_each(|number| write(&mut remote, &release(number)));
        connection.serve();
        assert_eq!(*handled.lock(), [1, 2, 3, 0]);
        assert!(!step_back(), "no message is handled any more");
    }

    /// Each of its messages lets the thread wait.
    struct Waits(Arc<Mutex<Vec<u32>>>);

    impl ConnectionHandler for Waits {
        fn on_message(&self, message: WorkerToWorker) {
            let WorkerToWorker::Release { count, .. } = message else { panic!("unexpected message") };
            assert!(poller::step_back());
            self.0.lock().push(count);
        }

        fn on_closed(&self, _: &str) {}
    }

    #[test]
    fn ready_connections_do_not_wait_for_a_handler_that_waits() {
        let (poller, handled) = (Poller::new().unwrap(), Arc::new(Mutex::new(Vec::new())));
        let connect = |number| {
            let (local, mut remote) = UnixStream::pair().unwrap();
            write(&mut remote, &release(number));
            let handler = |_: &Weak<_>| -> Box<dyn ConnectionHandler> { Box::new(Waits(handled.clone())) };
            (poller.add(Channel::unix(local).unwrap(), handler).unwrap(), remote)
        };
        let (ready, _remotes): (Vec<_>, Vec<_>) = (0..3).map(connect).unzip();
        poller.on_message(ready.iter().cloned().collect());
        assert_eq!(*handled.lock(), [0], "this thread leaves the others to worker threads");
        ready.iter().for_each(|connection| connection.serve());
        assert_eq!(*handled.lock(), [0, 1, 2]);
    }

    #[test]
    fn a_thread_that_looks_for_bytes_reads_for_one_that_it_kept_out() {
        let (connection, _poller, _remote) = connection();
        let looks = connection.incoming.lock();
        // Complete messages can be in the buffer already.
        connection.serve();
        drop(looks);
        assert!(connection.look_for_bytes(), "the messages in the buffer are not handled yet");
        connection.serve();
        assert!(!connection.look_for_bytes());
    }

    struct Ends(Arc<AtomicBool>);

    impl ConnectionHandler for Ends {
        fn on_message(&self, _: WorkerToWorker) {}

        fn on_closed(&self, _: &str) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    #[test]
    fn an_end_that_arrives_with_a_message_is_reported() {
        let (local, mut remote) = UnixStream::pair().unwrap();
        let (poller, ended) = (Poller::new().unwrap(), Arc::new(AtomicBool::new(false)));
        let handler = |_: &Weak<_>| -> Box<dyn ConnectionHandler> { Box::new(Ends(ended.clone())) };
        let _connection = poller.add(Channel::unix(local).unwrap(), handler).unwrap();
        write(&mut remote, &release(1));
        drop(remote);
        let ready = poller.poll(Duration::from_secs(1));
        poller.on_message(ready);
        assert!(ended.load(Ordering::Relaxed), "the poll reports it once");
    }

    /// Counts messages. Its end is reported with their number.
    struct CountsUntilEnd(Mutex<u32>, Arc<Mutex<Option<u32>>>);

    impl ConnectionHandler for CountsUntilEnd {
        fn on_message(&self, _: WorkerToWorker) {
            *self.0.lock() += 1;
        }

        fn on_closed(&self, _: &str) {
            *self.1.lock() = Some(*self.0.lock());
        }
    }

    #[test]
    fn messages_that_have_arrived_are_read_after_a_shutdown() {
        let (local, mut remote) = UnixStream::pair().unwrap();
        let (poller, ended) = (Poller::new().unwrap(), Arc::new(Mutex::new(None)));
        let handler =
            |_: &Weak<_>| -> Box<dyn ConnectionHandler> { Box::new(CountsUntilEnd(Mutex::new(0), ended.clone())) };
        let connection = poller.add(Channel::unix(local).unwrap(), handler).unwrap();
        (0..3).for_each(|number| write(&mut remote, &release(number)));
        // A child of the other process can hold its socket open.
        connection.shut();
        let ready = poller.poll(Duration::from_secs(1));
        poller.on_message(ready);
        assert_eq!(*ended.lock(), Some(3));
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_ring_delivers_all_whole_messages_before_its_end() {
        const COUNT: u32 = 50_000;
        let (calling, accepting) = UnixStream::pair().unwrap();
        let (sender, receiver, ended) = (Poller::new().unwrap(), Poller::new().unwrap(), Arc::new(Mutex::new(None)));
        let connection = sender.add(poller::ring_channel::offer(calling).unwrap(), |_| Box::new(Ignore)).unwrap();
        (0..COUNT).for_each(|number| connection.send(&release(number), false).unwrap());
        accepting.set_nonblocking(true).unwrap();
        let accepted = poller::ring_channel::accept(accepting.try_into().unwrap()).await.unwrap();
        let accepted = receiver.add(accepted, |_| Box::new(CountsUntilEnd(Mutex::new(0), ended.clone()))).unwrap();
        assert!(accepted.ring().is_some() && sender.has_unsent(), "the ring is full");
        while sender.has_unsent() {
            [&receiver, &sender, &receiver].iter().for_each(|poller| poller.on_message(poller.poll(Duration::ZERO)));
        }
        // The process ends after the first bytes of a frame.
        connection.channel.write(&[9, 0, 0, 0, 1]).unwrap();
        drop((connection, sender));
        while ended.lock().is_none() {
            receiver.on_message(receiver.poll(Duration::from_secs(1)));
        }
        assert_eq!(*ended.lock(), Some(COUNT));
        assert_eq!(Arc::strong_count(&accepted), 1, "the poller keeps no closed ring");
    }

    #[test]
    fn the_end_of_a_connection_spares_the_next_with_its_token() {
        let (first, poller, _) = connection();
        first.serve();
        let ((local, _remote), ended) = (UnixStream::pair().unwrap(), Arc::new(AtomicBool::new(false)));
        let next = poller.add(poller::ring_channel::offer(local).unwrap(), |_| Box::new(Ends(ended.clone()))).unwrap();
        assert_eq!(first.token, next.token);
        poller.on_message(poller.poll(Duration::ZERO));
        assert!(!ended.load(Ordering::Relaxed));
    }

    #[test]
    fn a_stopped_process_gets_all_messages_when_it_continues() {
        let (connection, poller, mut remote) = connection();
        let count = 100_000;
        (0..count).for_each(|number| connection.send(&release(number), false).unwrap());
        assert!(poller.has_unsent(), "the socket is full");
        (0..300).for_each(|_| connection.tick());
        let (mut received, mut room) = (bytes::BytesMut::new(), vec![0; READ_BYTES]);
        let mut next = 0;
        while next < count {
            while let Ok(read) = remote.read(&mut room) {
                assert_ne!(read, 0, "the connection is open");
                received.extend_from_slice(&room[..read]);
            }
            while let Some(frame) = take_frame(&mut received, FRAME_BYTES_MAX).unwrap() {
                assert!(matches!(decode(&frame).unwrap(), WorkerToWorker::Release { count, .. } if count == next));
                next += 1;
            }
            connection.flush(false);
        }
    }

    #[test]
    fn a_full_queue_refuses_work_and_accepts_answers() {
        let (connection, _poller, _remote) = connection();
        connection.outgoing.lock().bytes = vec![0; OUTGOING_BYTES_MAX + KEPT_BYTES_MAX];
        let run = RunTask {
            inputs: Vec::new(),
            trace: None,
            surroundings: None,
            payload: Default::default(),
            id: TaskId(1),
            parent: TaskId(0),
            caller: None,
            attempt: 0,
            function: FunctionId(1),
            num_returns: 1,
            args: Vec::new(),
            gpus: Vec::new(),
            has_cpu: true,
            is_additional: false,
            name: None,
        };
        let (lease, actor) = (LeaseId { node: NodeId(1), number: 1 }, ActorId(1));
        let work = [WorkerToWorker::Run(lease, run.clone().into()), WorkerToWorker::Call(actor, run.into(), None)];
        for message in &work {
            assert_eq!(connection.send(message, false), Err(SendError::Full));
        }
        let done = WorkerToWorker::Done { lease, task: TaskId(1), ran_us: 1, outcomes: Vec::new() };
        for message in [done, release(1)] {
            assert_eq!(connection.send(&message, false), Ok(()));
        }
    }
}
