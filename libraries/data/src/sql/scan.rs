//! `Scan`: the leaf of a query's plan. It gives the blocks of a dataset, transformed by the operators that have moved into its tasks.

use std::{fmt, sync::Arc};

use arrow::datatypes::{Schema, SchemaRef};
use async_trait::async_trait;
use datafusion::{
    catalog::{Session, TableProvider},
    common::{
        stats::Precision,
        tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion},
        Statistics,
    },
    error::{DataFusionError, Result},
    execution::{SendableRecordBatchStream, TaskContext},
    logical_expr::{Expr, TableType},
    physical_expr::{scalar_subquery::ScalarSubqueryExpr, EquivalenceProperties, PhysicalExpr},
    physical_plan::{
        aggregates::{AggregateExec, AggregateMode},
        empty::EmptyExec,
        execution_plan::{Boundedness, EmissionType, SchedulingType},
        filter::FilterExec,
        projection::ProjectionExec,
        statistics::StatisticsArgs,
        stream::RecordBatchStreamAdapter,
        ChildrenPropertiesMode, DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PlanProperties,
        ReplaceChildrenOptions,
    },
};

use crate::{
    dataset::{Source, Stage},
    execute::{Limits, Order},
    op::Op,
    read::Condition,
    table::{columns_of, with_schema, Needed},
    types::{fixed_bytes, unpack},
    Dataset, Table,
};

type Operator = Arc<dyn ExecutionPlan>;

/// The number of rows that an operator gets at a time.
const BATCH_ROWS: usize = 8_192;

/// The smallest size of a value in the estimate of a row's size.
const VALUE_BYTES_MIN: u64 = 8;

/// A dataset as a table.
pub(super) struct Provider {
    dataset: Dataset,
    schema: SchemaRef,
    /// An estimate of the number of rows. The planner uses it to choose the smaller side of a join.
    rows: Option<u64>,
    /// Whether the query selects `*`.
    has_wildcard: bool,
}

impl Provider {
    pub(super) fn new(dataset: &Dataset, limits: Limits, has_wildcard: bool) -> crate::Result<Self> {
        let mut dataset = Dataset { limits, ..dataset.clone() };
        let mut rows = None;
        if let Source::Files(files) = &*dataset.source {
            let opened = files.open(&Needed::All)?;
            rows = Some(opened.rows);
            dataset.source = Arc::new(Source::Opened(Arc::new(opened)));
        }
        // A function's columns are known only from its results. The results are materialized, since a query may scan them several times.
        let prepared = dataset.prepare(&dataset.demand(Needed::All))?;
        let has_known_columns = prepared.empty.is_some();
        drop(prepared);
        if !has_known_columns {
            dataset = dataset.materialize()?;
            let count = dataset.count()?;
            rows = Some(count);
        }
        let schema = dataset.schema()?;
        let empty = unpack(&Table::new_empty(schema))?;
        let fields: Vec<_> = columns_of(&empty).into_iter().map(|(field, _)| field).collect();
        Ok(Self { dataset, schema: Arc::new(Schema::new(fields)), rows, has_wildcard })
    }
}

impl fmt::Debug for Provider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Dataset")
    }
}

#[async_trait]
impl TableProvider for Provider {
    fn schema(&self) -> SchemaRef {
        self.schema.clone()
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    async fn scan(&self, _: &dyn Session, columns: Option<&[usize]>, _: &[Expr], _: Option<usize>) -> Result<Operator> {
        let schema = match columns {
            Some(columns) => self.schema.project(columns).map(Arc::new)?,
            None => self.schema.clone(),
        };
        let leaf = Arc::new(EmptyExec::new(schema.clone()));
        let mut dataset = self.dataset.clone();
        if self.has_wildcard && schema.fields().len() == self.schema.fields().len() {
            dataset.stages.push(Stage::NeedsAll);
        }
        Ok(Arc::new(Scan::new(dataset, schema, leaf, self.rows)))
    }
}

pub(super) struct Scan {
    source: Dataset,
    columns: SchemaRef,
    /// The operators in the tasks. Their leaf stands for a block.
    operators: Operator,
    rows: Option<u64>,
    properties: Arc<PlanProperties>,
}

impl Scan {
    fn new(source: Dataset, columns: SchemaRef, operators: Operator, rows: Option<u64>) -> Self {
        let equivalences = EquivalenceProperties::new(operators.schema());
        let properties = PlanProperties::new(
            equivalences,
            Partitioning::UnknownPartitioning(1),
            EmissionType::Incremental,
            Boundedness::Bounded,
        );
        // The query has a thread of its own and need not yield. DataFusion adds no yielding operator above a cooperative scan.
        let properties = Arc::new(properties.with_scheduling_type(SchedulingType::Cooperative));
        Self { source, columns, operators, rows, properties }
    }

    /// The scan with one more operator. The scan's earlier operators become the input of the new one.
    fn with(&self, operator: Operator) -> Result<Self> {
        let mut source = self.source.clone();
        let is_first = self.operators.children().is_empty();
        if is_first && let Some(filter) = operator.downcast_ref::<FilterExec>() {
            let condition = Condition::Planned(filter.predicate().clone(), self.columns.clone());
            source.stages.push(Stage::Hint(condition));
        }
        let options = ReplaceChildrenOptions::new(ChildrenPropertiesMode::Recompute);
        let operators = operator.replace_children(vec![self.operators.clone()], options)?;
        Ok(Self::new(source, self.columns.clone(), operators, self.rows))
    }

