//! The state of one end of a session, without I/O. The *shell* is the code that owns this state and does the I/O.
//!
//! The shell passes received data to [`SessionCore::on_received`], and calls [`SessionCore::on_tick`] once a second. After each event
//! it sends the segments of [`SessionCore::next_segment`].
//!
//! Invariants:
//!
//! - Each written byte is read once and in order, if each path delivers a prefix of its segments.
//! - A byte is acknowledged only after it has been read. So each end buffers at most [`WINDOW_BYTES`] for each direction.
//! - Silence is counted in ticks, so a process that was paused does not give up its connections.

use bytes::{Buf, BufMut, BytesMut};

/// Limit of the unacknowledged bytes.
pub const WINDOW_BYTES: usize = 16 << 20;
/// Size limit of a segment's payload.
pub const PAYLOAD_BYTES_MAX: usize = 64 << 10;
/// The size of a segment without a payload.
pub const HEADER_BYTES: usize = 20;
/// The segment that ends a session.
pub const RESET: &[u8] = &[0xff; HEADER_BYTES];
/// Once this many bytes have been read, they are acknowledged without waiting for a payload or a tick.
const ACKNOWLEDGE_BYTES: u64 = 256 << 10;
/// A connection counts as broken after this number of ticks without received data.
const SILENT_TICKS_MAX: u32 = 3;
/// A session is idle after this number of ticks without a payload.
const IDLE_TICKS: u32 = 10;

/// Why a session has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SessionError {
    #[error("it has ended the session")]
    Reset,
    #[error("it sent a segment that does not fit the session")]
    Invalid,
}

/// The result of a tick.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum PathHealth {
    Good,
    /// Close the connection, and find another path.
    Silent,
}

#[derive(Debug, Default)]
pub struct SessionCore {
    /// Written bytes, from the offset `acknowledged` on.
    unacknowledged: BytesMut,
    acknowledged: u64,
    /// The offset up to which the written bytes have been sent on the current path.
    sent: u64,
    /// The value of `sent` at the previous tick.
    sent_at_tick: u64,
    /// Received bytes, from the offset `read` on.
    unread: BytesMut,
    read: u64,
    /// The value of `read` in the last segment.
    reported: u64,
    /// Whether a segment is due, even without a payload.
    is_segment_due: bool,
    silent_ticks: u32,
    /// The ticks since a byte was last read or acknowledged.
    idle_ticks: u32,
}

/// Whether a session can begin with this segment.
#[must_use]
pub fn is_opening(segment: &[u8]) -> bool {
    let Some(offsets) = segment.get(size_of::<u32>()..HEADER_BYTES) else { return false };
    offsets.iter().all(|byte| *byte == 0)
}

impl SessionCore {
    // --- the byte stream ---------------------------------------------------------------------------------------------

    /// Accepts as many bytes as the window allows, and returns their number.
    pub fn write(&mut self, bytes: &[u8]) -> usize {
        let count = bytes.len().min(self.room_bytes());
        self.unacknowledged.extend_from_slice(&bytes[..count]);
        count
    }

    /// The number of bytes that [`SessionCore::write`] accepts.
    #[must_use]
    pub fn room_bytes(&self) -> usize {
        WINDOW_BYTES - self.unacknowledged.len()
    }

    /// Whether the other end has read all written bytes.
    #[must_use]
    pub fn is_acknowledged(&self) -> bool {
        self.unacknowledged.is_empty()
    }

    #[must_use]
    pub fn unread(&self) -> &[u8] {
        &self.unread
    }

    /// Removes the first `count` bytes of [`SessionCore::unread`], which the shell has read.
    pub fn on_read(&mut self, count: usize) {
        self.unread.advance(count);
        self.read += count as u64;
        if count > 0 {
            self.idle_ticks = 0;
        }
        if self.read - self.reported >= ACKNOWLEDGE_BYTES {
            self.is_segment_due = true;
        }
    }

    // --- the path ----------------------------------------------------------------------------------------------------

    /// Starts a new path, on which all unacknowledged bytes are sent again. Segments on the former path may be lost, or arrive late.
    pub fn on_new_path(&mut self) {
        self.sent = self.acknowledged;
        self.is_segment_due = true;
        self.silent_ticks = 0;
        self.idle_ticks = 0;
    }

