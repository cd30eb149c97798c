//! The order of the rows in one epoch. It depends on the seed and on the chunks, but not on the number of ranks. This module is a core:
//! it does no I/O.
//!
//! 1. The chunks are shuffled. Their rows then form one *stream*.
//! 2. The stream is cut into [`LANES`] *lanes* of equal length, which get their numbers at random.
//! 3. A lane is cut into *windows*, and the rows within each window are shuffled.
//! 4. The epoch takes one row from each lane in turn, and is cut into steps.
//!
//! So a step mixes rows from all over the table, while a reader needs only one window of each lane. A step's rows are sorted by lane
//! and then divided among the ranks. Each rank therefore keeps to a few lanes, and fetches little more than its share of the table.

use std::ops::Range;

use actinic::collective::segment;
use fastrand::Rng;

pub(super) const LANES: usize = 64;

/// A row of an epoch, within its window.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    pub(super) lane: usize,
    pub(super) window: usize,
    /// The row's place in the shuffled window.
    pub(super) place: usize,
}

/// Some rows of a chunk.
pub(super) struct Piece {
    pub(super) chunk: usize,
    pub(super) rows: Range<usize>,
}

pub(super) struct Order {
    seed: u64,
    window_rows: usize,
    /// The shuffled chunks, each with its range of rows in the stream.
    chunks: Vec<(usize, Range<usize>)>,
    /// Each lane's range of rows in the stream.
    lanes: Vec<Range<usize>>,
}

/// Lays items with these lengths end to end, in a random order. Returns the original index and the new range of each item.
fn shuffled(lengths: impl Iterator<Item = usize>, random: &mut Rng) -> Vec<(usize, Range<usize>)> {
    let mut items: Vec<_> = lengths.enumerate().map(|(number, length)| (number, 0..length)).collect();
    random.shuffle(&mut items);
    let mut start = 0;
    for (_, range) in &mut items {
        *range = start..start + range.len();
        start = range.end;
    }
    items
}

/// The rows of one rank in a step, and their fraction of the step's rows. A rank without rows gets the step's first row, with weight 0.
pub(super) fn share(step: Range<usize>, window_rows: usize, size: usize, rank: usize) -> (Vec<Position>, f32) {
    let position = |row: usize| {
        let in_lane = row / LANES;
        Position { lane: row % LANES, window: in_lane / window_rows, place: in_lane % window_rows }
    };
    let mut positions: Vec<Position> = step.map(position).collect();
    positions.sort_unstable();
    let own_range = segment(positions.len(), size, rank);
    let weight = own_range.len() as f32 / positions.len() as f32;
    let batch_range = if own_range.is_empty() { 0..1 } else { own_range };
    (positions[batch_range].to_vec(), weight)
}

impl Order {
    pub(super) fn new(chunk_rows: &[u32], window_rows: usize, seed: u64) -> Self {
        let mut random = Rng::with_seed(seed);
        let chunks = shuffled(chunk_rows.iter().map(|rows| *rows as usize), &mut random);
        let row_count = chunks.last().map_or(0, |(_, rows)| rows.end);
        let lane_lengths = (0..LANES).map(|lane| segment(row_count, LANES, lane).len());
        let mut lanes = shuffled(lane_lengths, &mut random);
        lanes.sort_by_key(|(lane, _)| *lane);
        let lanes = lanes.into_iter().map(|(_, rows)| rows).collect();
        Self { seed: random.u64(..), window_rows, chunks, lanes }
    }

    /// A window's range of rows in the stream. The range is empty if the window lies beyond the end of its lane.
    fn rows_of(&self, lane: usize, window: usize) -> Range<usize> {
        let lane = &self.lanes[lane];
        let bound = |window: usize| (lane.start + window * self.window_rows).min(lane.end);
        bound(window)..bound(window + 1)
    }

    /// The rows of a window before its shuffle.
    pub(super) fn pieces(&self, lane: usize, window: usize) -> Vec<Piece> {
        let wanted = self.rows_of(lane, window);
        let first = self.chunks.partition_point(|(_, rows)| rows.end <= wanted.start);
        let mut pieces = Vec::new();
        for (chunk, rows) in &self.chunks[first..] {
            let start = rows.start.max(wanted.start);
            let end = rows.end.min(wanted.end);
            if start >= end {
                break;
            }
            let start_in_chunk = start - rows.start;
            let end_in_chunk = end - rows.start;
            pieces.push(Piece { chunk: *chunk, rows: start_in_chunk..end_in_chunk });
        }
        pieces
    }

    /// For each place in a window, the number of its row among the [pieces](Self::pieces).
    pub(super) fn places(&self, lane: usize, window: usize) -> Vec<usize> {
        let rows = self.rows_of(lane, window);
        let mut places: Vec<usize> = (0..rows.len()).collect();
        Rng::with_seed(self.seed ^ rows.start as u64).shuffle(&mut places);
        places
    }
}
