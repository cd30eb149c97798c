//! SQL on datasets. DataFusion plans the query for one partition, and the plan's lowest operators [move into tasks](scan).
//!
//! The other operators run on one thread of the driver, which gets the blocks in their order. So a query always gives the same rows in
//! the same order.

mod scan;
mod syntax;
mod using;

use std::sync::Arc;

use actinic::Runtime;
use datafusion::{
    common::tree_node::TreeNodeRecursion,
    error::DataFusionError,
    execution::{context::SQLOptions, TaskContext},
    logical_expr::LogicalPlan,
    physical_plan::{execute_stream, ExecutionPlan},
    prelude::SessionContext,
    sql::sqlparser::{
        dialect::GenericDialect,
        tokenizer::{Token, Tokenizer},
    },
};
use futures::StreamExt;

use self::{
    scan::{Provider, Scan},
    syntax::Syntax,
};
use crate::{
    compute::{block_on, session},
    computed,
    dataset::Source,
    exchange::references,
    execute::{Block, Input, Plan},
    plan::{signature_of, Demand, Prepared},
    table::{bytes_of, concat, Needed},
    tasks::Stats,
    types::unpack,
    Dataset, Error, Result, Table,
};

/// Limits the size of a query, since the parser and the planner recurse for each operator in a chain.
const TOKENS_MAX: usize = 100_000;
const STACK_BYTES: usize = 256 << 20;

/// Queries datasets with [DataFusion's SQL](https://datafusion.apache.org/user-guide/sql/select.html). `tables` names the datasets.
///
/// ```
/// use actinic_data::{sql, Dataset};
///
/// let _rt = actinic::Runtime::init()?;
/// let file = tempfile::NamedTempFile::new()?;
/// std::fs::write(&file, "city,km\nOslo,3\nRome,9\nOslo,5\n")?;
///
/// let query = "SELECT city, sum(km) AS km FROM trips GROUP BY city ORDER BY km DESC";
/// let cities = sql(query, [("trips", Dataset::read_csv(&file))]);
/// let rows: Vec<(String, i64)> = cities.rows()?.collect::<Result<_, _>>()?;
/// assert_eq!(rows, [("Rome".into(), 9), ("Oslo".into(), 8)]);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// Scans, their filters and computed columns, and the partial aggregates directly above them run as tasks. Joins, final aggregates, sorts
/// and windows run on one thread of the program, within half of the machine's memory. To distribute those steps too, use the methods of
/// [`Dataset`].
///
/// Names of tables and columns are case-sensitive. A number with a point is a decimal, unless it is combined with a float. A division of
/// integers gives an integer, and any other division gives a float. An overflow is an error. Pass values from users through
/// [`Dataset::filter`] or in a table. Do not insert them into the query text.
pub fn sql(query: &str, tables: impl IntoIterator<Item = (impl AsRef<str>, Dataset)>) -> Dataset {
    let words = words(query);
    let tables = tables.into_iter().map(|(name, table)| (name.as_ref().to_owned(), table));
    let tables: Vec<_> = tables.filter(|(name, _)| words.contains(name)).collect();
    let mut limits = tables.first().map(|(_, table)| table.limits).unwrap_or_default();
    limits.actors = tables.iter().map(|(_, table)| table.limits.actors).sum();
    Dataset { limits, ..Dataset::of(Source::Sql(Query { text: query.to_owned(), tables })) }
}

fn tokens(text: &str) -> impl Iterator<Item = Token> + use<> {
    let tokens = Tokenizer::new(&GenericDialect, text).tokenize().unwrap_or_default();
    tokens.into_iter().filter(|token| !matches!(token, Token::Whitespace(_)))
}

/// The names and keywords in a text of SQL.
pub(crate) fn words(text: &str) -> Vec<String> {
    let words = tokens(text).filter_map(|token| match token {
        Token::Word(word) => Some(word.value),
        _ => None,
    });
    words.collect()
}

/// Refuses a long expression, since it is planned on the limited stack of a task.
pub(crate) fn check_size(expression: &str) -> Result<()> {
    const OPERATORS_MAX: usize = 256;
    let is_operand = |token: &Token| matches!(token, Token::Number(..) | Token::SingleQuotedString(_) | Token::Comma);
    let other_tokens = tokens(expression).filter(|token| !is_operand(token)).count();
    if other_tokens > 2 * OPERATORS_MAX {
        return Err(Error::Invalid(format!(
            "`Expr::sql` takes about {OPERATORS_MAX} operators; combine several, or use `IN`"
        )));
    }
    Ok(())
}

#[derive(Clone)]
pub(crate) struct Query {
    text: String,
    tables: Vec<(String, Dataset)>,
}