    pub(super) fn dataset(&self) -> Result<Dataset> {
        let empty = Table::new_empty(self.columns.clone());
        let mut dataset = self.source.clone().then(Op::Conform(empty.into()));
        if self.columns.fields().iter().any(|field| field.data_type().is_floating()) {
            dataset = dataset.then(Op::PositiveNans);
        }
        if self.operators.children().is_empty() {
            return Ok(dataset);
        }
        let plan = datafusion_proto::bytes::physical_plan_to_bytes(self.operators.clone())?;
        Ok(dataset.then(Op::Plan(plan)))
    }
}

/// Whether the operator uses a subquery. It then cannot move into tasks, since a subquery's value exists only in the driver.
fn uses_subquery(operator: &Operator) -> bool {
    let mut is_found = false;
    let visited = operator.apply_expressions(&mut |expr| {
        let has_subquery = expr.exists(|part| Ok(part.is::<ScalarSubqueryExpr>()))?;
        is_found |= has_subquery;
        Ok(TreeNodeRecursion::Continue)
    });
    is_found || visited.is_err()
}

/// Moves each operator that needs only one block at a time into the scan below it. An aggregation is split, and its partial phase moves.
pub(super) fn move_into_tasks(plan: Operator) -> Result<Operator> {
    plan.transform_up(move_into_scan).data()
}

/// Moves one operator, if its input is a scan whose tasks can run it.
fn move_into_scan(operator: Operator) -> Result<Transformed<Operator>> {
    let Some(scan) = scan_below(&operator) else { return Ok(Transformed::no(operator)) };
    if operator.fetch().is_some() || uses_subquery(&operator) {
        return Ok(Transformed::no(operator));
    }
    let needs_one_block = match operator.downcast_ref::<AggregateExec>() {
        Some(aggregation) => *aggregation.mode() == AggregateMode::Partial,
        None => operator.is::<FilterExec>() || operator.is::<ProjectionExec>(),
    };
    let moved: Operator = if needs_one_block {
        let extended = scan.with(operator.clone())?;
        Arc::new(extended)
    } else if let Some(whole) = operator.downcast_ref::<AggregateExec>()
        && *whole.mode() == AggregateMode::Single
    {
        divided(whole, scan)?
    } else {
        return Ok(Transformed::no(operator));
    };
    // The operator stays in the driver if DataFusion cannot encode one of its expressions.
    let new_scan = moved.downcast_ref::<Scan>().or_else(|| scan_below(&moved));
    let is_movable = new_scan.is_some_and(|scan| scan.dataset().is_ok());
    Ok(if is_movable { Transformed::yes(moved) } else { Transformed::no(operator) })
}

/// The first input of an operator, if it is a scan.
fn scan_below(operator: &Operator) -> Option<&Scan> {
    let input = operator.children().into_iter().next()?;
    input.downcast_ref()
}

/// Divides the aggregation of a scan into a partial one within that scan, and a final one above it.
fn divided(whole: &AggregateExec, scan: &Scan) -> Result<Operator> {
    let keys = whole.group_expr();
    let functions = whole.aggr_expr().to_vec();
    let filters = whole.filter_expr().to_vec();
    let input = whole.input().clone();
    let columns = whole.input_schema();
    let partial =
        AggregateExec::try_new(AggregateMode::Partial, keys.clone(), functions, filters, input, columns.clone())?;
    let functions = partial.aggr_expr().to_vec();
    let filters = vec![None; partial.aggr_expr().len()];
    let partials = scan.with(Arc::new(partial))?;
    let merged =
        AggregateExec::try_new(AggregateMode::Final, keys.as_final(), functions, filters, Arc::new(partials), columns)?;
    Ok(Arc::new(merged))
}

/// Gives a block this schema, and cuts the block into the batches for an operator.
fn batches_of(block: crate::Result<Table>, schema: &SchemaRef) -> crate::Result<Vec<Table>> {
    let block = block?;
    let rows = block.num_rows();
    let table = with_schema(schema.clone(), block.columns().to_vec(), rows)?;
    Ok((0..rows).step_by(BATCH_ROWS).map(|at| table.slice(at, BATCH_ROWS.min(rows - at))).collect())
}

impl fmt::Debug for Scan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl DisplayAs for Scan {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for Scan {
    fn name(&self) -> &'static str {
        "DatasetScan"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Operator> {
        Vec::new()
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn with_new_children(self: Arc<Self>, _: Vec<Operator>) -> Result<Operator> {
        Ok(self)
    }

    fn statistics_from_inputs(&self, _: &[Arc<Statistics>], _: &StatisticsArgs) -> Result<Arc<Statistics>> {
        let schema = self.schema();
        let value_bytes = schema.fields().iter().map(|field| fixed_bytes(field.data_type()).max(VALUE_BYTES_MIN));
        let row_bytes: u64 = value_bytes.sum();
        let mut statistics = Statistics::new_unknown(&schema);
        if let Some(rows) = self.rows {
            statistics.num_rows = Precision::Inexact(rows as usize);
            statistics.total_byte_size = Precision::Inexact(rows.saturating_mul(row_bytes) as usize);
        }
        Ok(Arc::new(statistics))
    }

    /// The pipeline starts at the first poll, and each poll blocks.
    fn execute(&self, _: usize, _: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let dataset = self.dataset()?;
        let schema = self.schema();
        let mut pipeline = None;
        let tables = std::iter::from_fn(move || {
            // The error of a failed start is wrapped in `Some`. The stream takes it out, and so gives it once and then ends.
            let started = pipeline.get_or_insert_with(|| dataset.blocks(Order::OfInputs).map_err(Some));
            match started {
                Ok(blocks) => blocks.next_table(),
                Err(error) => error.take().map(Err),
            }
        });
        let batches = tables.flat_map(move |table| match batches_of(table, &schema) {
            Ok(batches) => batches.into_iter().map(Ok).collect(),
            Err(error) => vec![Err(DataFusionError::External(Box::new(error)))],
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), futures::stream::iter(batches))))
    }
}
