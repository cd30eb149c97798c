//! Leaves out the files and row groups in which no row can meet a filter, with DataFusion's pruning.
//!
//! Invariant: if it is unknown whether rows match, they are kept. The filter itself still runs afterwards.

use std::{collections::HashSet, sync::Arc};

use arrow::{
    array::{ArrayRef, BooleanArray, UInt64Array},
    datatypes::{DataType, SchemaRef},
};
use datafusion::{
    common::{pruning::PruningStatistics, Column, ScalarValue},
    physical_expr::PhysicalExpr,
    physical_optimizer::pruning::{PruningPredicate, PruningPredicateBuilder},
};
use parquet::{
    arrow::arrow_reader::{statistics::StatisticsConverter, ArrowReaderMetadata},
    file::{metadata::RowGroupMetaData, statistics::Statistics},
};

use super::{source::File, split::Columns};
use crate::{compute, types::cast, Expr, Table};

/// A filter on the columns of the files.
#[derive(Clone)]
pub(crate) enum Condition {
    Expr(Expr),
    /// A condition from SQL, with the schema for which it was planned.
    Planned(Arc<dyn PhysicalExpr>, SchemaRef),
}

pub(super) struct Pruner {
    predicates: Vec<PruningPredicate>,
    schema: SchemaRef,
}

/// `None` if the condition cannot be used for pruning.
fn predicate(condition: &Condition, empty: &Table) -> Option<PruningPredicate> {
    let (condition, schema) = match condition {
        Condition::Expr(condition) => {
            let planned = compute::predicate(condition, empty)?;
            (planned, empty.schema())
        }
        Condition::Planned(condition, schema) => (condition.clone(), schema.clone()),
    };
    PruningPredicateBuilder::new().with_file_schema(schema).try_build(condition).ok()
}

impl Pruner {
    pub(super) fn new(conditions: &[Condition], empty: &Table) -> Self {
        let predicates = conditions.iter().filter_map(|condition| predicate(condition, empty)).collect();
        Self { predicates, schema: empty.schema() }
    }

    /// For each file or row group of the statistics: whether one of its rows can meet all predicates.
    fn keeps(&self, statistics: &dyn PruningStatistics) -> Vec<bool> {
        let mut is_kept = vec![true; statistics.num_containers()];
        for may_match in self.predicates.iter().filter_map(|predicate| predicate.prune(statistics).ok()) {
            for (is_kept, may_match) in is_kept.iter_mut().zip(may_match) {
                *is_kept &= may_match;
            }
        }
        is_kept
    }

    /// Whether a row of the file can match, judged by the values in its path.
    pub(super) fn keeps_file(&self, file: &File, columns: &Columns) -> bool {
        self.keeps(&OfPath { file, columns })[0]
    }

    pub(super) fn keeps_groups(&self, footer: &ArrowReaderMetadata) -> Vec<bool> {
        self.keeps(&OfGroups { footer, schema: &self.schema })
    }
}

/// The statistics of one file, from the values in its path.
struct OfPath<'a> {
    file: &'a File,
    columns: &'a Columns,
}

impl PruningStatistics for OfPath<'_> {
    fn min_values(&self, column: &Column) -> Option<ArrayRef> {
        let (at, _) = self.columns.fields().find(&column.name)?;
        self.columns.constant(at, self.file).ok().flatten()
    }

    fn max_values(&self, column: &Column) -> Option<ArrayRef> {
        self.min_values(column)
    }

    fn num_containers(&self) -> usize {
        1
    }

    fn null_counts(&self, column: &Column) -> Option<ArrayRef> {
        let value = self.min_values(column)?;
        let nulls = value.logical_null_count() as u64;
        Some(Arc::new(UInt64Array::from(vec![nulls])))
    }

    fn row_counts(&self) -> Option<ArrayRef> {
        Some(Arc::new(UInt64Array::from(vec![1_u64])))
    }

    fn contained(&self, _: &Column, _: &HashSet<ScalarValue>) -> Option<BooleanArray> {
        None
    }
}

/// The statistics of the row groups of one Parquet file.
struct OfGroups<'a> {
    footer: &'a ArrowReaderMetadata,
    schema: &'a SchemaRef,
}

/// Whether the statistics are from an old writer, which ordered bytes as signed values.
fn is_misordered(statistics: &Statistics) -> bool {
    matches!(statistics, Statistics::ByteArray(_) | Statistics::FixedLenByteArray(_))
        && statistics.is_min_max_deprecated()
}

impl OfGroups<'_> {
    fn groups(&self) -> &[RowGroupMetaData] {
        self.footer.metadata().row_groups()
    }

    /// The statistics of a column, and its type in the dataset.
    fn statistics_of<'a>(&'a self, column: &'a Column) -> Option<(StatisticsConverter<'a>, &'a DataType)> {
        let field = self.schema.field_with_name(&column.name).ok()?;
        let to = field.data_type();
        let converter =
            StatisticsConverter::try_new(&column.name, self.footer.schema(), self.footer.parquet_schema()).ok()?;
        let leaf = converter.parquet_column_index()?;
        let from = &crate::types::plain_type(converter.arrow_field().data_type());
        // Only a cast between integers is sure to keep the order.
        let keeps_order = from == to || (from.is_integer() && to.is_integer());
        // Float statistics are unusable, since they omit NaN, which is greater than all numbers.
        if to.is_floating() || !keeps_order {
            return None;
        }
        let mut statistics = self.groups().iter().filter_map(|group| group.column(leaf).statistics());
        if statistics.any(is_misordered) {
            return None;
        }
        Some((converter.with_missing_null_counts_as_zero(false), to))
    }
}

impl PruningStatistics for OfGroups<'_> {
    fn min_values(&self, column: &Column) -> Option<ArrayRef> {
        let (converter, to) = self.statistics_of(column)?;
        let mins = converter.row_group_mins(self.groups()).ok()?;
        cast(&mins, to).ok()
    }

    fn max_values(&self, column: &Column) -> Option<ArrayRef> {
        let (converter, to) = self.statistics_of(column)?;
        let maxes = converter.row_group_maxes(self.groups()).ok()?;
        cast(&maxes, to).ok()
    }

    fn num_containers(&self) -> usize {
        self.groups().len()
    }

    fn null_counts(&self, column: &Column) -> Option<ArrayRef> {
        let (converter, _) = self.statistics_of(column)?;
        let counts = converter.row_group_null_counts(self.groups()).ok()?;
        Some(Arc::new(counts))
    }

    fn row_counts(&self) -> Option<ArrayRef> {
        let counts: UInt64Array = self.groups().iter().map(|group| group.num_rows() as u64).collect();
        Some(Arc::new(counts))
    }

    fn contained(&self, _: &Column, _: &HashSet<ScalarValue>) -> Option<BooleanArray> {
        None
    }
}