/// Runs `f` on a thread with a large stack, and releases the CPU of the calling task meanwhile.
fn on_large_stack<T: Send>(f: impl FnOnce() -> Result<T> + Send) -> Result<T> {
    let rt = Runtime::current()?;
    std::thread::scope(|scope| {
        let builder = std::thread::Builder::new().name("data-sql".to_owned()).stack_size(STACK_BYTES);
        let spawned = builder.spawn_scoped(scope, || {
            let _entered = rt.enter();
            f()
        });
        let thread = spawned.map_err(|error| Error::Invalid(format!("the query gets no thread: {error}")))?;
        actinic::block_in_place(|| thread.join()).unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Adds a workaround to the error if the plan has a correlated subquery. DataFusion runs such a subquery only if it can become a join.
fn with_workaround(error: DataFusionError, plan: &LogicalPlan) -> DataFusionError {
    let search = plan.apply_with_subqueries(|part| {
        Ok(if part.contains_outer_reference() { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
    });
    let is_correlated = matches!(search, Ok(TreeNodeRecursion::Stop));
    let is_refusal = matches!(error.find_root(), DataFusionError::NotImplemented(_) | DataFusionError::Plan(_));
    if is_refusal && is_correlated {
        error.context("if the cause is a correlated subquery, write it as a join with a grouped table")
    } else {
        error
    }
}

impl Query {
    pub(crate) fn tables(&self) -> impl Iterator<Item = &Dataset> {
        self.tables.iter().map(|(_, table)| table)
    }

    fn plan(&self, demand: &Demand) -> Result<(Arc<dyn ExecutionPlan>, Arc<TaskContext>)> {
        let memory_bytes = actinic::library::machine_memory() as usize / 2;
        let context = SessionContext::new_with_state(session(Some(memory_bytes)));
        let mut statement = computed(context.state().sql_to_statement(&self.text, &Default::default()))?;
        let Syntax { has_wildcard } = Syntax::of(&mut statement)?;
        for (name, table) in &self.tables {
            let name = datafusion::common::TableReference::bare(name.as_str());
            let provider = Provider::new(table, demand.limits, has_wildcard)?;
            computed(context.register_table(name, Arc::new(provider)))?;
        }
        let only_queries = SQLOptions::new().with_allow_ddl(false).with_allow_dml(false).with_allow_statements(false);
        let planned = block_on(async {
            let logical = context.state().statement_to_plan(statement).await?;
            only_queries.verify_plan(&logical)?;
            context.state().create_physical_plan(&logical).await.map_err(|error| with_workaround(error, &logical))
        });
        let plan = computed(planned.and_then(scan::move_into_tasks))?;
        Ok((plan, context.task_ctx()))
    }

    pub(crate) fn prepare(&self, demand: Demand) -> Result<Prepared> {
        if tokens(&self.text).count() > TOKENS_MAX {
            return Err(Error::Invalid(format!(
                "the query has more than {TOKENS_MAX} words and signs; put its values into a table"
            )));
        }
        let (plan, context) = on_large_stack(|| self.plan(&demand))?;
        if let Some(scan) = plan.downcast_ref::<Scan>() {
            let dataset = computed(scan.dataset())?;
            return dataset.prepare(&Demand { needed: Needed::All, ..demand });
        }
        let empty = unpack(&Table::new_empty(plan.schema()))?;
        Ok(Prepared::new(Some(empty), move || {
            let blocks = on_large_stack(|| run(plan, context, &demand))?;
            let signature = signature_of(&blocks);
            let count = blocks.len() as u64;
            let inputs = references(blocks).into_iter().map(|block| Ok(Input::of(vec![block])));
            Ok(Plan::new(Box::new(inputs), demand.limits, &signature, Some(count)))
        }))
    }
}

/// Stores these tables as one block.
fn put_block(tables: &[Table], needs_digest: bool) -> Result<Block> {
    let table = concat(tables)?;
    let stats = Stats::of(&table, 0, needs_digest)?;
    let batch = actinic::put(table.into())?;
    Ok(Block { batch, stats })
}

/// Adds advice to an out-of-memory error.
fn explained(error: DataFusionError) -> DataFusionError {
    let DataFusionError::ResourcesExhausted(reason) = error.find_root() else { return error };
    DataFusionError::Execution(format!(
        "the query needs too much memory in one process; `Dataset::join`, `group_by` and `sort` have no such limit: {reason}"
    ))
}

/// The result of the plan, as blocks in the object store.
fn run(plan: Arc<dyn ExecutionPlan>, context: Arc<TaskContext>, demand: &Demand) -> Result<Vec<Block>> {
    let executor =
        tokio::runtime::Builder::new_current_thread().build().map_err(|error| Error::Invalid(error.to_string()))?;
    executor.block_on(async {
        // The empty table gives the block its columns if the query has no rows.
        let empty = unpack(&Table::new_empty(plan.schema()))?;
        let mut pending = vec![empty];
        let mut tables = computed(execute_stream(plan, context))?;
        let mut blocks = Vec::new();
        let mut pending_bytes = 0;
        while let Some(table) = tables.next().await {
            let table = computed(table.map_err(explained))?;
            if pending_bytes >= demand.limits.block_bytes {
                let full = std::mem::take(&mut pending);
                let block = put_block(&full, demand.is_signed)?;
                blocks.push(block);
                pending_bytes = 0;
            }
            pending_bytes += bytes_of(&table);
            let table = unpack(&table)?;
            pending.push(table);
        }
        let last = put_block(&pending, demand.is_signed)?;
        blocks.push(last);
        Ok(blocks)
    })
}
