//! The [session](actinic_actors_wire::net::session) with a process of another machine, as a byte stream that does not block.
//!
//! Segments take a TCP connection if there is one. Otherwise the nodes relay them over the session between the nodes. So a session between
//! processes lasts as long as the processes and the session of their nodes, and needs no time limit.

use std::io::{self, ErrorKind};

use actinic_actors_wire::net::session::core::{PathHealth, SessionCore, PAYLOAD_BYTES_MAX, RESET};
use bytes::{Buf, Bytes, BytesMut};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::tcp::TcpChannel;

pub struct PeerSession {
    state: Mutex<PeerSessionState>,
    /// Notified when the session has no connection any more.
    disconnected: Notify,
    /// Sends a segment through the nodes.
    relay: Box<dyn Fn(Bytes) + Send + Sync>,
}

#[derive(Default)]
struct PeerSessionState {
    core: SessionCore,
    direct: Option<DirectPath>,
    has_ended: bool,
}

/// A connection with its incomplete segments.
struct DirectPath {
    socket: TcpChannel,
    incoming: BytesMut,
    outgoing: BytesMut,
    /// Whether data has arrived since the last tick.
    has_received: bool,
}

impl DirectPath {
    fn send(&mut self, core: &mut SessionCore) -> io::Result<()> {
        loop {
            if self.outgoing.is_empty() {
                let has_segment = core.next_segment(&mut self.outgoing);
                if !has_segment {
                    break;
                }
            }
            let written = self.socket.write(&self.outgoing)?;
            self.outgoing.advance(written);
        }
        self.socket.flush()
    }
}

impl PeerSession {
    /// A session without a connection.
    pub(in crate::core_worker) fn new(relay: impl Fn(Bytes) + Send + Sync + 'static) -> Self {
        Self { state: Mutex::default(), disconnected: Notify::new(), relay: Box::new(relay) }
    }

    // --- the byte stream ---------------------------------------------------------------------------------------------

    pub(super) fn read(&self, room: &mut [u8]) -> io::Result<usize> {
        let state = &mut *self.state.lock();
        let mut may_have_more = true;
        while may_have_more && state.core.unread().is_empty() {
            may_have_more = self.receive(state, room);
        }
        let count = state.core.unread().len().min(room.len());
        room[..count].copy_from_slice(&state.core.unread()[..count]);
        state.core.on_read(count);
        self.send(state);
        if count == 0 && !state.has_ended {
            return Err(ErrorKind::WouldBlock.into());
        }
        Ok(count)
    }

    /// Fails with `WouldBlock` if the send window is full. A later `read` opens the window.
    pub(super) fn write(&self, bytes: &[u8]) -> io::Result<usize> {
        let state = &mut *self.state.lock();
        if state.has_ended {
            return Err(ErrorKind::BrokenPipe.into());
        }
        let count = state.core.write(bytes);
        self.send(state);
        if count == 0 {
            return Err(ErrorKind::WouldBlock.into());
        }
        Ok(count)
    }

    pub(super) fn shut(&self) {
        let state = &mut *self.state.lock();
        // A relayed reset could overtake the last segments on a connection. So a session with a connection sends no reset here.
        // The other end gets the reset in reply to its next relayed segment.
        if !state.has_ended && state.direct.is_none() {
            (self.relay)(RESET.into());
        }
        self.end_after_reading(state);
    }

    // --- events ------------------------------------------------------------------------------------------------------

    pub(super) fn on_connected(&self, socket: TcpChannel) {
        let state = &mut *self.state.lock();
        if !state.has_ended {
            let incoming = BytesMut::new();
            let outgoing = BytesMut::new();
            self.change_path(state, Some(DirectPath { socket, incoming, outgoing, has_received: true }));
            self.send(state);
        }
    }

    /// Closes the connection. The session continues.
    pub(super) fn break_connection(&self) {
        let state = &mut *self.state.lock();
        if state.direct.is_some() {
            self.change_path(state, None);
            self.send(state);
        }
    }

    pub(super) fn on_relayed(&self, segment: &[u8]) {
        let state = &mut *self.state.lock();
        if state.has_ended {
            return;
        }
        if state.core.on_received(&mut segment.into()).is_err() {
            self.end_after_reading(state);
        }
    }

    /// `is_busy` tells whether a thread is handling a message, so that the connection is not being read.
    pub(super) fn on_tick(&self, is_busy: bool) {
        let state = &mut *self.state.lock();
        if let Some(direct) = &mut state.direct {
            let has_received = std::mem::take(&mut direct.has_received);
            match state.core.on_tick(has_received || is_busy) {
                PathHealth::Good => {}
                PathHealth::Silent => self.change_path(state, None),
            }
        } else {
            state.core.on_relayed_tick();
        }
        self.send(state);
    }

    // --- queries -----------------------------------------------------------------------------------------------------

    pub(in crate::core_worker) fn is_direct(&self) -> bool {
        self.state.lock().direct.is_some()
    }

    pub(super) fn is_acknowledged(&self) -> bool {
        let state = self.state.lock();
        state.has_ended || state.core.is_acknowledged()
    }

    /// Waits until the session has no connection. Returns false if it has ended.
    pub(in crate::core_worker) async fn needs_connection(&self) -> bool {
        while self.is_direct() {
            self.disconnected.notified().await;
        }
        !self.state.lock().has_ended
    }

    // --- segments ----------------------------------------------------------------------------------------------------

    /// Reads the socket once, through `buffer`. Returns whether it may have more data.
    fn receive(&self, state: &mut PeerSessionState, buffer: &mut [u8]) -> bool {
        let Some(direct) = &mut state.direct else { return false };
        match direct.socket.read(buffer) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => return false,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Ok(0) | Err(_) => self.change_path(state, None),
            Ok(count) => {
                direct.has_received = true;
                direct.incoming.extend_from_slice(&buffer[..count]);
                if let Err(error) = state.core.on_received(&mut direct.incoming) {
                    tracing::warn!(%error, "closing the session with a process");
                    self.end(state);
                }
            }
        }
        true
    }

    fn send(&self, state: &mut PeerSessionState) {
        match &mut state.direct {
            // Errors are ignored: a full socket reports when it has room, and a broken socket is read to its end first.
            Some(direct) => {
                let _ = direct.send(&mut state.core);
            }
            None if state.has_ended => {}
            None => {
                let mut segment = BytesMut::new();
                while state.core.next_segment(&mut segment) {
                    (self.relay)(segment.split().freeze());
                }
            }
        }
    }

    fn change_path(&self, state: &mut PeerSessionState, direct: Option<DirectPath>) {
        if direct.is_none() {
            self.disconnected.notify_one();
        }
        state.direct = direct;
        state.core.on_new_path();
    }

    fn end_after_reading(&self, state: &mut PeerSessionState) {
        let mut buffer = vec![0; PAYLOAD_BYTES_MAX];
        while self.receive(state, &mut buffer) {}
        self.end(state);
    }

    fn end(&self, state: &mut PeerSessionState) {
        state.has_ended = true;
        self.change_path(state, None);
    }
}
