//! `Scan`: the leaf of a query's plan. It gives the blocks of a dataset, after the operators that have moved into its tasks.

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

/// The rows that an operator gets at a time.
const BATCH_ROWS: usize = 8_192;

/// A dataset as a table.
pub(super) struct Provider {
    dataset: Dataset,
    schema: SchemaRef,
    /// An estimate, by which the planner chooses the smaller side of a join.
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
        // Only its results show the columns of a function. A query may scan them several times.
        if dataset.prepare(&dataset.demand(Needed::All))?.empty.is_none() {
            dataset = dataset.materialize()?;
            rows = Some(dataset.count()?);
        }
        let fields: Vec<_> =
            columns_of(&unpack(&Table::new_empty(dataset.schema()?))?).into_iter().map(|of| of.0).collect();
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
        let schema =
            columns.map_or_else(|| Ok(self.schema.clone()), |columns| self.schema.project(columns).map(Arc::new))?;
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
        let known = EquivalenceProperties::new(operators.schema());
        let properties = PlanProperties::new(
            known,
            Partitioning::UnknownPartitioning(1),
            EmissionType::Incremental,
            Boundedness::Bounded,
        );
        // Declared cooperative, so that DataFusion adds no operator that yields: the query has a thread of its own.
        let properties = Arc::new(properties.with_scheduling_type(SchedulingType::Cooperative));
        Self { source, columns, operators, rows, properties }
    }

    /// The scan with one more operator. The earlier ones become its input.
    fn with(&self, operator: Operator) -> Result<Self> {
        let mut source = self.source.clone();
        if let (Some(filter), true) = (operator.downcast_ref::<FilterExec>(), self.operators.children().is_empty()) {
            source.stages.push(Stage::Hint(Condition::Planned(filter.predicate().clone(), self.columns.clone())));
        }
        let options = ReplaceChildrenOptions::new(ChildrenPropertiesMode::Recompute);
        let operators = operator.replace_children(vec![self.operators.clone()], options)?;
        Ok(Self::new(source, self.columns.clone(), operators, self.rows))
    }

    pub(super) fn dataset(&self) -> Result<Dataset> {
        let mut dataset = self.source.clone().then(Op::Conform(Table::new_empty(self.columns.clone()).into()));
        if self.columns.fields().iter().any(|field| field.data_type().is_floating()) {
            dataset = dataset.then(Op::PositiveNans);
        }
        if self.operators.children().is_empty() {
            return Ok(dataset);
        }
        Ok(dataset.then(Op::Plan(datafusion_proto::bytes::physical_plan_to_bytes(self.operators.clone())?)))
    }
}

/// The value of a subquery exists only in the driver.
fn uses_subquery(operator: &Operator) -> bool {
    let mut is_found = false;
    let visited = operator.apply_expressions(&mut |expr| {
        is_found |= expr.exists(|part| Ok(part.is::<ScalarSubqueryExpr>()))?;
        Ok(TreeNodeRecursion::Continue)
    });
    is_found || visited.is_err()
}

/// Moves each operator that needs only one block at a time into the scan below it. An aggregation is divided for that.
pub(super) fn move_into_tasks(plan: Operator) -> Result<Operator> {
    let moved = |operator: Operator| {
        let children = operator.children();
        let scan = children.first().and_then(|child| child.downcast_ref::<Scan>());
        let Some(scan) = scan.filter(|_| operator.fetch().is_none() && !uses_subquery(&operator)) else {
            return Ok(Transformed::no(operator));
        };
        let aggregation = operator.downcast_ref::<AggregateExec>();
        let moved: Operator = match aggregation.map(|of| (of, of.mode())) {
            Some((whole, AggregateMode::Single)) => {
                let keys = whole.group_expr();
                let functions = whole.aggr_expr().to_vec();
                let filters = whole.filter_expr().to_vec();
                let input = children[0].clone();
                let columns = whole.input_schema();
                let partial = AggregateExec::try_new(
                    AggregateMode::Partial,
                    keys.clone(),
                    functions,
                    filters,
                    input,
                    columns.clone(),
                )?;
                let functions = partial.aggr_expr().to_vec();
                let filters = vec![None; partial.aggr_expr().len()];
                let partials = Arc::new(scan.with(Arc::new(partial))?);
                Arc::new(AggregateExec::try_new(
                    AggregateMode::Final,
                    keys.as_final(),
                    functions,
                    filters,
                    partials,
                    columns,
                )?)
            }
            Some((_, AggregateMode::Partial)) => Arc::new(scan.with(operator.clone())?),
            _ if operator.is::<FilterExec>() || operator.is::<ProjectionExec>() => {
                Arc::new(scan.with(operator.clone())?)
            }
            _ => return Ok(Transformed::no(operator)),
        };
        // DataFusion cannot encode each expression.
        let scan = moved.downcast_ref::<Scan>().or_else(|| moved.children()[0].downcast_ref());
        let is_movable = scan.is_some_and(|scan| scan.dataset().is_ok());
        Ok(if is_movable { Transformed::yes(moved) } else { Transformed::no(operator) })
    };
    plan.transform_up(moved).data()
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
        let row_bytes: u64 = schema.fields().iter().map(|field| fixed_bytes(field.data_type()).max(8)).sum();
        let times = |factor: u64| {
            self.rows.map_or(Precision::Absent, |rows| Precision::Inexact(rows.saturating_mul(factor) as usize))
        };
        Ok(Arc::new(Statistics::new_unknown(&schema).with_num_rows(times(1)).with_total_byte_size(times(row_bytes))))
    }

    /// The pipeline starts at the first poll, and each poll blocks.
    fn execute(&self, _: usize, _: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let dataset = self.dataset()?;
        let schema = self.schema();
        let mut blocks = None;
        let tables = std::iter::from_fn(move || {
            match blocks.get_or_insert_with(|| dataset.blocks(Order::OfInputs).map_err(Some)) {
                Ok(blocks) => blocks.next_table(),
                Err(error) => error.take().map(Err),
            }
        });
        let batches = tables.flat_map(move |table| {
            match table.and_then(|table| with_schema(schema.clone(), table.columns().to_vec(), table.num_rows())) {
                Ok(table) => {
                    let rows = table.num_rows();
                    (0..rows).step_by(BATCH_ROWS).map(|at| Ok(table.slice(at, BATCH_ROWS.min(rows - at)))).collect()
                }
                Err(error) => vec![Err(DataFusionError::External(Box::new(error)))],
            }
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), futures::stream::iter(batches))))
    }
}
