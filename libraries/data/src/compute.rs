//! DataFusion within a task: each step is a plan of one partition on one block.
//!
//! The steps of a [`Dataset`](crate::Dataset) become physical operators directly. No optimiser can reorder their rows, so a retry gives
//! the same rows in the same order.

mod aggregate;
mod checked;
mod expr;
mod join;
mod join_size;
mod moving;
mod numbers;
mod sort;
mod times;
mod untyped;

use std::{
    future::Future,
    pin::pin,
    sync::{Arc, LazyLock},
    task::{Context, Poll, Wake, Waker},
    thread::{self, Thread},
};

use datafusion::{
    common::tree_node::{Transformed, TransformedResult, TreeNode},
    datasource::memory::MemorySourceConfig,
    execution::{
        disk_manager::{DiskManagerBuilder, DiskManagerMode},
        runtime_env::RuntimeEnvBuilder,
        SessionState, SessionStateBuilder, SessionStateDefaults, TaskContext,
    },
    logical_expr::Volatility,
    optimizer::Analyzer,
    physical_plan::{collect, ExecutionPlan},
    prelude::SessionConfig,
};

pub(crate) use self::{
    aggregate::{distinct, first_rows, merge, reduce},
    expr::{evaluate, evaluate_condition, predicate},
    join::{comparable_keys, join, JoinRows},
    join_size::{encoded_keys, join_cuts, most_matches, JoinCut, Matches},
    sort::{encoded, sort, sort_columns},
};
use crate::{computed, table::concat, Result, Table};

/// The session settings for all plans. `memory_bytes` limits the memory of the plans' operators.
pub(crate) fn session(memory_bytes: Option<usize>) -> SessionState {
    let mut config = SessionConfig::new().with_target_partitions(1);
    let options = config.options_mut();
    options.sql_parser.enable_ident_normalization = false;
    options.sql_parser.parse_float_as_decimal = true;
    options.sql_parser.default_null_ordering = "nulls_last".parse().expect("invariant: DataFusion has this order");
    options.sql_parser.map_string_types_to_utf8view = false;
    // These optimisations share state between operators, but here the operators run in different processes.
    options.optimizer.enable_dynamic_filter_pushdown = false;
    options.optimizer.enable_join_dynamic_filter_pushdown = false;
    options.optimizer.enable_topk_dynamic_filter_pushdown = false;
    options.optimizer.enable_aggregate_dynamic_filter_pushdown = false;
    options.optimizer.enable_topk_aggregation = false;
    let no_disk = DiskManagerBuilder::default().with_mode(DiskManagerMode::Disabled);
    let mut environment = RuntimeEnvBuilder::new().with_disk_manager_builder(no_disk);
    if let Some(bytes) = memory_bytes {
        environment = environment.with_memory_limit(bytes, 1.0);
    }
    let mut functions = SessionStateDefaults::default_scalar_functions();
    functions.retain(|function| function.signature().volatility != Volatility::Volatile);
    functions.extend(checked::FUNCTIONS.iter().cloned());
    functions.extend(times::FUNCTIONS.iter().cloned());
    let mut planners = SessionStateDefaults::default_expr_planners();
    planners.insert(0, Arc::new(untyped::UntypedColumns));
    planners.insert(0, Arc::new(times::ScaledIntervals));
    let mut rules = Analyzer::new().rules;
    let coercion_at = rules.iter().position(|rule| rule.name() == "type_coercion");
    let coercion_at = coercion_at.expect("invariant: DataFusion has this rule");
    rules.insert(coercion_at, Arc::new(numbers::NumberRules));
    let environment =
        environment.build_arc().expect("invariant: an environment without a disk needs nothing that can fail");
    SessionStateBuilder::new()
        .with_analyzer_rules(rules)
        .with_config(config)
        .with_runtime_env(environment)
        .with_expr_planners(planners)
        .with_type_planner(Arc::new(times::ZonedTimes))
        .with_scalar_functions(functions)
        .with_higher_order_functions(SessionStateDefaults::default_higher_order_functions())
        .with_aggregate_functions(SessionStateDefaults::default_aggregate_functions())
        .with_window_functions(SessionStateDefaults::default_window_functions())
        .build()
}

static SESSION: LazyLock<SessionState> = LazyLock::new(|| session(None));
static CONTEXT: LazyLock<Arc<TaskContext>> = LazyLock::new(|| SESSION.task_ctx());

/// Runs a future on the current thread. Unlike with the executor of `futures`, calls can be nested. They nest because a thread that
/// waits for an object can run other tasks.
pub(crate) fn block_on<T>(future: impl Future<Output = T>) -> T {
    struct Unpark(Thread);
    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    // Inside a tokio task, the cooperative budget would otherwise make the operators wait for that task's next turn.
    let mut future = pin!(tokio::task::unconstrained(future));
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            Poll::Pending => thread::park(),
        }
    }
}

fn source(table: &Table) -> Result<Arc<dyn ExecutionPlan>> {
    let source = computed(MemorySourceConfig::try_new_exec(&[vec![table.clone()]], table.schema(), None))?;
    Ok(source)
}

fn run(plan: Arc<dyn ExecutionPlan>) -> Result<Table> {
    let schema = plan.schema();
    let tables = computed(block_on(collect(plan, CONTEXT.clone())))?;
    if tables.is_empty() {
        return Ok(Table::new_empty(schema));
    }
    concat(&tables)
}

/// Runs an encoded plan, with the table in place of its leaf.
pub(crate) fn run_encoded(plan: &[u8], table: &Table) -> Result<Table> {
    let plan = computed(datafusion_proto::bytes::physical_plan_from_bytes(plan, &CONTEXT))?;
    let source = source(table)?;
    let with_source = |node: Arc<dyn ExecutionPlan>| {
        Ok(if node.children().is_empty() { Transformed::yes(source.clone()) } else { Transformed::no(node) })
    };
    let plan = computed(plan.transform_up(with_source).data())?;
    run(plan)
}