    /// Whether this end may close a connection that is kept only for traffic.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.idle_ticks >= IDLE_TICKS && self.is_acknowledged() && self.unread.is_empty()
    }

    /// Whether the other end may already consider the session idle: it ticks at other moments, and acknowledgements arrive late.
    #[must_use]
    pub fn is_nearly_idle(&self) -> bool {
        self.idle_ticks + SILENT_TICKS_MAX >= IDLE_TICKS
    }

    /// Appends the next segment. Returns false if none is due.
    pub fn next_segment(&mut self, outgoing: &mut BytesMut) -> bool {
        let in_flight = (self.sent - self.acknowledged) as usize;
        let unsent = &self.unacknowledged[in_flight..];
        let payload = &unsent[..unsent.len().min(PAYLOAD_BYTES_MAX)];
        let was_due = std::mem::take(&mut self.is_segment_due);
        if !was_due && payload.is_empty() {
            return false;
        }
        outgoing.put_u32_le(payload.len() as u32);
        outgoing.put_u64_le(self.sent);
        outgoing.put_u64_le(self.read);
        outgoing.put_slice(payload);
        self.sent += payload.len() as u64;
        self.reported = self.read;
        true
    }

    /// Data has arrived on a path. Removes the complete segments from that path's buffer.
    ///
    /// # Errors
    /// The session has ended. Earlier bytes can still be read.
    pub fn on_received(&mut self, incoming: &mut BytesMut) -> Result<(), SessionError> {
        while let Some(mut header) = incoming.get(..HEADER_BYTES) {
            if header == RESET {
                return Err(SessionError::Reset);
            }
            let length = header.get_u32_le() as usize;
            let offset = header.get_u64_le();
            let acknowledged = header.get_u64_le();
            if length > PAYLOAD_BYTES_MAX {
                return Err(SessionError::Invalid);
            }
            let Some(payload) = incoming.get(HEADER_BYTES..HEADER_BYTES + length) else { break };
            self.on_acknowledged(acknowledged)?;
            self.on_payload(offset, payload)?;
            incoming.advance(HEADER_BYTES + length);
        }
        Ok(())
    }

    fn on_acknowledged(&mut self, offset: u64) -> Result<(), SessionError> {
        let count = offset.saturating_sub(self.acknowledged);
        if count > self.unacknowledged.len() as u64 {
            return Err(SessionError::Invalid);
        }
        self.unacknowledged.advance(count as usize);
        self.acknowledged += count;
        if count > 0 {
            self.idle_ticks = 0;
        }
        self.sent = self.sent.max(self.acknowledged);
        Ok(())
    }

    fn on_payload(&mut self, offset: u64, payload: &[u8]) -> Result<(), SessionError> {
        let received = self.read + self.unread.len() as u64;
        let repeated = received.checked_sub(offset).ok_or(SessionError::Invalid)?;
        let skipped = repeated.min(payload.len() as u64) as usize;
        let new = &payload[skipped..];
        if self.unread.len() + new.len() > WINDOW_BYTES {
            return Err(SessionError::Invalid);
        }
        self.unread.extend_from_slice(new);
        Ok(())
    }

    /// A second has passed on a TCP connection. `has_received` tells whether any data has arrived on it meanwhile.
    pub fn on_tick(&mut self, has_received: bool) -> PathHealth {
        self.on_any_tick();
        self.idle_ticks = IDLE_TICKS.min(self.idle_ticks + 1);
        let needs_keepalive = self.sent == self.sent_at_tick;
        if needs_keepalive {
            self.is_segment_due = true;
        }
        self.sent_at_tick = self.sent;
        self.silent_ticks = if has_received { 0 } else { self.silent_ticks + 1 };
        if self.silent_ticks >= SILENT_TICKS_MAX {
            PathHealth::Silent
        } else {
            PathHealth::Good
        }
    }

    /// A second has passed on a path that the nodes relay. Such a path needs no keepalives.
    pub fn on_relayed_tick(&mut self) {
        self.on_any_tick();
    }

    fn on_any_tick(&mut self) {
        if self.read > self.reported {
            self.is_segment_due = true;
        }
        // An idle session keeps no memory.
        for buffer in [&mut self.unacknowledged, &mut self.unread] {
            if buffer.is_empty() {
                *buffer = BytesMut::new();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// The segments that were sent on one path.
    #[derive(Default)]
    struct Path {
        in_flight: BytesMut,
        /// The receiver's buffer.
        arrived: BytesMut,
    }

    /// One end, with the paths that it has sent on.
    #[derive(Default)]
    struct End {
        core: SessionCore,
        paths: Vec<Path>,
        written: Vec<u8>,
        read: Vec<u8>,
    }

    impl End {
        fn new() -> Self {
            Self { paths: vec![Path::default()], ..Self::default() }
        }

        fn deliver(&mut self, to: &mut Self, path: usize, count: usize) {
            let current_path = self.paths.last_mut().unwrap();
            while self.core.next_segment(&mut current_path.in_flight) {}
            let Path { in_flight, arrived } = &mut self.paths[path];
            let count = count.min(in_flight.len());
            arrived.extend_from_slice(&in_flight.split_to(count));
            to.core.on_received(arrived).unwrap();
        }

        fn deliver_all(&mut self, to: &mut Self) {
            self.deliver(to, self.paths.len() - 1, usize::MAX);
        }

        fn read(&mut self, count: usize) {
            let count = count.min(self.core.unread().len());
            self.read.extend_from_slice(&self.core.unread()[..count]);
            self.core.on_read(count);
        }
    }

    proptest! {
        #[test]
        fn bytes_arrive_once_and_in_order_over_failing_paths(
            steps in proptest::collection::vec((0..7_u8, 0..100_usize), 0..100),
        ) {
            let (mut one, mut other) = (End::new(), End::new());
            for (step, count) in steps {
                match step {
                    0 => {
                        let bytes: Vec<u8> = (one.written.len()..).take(count).map(|at| (at % 251) as u8).collect();
                        prop_assert_eq!(one.core.write(&bytes), count);
                        one.written.extend(bytes);
                    }
                    1 => one.deliver(&mut other, count % one.paths.len(), count),
                    2 => one.deliver(&mut other, one.paths.len() - 1, count),
                    3 => one.read(count),
                    4 => {
                        one.paths.push(Path::default());
                        one.core.on_new_path();
                    }
                    5 => one.core.on_relayed_tick(),
                    _ => std::mem::swap(&mut one, &mut other),
                }
            }
            // The first two rounds carry the bytes of each end. The third round carries the last acknowledgement.
            for _ in 0..3 {
                one.deliver_all(&mut other);
                other.read(usize::MAX);
                other.core.on_relayed_tick();
                std::mem::swap(&mut one, &mut other);
            }
            prop_assert_eq!((one.read, other.read), (other.written, one.written));
            prop_assert!(one.core.is_acknowledged() && other.core.is_acknowledged());
        }
    }

    #[test]
    fn a_full_window_opens_when_the_other_end_reads() {
        let mut one = End::new();
        let mut other = End::new();
        assert_eq!(one.core.write(&vec![0; WINDOW_BYTES + 1]), WINDOW_BYTES);
        one.deliver_all(&mut other);
        other.deliver_all(&mut one);
        assert_eq!(one.core.write(&[0]), 0);
        other.read(1 << 20);
        other.deliver_all(&mut one);
        assert_eq!(one.core.room_bytes(), 1 << 20);
    }

    #[test]
    fn a_reset_or_a_segment_that_does_not_fit_ends_the_session() {
        let received = |bytes: &[u8]| SessionCore::default().on_received(&mut bytes.into());
        assert_eq!(received(RESET), Err(SessionError::Reset));
        for (field, at) in [("length", 3), ("offset", 4), ("acknowledged", 12)] {
            let mut header = [0; HEADER_BYTES];
            header[at] = 1;
            assert_eq!(received(&header), Err(SessionError::Invalid), "{field}");
        }
        assert!(is_opening(&[0; HEADER_BYTES]) && !is_opening(RESET));
    }

    #[test]
    fn an_idle_end_sends_keepalives_and_detects_silence() {
        let mut core = SessionCore::default();
        for has_received in [false, false, true, false, false] {
            assert_eq!(core.on_tick(has_received), PathHealth::Good);
            assert!(core.next_segment(&mut BytesMut::new()));
        }
        core.on_relayed_tick();
        assert!(!core.next_segment(&mut BytesMut::new()));
        assert_eq!(core.on_tick(false), PathHealth::Silent);
    }
}
