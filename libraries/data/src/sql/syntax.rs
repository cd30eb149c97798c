//! Reads a parsed query before DataFusion plans it, and refuses what DataFusion would answer wrongly.

use std::ops::ControlFlow;

use datafusion::sql::{
    parser::Statement,
    sqlparser::ast::{
        Query, Select, SelectItem, SetExpr, SetOperator, SetQuantifier, TableFactor, VisitMut, VisitorMut,
    },
};

use super::using;
use crate::{Error, Result};

#[derive(Default)]
pub(super) struct Syntax {
    /// Whether the query selects `*`.
    pub(super) has_wildcard: bool,
}

fn flow(result: Result<(), String>) -> ControlFlow<String> {
    match result {
        Ok(()) => ControlFlow::Continue(()),
        Err(reason) => ControlFlow::Break(reason),
    }
}

/// Refuses `INTERSECT ALL` and `EXCEPT ALL`. DataFusion 56 plans them as semi and anti joins, which do not count the duplicates.
fn check_sets(body: &SetExpr) -> Result<(), String> {
    let mut unchecked = vec![body];
    while let Some(body) = unchecked.pop() {
        let SetExpr::SetOperation { left, op, set_quantifier, right } = body else { continue };
        if *op != SetOperator::Union && *set_quantifier == SetQuantifier::All {
            return Err("`EXCEPT ALL` and `INTERSECT ALL` are not supported; omit `ALL`, or compare counts".to_owned());
        }
        unchecked.extend([left.as_ref(), right.as_ref()]);
    }
    Ok(())
}

impl VisitorMut for Syntax {
    type Break = String;

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<String> {
        flow(check_sets(&query.body))?;
        flow(using::rewrite_order(query))
    }

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<String> {
        let is_wildcard = |item| matches!(item, &SelectItem::Wildcard(_) | &SelectItem::QualifiedWildcard(..));
        self.has_wildcard |= select.projection.iter().any(is_wildcard);
        flow(using::rewrite_select(select))
    }

    fn pre_visit_table_factor(&mut self, table: &mut TableFactor) -> ControlFlow<String> {
        match table {
            TableFactor::Table { sample: Some(_), .. } | TableFactor::Derived { sample: Some(_), .. } => {
                ControlFlow::Break("`TABLESAMPLE` is not supported; use `Dataset::shuffle` and `limit`".to_owned())
            }
            TableFactor::NestedJoin { table_with_joins, .. } => flow(using::check_nested(table_with_joins)),
            _ => ControlFlow::Continue(()),
        }
    }
}

impl Syntax {
    /// Checks the statement and collects its properties. Also rewrites the [keys of outer joins](using).
    pub(super) fn of(statement: &mut Statement) -> Result<Self> {
        let mut syntax = Self::default();
        let Statement::Statement(statement) = statement else { return Ok(syntax) };
        match statement.visit(&mut syntax) {
            ControlFlow::Continue(()) => Ok(syntax),
            ControlFlow::Break(reason) => Err(Error::Invalid(reason)),
        }
    }
}
