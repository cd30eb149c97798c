//! The graphs and the work of their tasks.
//!
//! A graph has rows of tasks, and each task reads outputs of the previous row. The patterns follow the description of Task Bench
//! (Slaughter et al., SC 2020).

use std::fmt::Write;

use actinic_bench_harness::work::{churn, FACTOR};

#[derive(Clone, Copy, Debug)]
pub(crate) enum Pattern {
    Independent,
    Stencil,
    Fft,
    /// Fans out to the full width, and in again.
    Tree,
    Sweep,
    AllToAll,
    /// Each edge has a probability of a third.
    Random,
}

impl Pattern {
    /// `width` is a power of two, and at least 2.
    fn tasks_in(self, row: usize, width: usize) -> usize {
        let levels = width.ilog2() as usize;
        match self {
            Self::Tree => {
                let rows_from_widest = (row % (2 * levels)).abs_diff(levels);
                width >> rows_from_widest
            }
            _ => width,
        }
    }

    /// Whether the task in `column` reads the output of the task in column `from` of the previous row.
    fn has_edge(self, (row, width): (usize, usize), from: usize, column: usize, random: &mut fastrand::Rng) -> bool {
        match self {
            Self::Independent => false,
            Self::Stencil => from.abs_diff(column) <= 1,
            Self::Fft => {
                let level = (row - 1) % width.ilog2() as usize;
                let partner = column ^ (1 << level);
                from == column || from == partner
            }
            Self::Tree => {
                let fans_out = self.tasks_in(row, width) > self.tasks_in(row - 1, width);
                if fans_out {
                    from == column / 2
                } else {
                    from / 2 == column
                }
            }
            Self::Sweep => from == column || from + 1 == column,
            Self::AllToAll => true,
            Self::Random => random.u8(..3) == 0,
        }
    }
}

/// A graph without its number of rows and the length of its tasks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shape {
    pub(crate) name: &'static str,
    pub(crate) pattern: Pattern,
    pub(crate) width: usize,
    /// The size of each output: a multiple of 8.
    pub(crate) bytes: usize,
    /// Whether the lengths of the tasks are uniformly distributed between zero and twice their mean.
    pub(crate) is_uneven: bool,
}

pub(crate) struct Vertex {
    /// The task's position in its row, from 0 to below 1. The OpenMPI peer assigns tasks to ranks by this position.
    place: f64,
    pub(crate) rounds: u64,
    pub(crate) inputs: Vec<usize>,
    pub(crate) readers: Vec<usize>,
}

/// The result of a graph is the XOR of the first words of all outputs that no task reads.
pub(crate) struct Graph {
    pub(crate) bytes: usize,
    /// Each task comes after its inputs.
    pub(crate) tasks: Vec<Vertex>,
}

impl Graph {
    pub(crate) fn new(shape: &Shape, rows: usize, rounds: u64) -> Self {
        let mut random = fastrand::Rng::with_seed(1);
        let mut tasks: Vec<Vertex> = Vec::new();
        let mut previous_row = 0..0;
        for row in 0..rows {
            let count = shape.pattern.tasks_in(row, shape.width);
            for column in 0..count {
                let number = tasks.len();
                let mut inputs = Vec::new();
                for (from, input) in previous_row.clone().enumerate() {
                    if shape.pattern.has_edge((row, shape.width), from, column, &mut random) {
                        inputs.push(input);
                        tasks[input].readers.push(number);
                    }
                }
                let rounds = if shape.is_uneven { random.u64(..=2 * rounds) } else { rounds };
                tasks.push(Vertex { place: column as f64 / count as f64, rounds, inputs, readers: Vec::new() });
            }
            previous_row = previous_row.end..tasks.len();
        }
        Self { bytes: shape.bytes, tasks }
    }

    /// Calls `make` for each task in order, with its inputs. Drops each output after its last reader, and returns the unread ones.
    pub(crate) fn fold<T>(&self, mut make: impl FnMut(usize, &Vertex, &mut dyn Iterator<Item = &T>) -> T) -> Vec<T> {
        let mut outputs: Vec<Option<T>> = Vec::with_capacity(self.tasks.len());
        for (number, task) in self.tasks.iter().enumerate() {
            let mut inputs = task.inputs.iter().filter_map(|input| outputs[*input].as_ref());
            let output = make(number, task, &mut inputs);
            outputs.push(Some(output));
            for &input in &task.inputs {
                let is_last_reader = self.tasks[input].readers.last() == Some(&number);
                if is_last_reader {
                    outputs[input] = None;
                }
            }
        }
        outputs.into_iter().flatten().collect()
    }

    /// The graph as the peers read it: the number of tasks and the size of an output, then a line for each task with its place, rounds,
    /// number of inputs, and inputs.
    pub(crate) fn text(&self) -> String {
        let mut text = format!("{} {}\n", self.tasks.len(), self.bytes);
        for task in &self.tasks {
            let inputs: Vec<String> = task.inputs.iter().map(usize::to_string).collect();
            let _ = writeln!(text, "{} {} {} {}", task.place, task.rounds, inputs.len(), inputs.join(" "));
        }
        text
    }
}

fn words(bytes: &[u8]) -> impl Iterator<Item = u64> + '_ {
    let (words, _rest) = bytes.as_chunks();
    words.iter().map(|word| u64::from_le_bytes(*word))
}

/// Reads all bytes of the inputs, computes, and writes all bytes of the output. `peers/kernel.c` does the same.
pub(crate) fn work(
    number: usize,
    rounds: u64,
    bytes: usize,
    inputs: impl Iterator<Item = impl AsRef<[u8]>>,
) -> Vec<u8> {
    let mut state = number as u64 + 1;
    for input in inputs {
        state = words(input.as_ref()).fold(state.wrapping_mul(FACTOR), u64::wrapping_add);
    }
    let word = churn(state, rounds).to_le_bytes();
    vec![word; bytes / 8].into_flattened()
}

pub(crate) fn result_of(outputs: impl IntoIterator<Item = impl AsRef<[u8]>>) -> u64 {
    let mut result = 0;
    for output in outputs {
        result ^= words(output.as_ref()).next().unwrap_or(0);
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The inputs of each task as a word of digits. The tasks of the first row have no inputs, so they leave no word.
    fn inputs(pattern: Pattern, rows: usize) -> String {
        let graph = Graph::new(&Shape { name: "", pattern, width: 4, bytes: 8, is_uneven: false }, rows, 1);
        let digits = |task: &Vertex| task.inputs.iter().map(usize::to_string).collect::<String>();
        graph.tasks.iter().map(digits).collect::<Vec<_>>().join(" ").trim().to_owned()
    }

    #[test]
    fn each_pattern_has_its_edges() {
        assert_eq!(inputs(Pattern::Independent, 2), "");
        assert_eq!(inputs(Pattern::Stencil, 2), "01 012 123 23");
        assert_eq!(inputs(Pattern::Fft, 3), "01 01 23 23 46 57 46 57");
        assert_eq!(inputs(Pattern::Tree, 5), "0 0 1 1 2 2 34 56 78");
        assert_eq!(inputs(Pattern::Sweep, 2), "0 01 12 23");
        assert_eq!(inputs(Pattern::AllToAll, 2), "0123 0123 0123 0123");
    }
}
