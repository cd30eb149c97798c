//! Numbers the *cells* of a space: the combinations of its discrete values. A continuous hyperparameter counts as one value.
//!
//! A value has one cell for each combination within the branches that it selects. Counts saturate, so a huge space has only its first
//! `usize::MAX` cells.

use std::collections::{BTreeMap, BTreeSet};

use fastrand::Rng;

use super::{Dimension, Space};
use crate::{Config, Error, Result};

impl Space {
    /// Maps the index of each value that selects branches to the number of that value's cells. Every other value has one cell.
    fn cells_by_value(&self, name: &str, dimension: &Dimension) -> BTreeMap<usize, usize> {
        let mut by_value = BTreeMap::<usize, usize>::new();
        for branch in self.branches().filter(|branch| branch.name == name) {
            let branch_cells = branch.part.cells();
            let indices: BTreeSet<usize> = branch.values.iter().filter_map(|value| dimension.index(value)).collect();
            for index in indices {
                let cells = by_value.entry(index).or_insert(1);
                *cells = cells.saturating_mul(branch_cells);
            }
        }
        by_value
    }

    pub(crate) fn cells(&self) -> usize {
        let mut cells: usize = 1;
        for (name, dimension) in self.parameters() {
            let by_value = self.cells_by_value(name, dimension);
            cells = cells.saturating_mul(total(dimension, &by_value));
        }
        cells
    }

    /// The configuration of a cell, with random continuous values. The first hyperparameter changes fastest.
    pub(crate) fn cell(&self, cell: usize, rng: &mut Rng) -> Config {
        let mut config = Config::default();
        self.fill(cell, &mut config, rng);
        config
    }

    fn fill(&self, mut cell: usize, config: &mut Config, rng: &mut Rng) {
        for (name, dimension) in self.parameters() {
            let by_value = self.cells_by_value(name, dimension);
            let cells = total(dimension, &by_value);
            let (index, mut offset) = locate(cell % cells, &by_value);
            cell /= cells;
            config.0.insert(name.to_owned(), dimension.value_at(index, rng.f64()));
            for branch in self.branches().filter(|branch| branch.name == name) {
                if branch.holds(config) {
                    branch.part.fill(offset, config, rng);
                    offset /= branch.part.cells();
                }
            }
        }
    }

    /// The number of configurations in the grid.
    pub(crate) fn grid_len(&self) -> Result<usize> {
        match self.all_parameters().into_iter().find(|(_, dimension)| dimension.count().is_none()) {
            Some((name, _)) => Err(Error::Invalid(format!("`{name}` is continuous; a grid needs `choice` or `int`"))),
            None => Ok(self.cells()),
        }
    }
}

/// The total number of cells of all values of a hyperparameter.
fn total(dimension: &Dimension, by_value: &BTreeMap<usize, usize>) -> usize {
    // The count of values already includes one cell for each value.
    let values = dimension.count().unwrap_or(1);
    by_value.values().fold(values, |total, cells| total.saturating_add(cells - 1))
}

/// Locates a cell of a hyperparameter. Returns the index of the value that has the cell, and the cell's offset among that value's cells.
fn locate(mut cell: usize, by_value: &BTreeMap<usize, usize>) -> (usize, usize) {
    for (&index, &cells) in by_value {
        if cell < index {
            break;
        }
        let offset = cell - index;
        if offset < cells {
            return (index, offset);
        }
        // Subtract this value's extra cells, so that `cell` counts one cell for each value up to here.
        cell -= cells - 1;
    }
    (cell, 0)
}
