//! Operations over the streams between neighbours. Each counts as one step, and first checks that all ranks call the same operation.

use std::ops::Range;

use actinic_actors::core_worker::neighbours::Neighbours;
use bytemuck::{cast_slice, cast_slice_mut};

use super::{
    communicator::Outcome,
    member::{spin, Member, Operation},
    piece_of, segment, ReduceOp,
};
use crate::{data::Element, util::presence::Presence};

/// The largest size of a piece. It is small enough that a piece stays in the processor's cache between its arrival and its departure.
const PIECE_BYTES: usize = 256 << 10;
/// The number of pieces of a segment that go around the ring together, so that one piece is added while the others travel.
const LANES: usize = 2;

/// The largest number of bytes that can be under way from a rank to the next rank. Each rank is less than one hop ahead.
pub(super) fn ahead_bytes_max(size: usize) -> usize {
    (size + 1) * (LANES + 1) * PIECE_BYTES
}

pub(super) struct Ring<'a> {
    pub(super) neighbours: &'a mut Neighbours,
    pub(super) member: &'a mut Member,
    pub(super) operation: &'a Operation,
}

impl Ring<'_> {
    /// The rank that is `places` places before this rank in the ring.
    fn behind(&self, places: usize) -> usize {
        let size = self.member.group.size;
        (self.member.rank + size - places % size) % size
    }

    /// Waits until something is sent to the next rank or received from the previous rank, and returns both byte counts. If both buffers are
    /// empty, this waits until the bytes that were sent earlier have left this process.
    fn transfer(&mut self, outgoing: &[u8], incoming: &mut [u8]) -> Outcome<(usize, usize)> {
        let previous = self.behind(1);
        let Self { neighbours, member, operation } = self;
        let mut sent = 0;
        let mut received = 0;
        let mut is_sending = true;
        loop {
            let broken = |error| member.on_broken(previous, format_args!("the connection to it has ended ({error})"));
            let has_moved_or_finished = spin(&mut || {
                sent = neighbours.send(outgoing);
                let is_flushed = neighbours.flush();
                is_sending = !is_flushed || !outgoing.is_empty();
                received = neighbours.receive(incoming).map_err(broken)?;
                let is_finished = !is_sending && incoming.is_empty();
                Ok(sent > 0 || received > 0 || is_finished)
            })?;
            if has_moved_or_finished {
                return Ok((sent, received));
            }
            let signal = Presence::<()>::new();
            let ready = signal.object();
            let is_receiving = !incoming.is_empty();
            let _watch =
                neighbours.watch(is_receiving, is_sending, Box::new(signal)).map_err(|error| member.lost(error))?;
            member.sleep(operation, ready)?;
        }
    }

    /// Sends all of `outgoing` to the next rank, and fills `incoming` from the previous rank.
    fn shift(&mut self, mut outgoing: &[u8], mut incoming: &mut [u8]) -> Outcome<()> {
        loop {
            let (sent, received) = self.transfer(outgoing, incoming)?;
            // `transfer` returns two zeros only if both buffers are empty, and all sent bytes have left this process.
            if sent == 0 && received == 0 {
                return Ok(());
            }
            outgoing = &outgoing[sent..];
            incoming = &mut incoming[received..];
        }
    }

    /// Begins an operation. Returns the values of all ranks, in rank order. All ranks pass the same number of values.
    pub(super) fn share<T: Element>(&mut self, own: &[T]) -> Outcome<Vec<Vec<T>>> {
        self.member.next_step()?;
        let hash = self.operation.hash.to_le_bytes();
        let mut by_rank = vec![own.to_vec(); self.member.group.size];
        let mut outgoing = [&hash, cast_slice(own)].concat();
        let mut incoming = outgoing.clone();
        for places in 1..by_rank.len() {
            self.shift(&outgoing, &mut incoming)?;
            // If the hash differs, the previous rank calls another operation. Then all ranks fall asleep, and the group's actor reports the
            // mismatch.
            while !incoming.starts_with(&hash) {
                self.member.sleep(self.operation, None)?;
            }
            let origin = self.behind(places);
            cast_slice_mut(&mut by_rank[origin]).copy_from_slice(&incoming[hash.len()..]);
            std::mem::swap(&mut outgoing, &mut incoming);
        }
        Ok(by_rank)
    }

    /// In hop `k`, rank `r` sends a piece of segment `r - 1 - k`. After `n - 1` hops it has the result for segment `r`, which then goes
    /// around the ring. Sending is never behind receiving, and less than one hop ahead.
    pub(super) fn reduce<T: Element>(&mut self, values: &mut [T], op: ReduceOp, is_shared: bool) -> Outcome<()> {
        // Sharing no values checks that all ranks call the same operation.
        self.share::<u8>(&[])?;
        let size = self.member.group.size;
        let len = values.len();
        let longest = segment(len, size, 0).len().max(1);
        let piece_len = longest.min(PIECE_BYTES / size_of::<T>());
        let lanes = LANES.min(longest.div_ceil(piece_len));
        let laps = if is_shared { 2 } else { 1 };
        let hops = (size - 1) * laps;
        let rounds = longest.div_ceil(piece_len * lanes);
        // A move passes one piece to the next rank. Moves are numbered by round, then by hop, then by lane.
        let moves = rounds * hops * lanes;
        let hop_of = |number: usize| (number / lanes) % hops;
        let piece = |number: usize, owner: usize| -> Range<usize> {
            let round = number / (lanes * hops);
            let lane = number % lanes;
            piece_of(segment(len, size, owner), round * lanes + lane, piece_len)
        };
        let mut partial = vec![<T as bytemuck::Zeroable>::zeroed(); piece_len];
        let mut sending = Cursor::default();
        let mut receiving = Cursor::default();
        while sending.number < moves || receiving.number < moves {
            let may_send = sending.number < moves && sending.number < receiving.number + lanes;
            let may_receive = receiving.number < moves && receiving.number <= sending.number;
            let outgoing_range = if may_send {
                let owner = self.behind(hop_of(sending.number) + 1);
                piece(sending.number, owner)
            } else {
                0..0
            };
            let own_range = if may_receive {
                let owner = self.behind(hop_of(receiving.number) + 2);
                piece(receiving.number, owner)
            } else {
                0..0
            };
            let [outgoing, own] = values
                .get_disjoint_mut([outgoing_range, own_range])
                .expect("invariant: lanes and segments do not overlap");
            let is_partial = hop_of(receiving.number) < size - 1;
            let incoming = if is_partial { &mut partial[..own.len()] } else { &mut *own };
            let sends_empty_piece = may_send && outgoing.is_empty();
            let receives_empty_piece = may_receive && incoming.is_empty();
            let (sent, received) = if sends_empty_piece || receives_empty_piece {
                // An empty piece needs no transfer: an advance by 0 bytes completes it.
                (0, 0)
            } else {
                let unsent = &cast_slice(outgoing)[sending.bytes..];
                let unfilled = &mut cast_slice_mut(incoming)[receiving.bytes..];
                self.transfer(unsent, unfilled)?
            };
            if may_send {
                sending.advance(sent, size_of_val(outgoing));
            }
            if may_receive {
                let is_complete = receiving.advance(received, size_of_val(own));
                if is_complete && is_partial {
                    op.fold(&[&partial[..own.len()]], own);
                }
            }
        }
        // Waits until the last bytes have left this process.
        self.shift(&[], &mut [])
    }
}

/// A position in a stream: the number of the current piece, and how many of its bytes have been transferred.
#[derive(Default)]
struct Cursor {
    number: usize,
    bytes: usize,
}

impl Cursor {
    /// Advances by `moved` bytes, and returns whether the piece is complete. If it is, the cursor goes to the next piece.
    fn advance(&mut self, moved: usize, piece_bytes: usize) -> bool {
        self.bytes += moved;
        let is_complete = self.bytes == piece_bytes;
        if is_complete {
            *self = Self { number: self.number + 1, bytes: 0 };
        }
        is_complete
    }
}
