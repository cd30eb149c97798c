//! Corrects the keys of joins with `USING`. DataFusion has three faults here:
//!
//! - It takes the key of an outer join from one side, even for rows that only the other side has.
//! - After two inner joins with the same key, its result has that key twice.
//! - It rejects a key in `WHERE` as ambiguous.
//!
//! So the query is rewritten before it is planned: each use of such a key is qualified with its table, and `*` is expanded for each table.

use std::{collections::HashSet, ops::ControlFlow};

use datafusion::sql::sqlparser::{
    ast::{
        Expr, Ident, JoinConstraint, JoinOperator, ObjectName, OrderByKind, Query, Select, SelectItem, SetExpr,
        TableFactor, TableWithJoins, VisitMut, VisitorMut,
    },
    dialect::GenericDialect,
    parser::{Parser, ParserError},
};

/// The rows that a join keeps: only the matches, or also the other rows of one side or of both.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kept {
    Matches,
    Left,
    Right,
    Both,
}

struct Key {
    name: Ident,
    /// The SQL expression that replaces the name.
    value: String,
    /// Whether the key belongs to a right or full join. Its value then uses the right table's column.
    is_merged: bool,
}

fn refusal(what: &str) -> String {
    format!("{what} is not supported; join with `ON`, and name the side of the key")
}

fn parsed<T>(text: &str, parse: impl FnOnce(&mut Parser<'_>) -> Result<T, ParserError>) -> Result<T, String> {
    let mut parser = Parser::new(&GenericDialect).try_with_sql(text).map_err(|error| error.to_string())?;
    parse(&mut parser).map_err(|error| error.to_string())
}

fn constraint_of(operator: &JoinOperator) -> Option<(Kept, &JoinConstraint)> {
    Some(match operator {
        JoinOperator::Join(on) | JoinOperator::Inner(on) => (Kept::Matches, on),
        JoinOperator::Left(on) | JoinOperator::LeftOuter(on) => (Kept::Left, on),
        JoinOperator::Right(on) | JoinOperator::RightOuter(on) => (Kept::Right, on),
        JoinOperator::FullOuter(on) => (Kept::Both, on),
        _ => return None,
    })
}

fn shared_names(operator: &JoinOperator) -> Vec<&Ident> {
    let Some((_, JoinConstraint::Using(names))) = constraint_of(operator) else { return Vec::new() };
    let last_parts = names.iter().filter_map(|ObjectName(parts)| parts.last());
    last_parts.filter_map(|part| part.as_ident()).collect()
}

fn has_outer_key(from: &TableWithJoins) -> bool {
    let mut constraints = from.joins.iter().filter_map(|join| constraint_of(&join.join_operator));
    constraints
        .any(|(kept, on)| kept != Kept::Matches && matches!(on, JoinConstraint::Using(_) | JoinConstraint::Natural))
}

fn repeats_key(from: &TableWithJoins) -> bool {
    let mut seen = HashSet::new();
    for name in from.joins.iter().flat_map(|join| shared_names(&join.join_operator)) {
        let is_new = seen.insert(&name.value);
        if !is_new {
            return true;
        }
    }
    false
}

pub(super) fn check_nested(from: &TableWithJoins) -> Result<(), String> {
    if has_outer_key(from) {
        return Err(refusal("an outer join with `USING` or `NATURAL` in parentheses"));
    }
    Ok(())
}

fn name_of(table: &TableFactor) -> Result<String, String> {
    match table {
        TableFactor::Table { alias: Some(alias), .. } | TableFactor::Derived { alias: Some(alias), .. } => {
            Ok(alias.name.to_string())
        }
        TableFactor::Table { name, .. } => Ok(name.to_string()),
        _ => Err("each table beside this join with `USING` needs a name; give it one with `AS`".to_owned()),
    }
}

fn keys_of(from: &TableWithJoins, has_wildcard: bool) -> Result<Vec<Key>, String> {
    let mut keys = Vec::<Key>::new();
    for (at, join) in from.joins.iter().enumerate() {
        let Some((kept, constraint)) = constraint_of(&join.join_operator) else { continue };
        let has_merged_keys = matches!(kept, Kept::Right | Kept::Both);
        if *constraint == JoinConstraint::Natural && (has_wildcard || has_merged_keys) {
            return Err(refusal("this `NATURAL` join"));
        }
        for name in shared_names(&join.join_operator) {
            // The earlier key of this name leaves `keys`, since the new one replaces it.
            let earlier = keys.extract_if(.., |key| key.name.value == name.value).next();
            let left = match earlier {
                Some(key) if key.is_merged => return Err(refusal("`USING` the key of a right or full join")),
                Some(key) => key.value,
                None => match name_of(&from.relation) {
                    Ok(first_table) if at == 0 => format!("{first_table}.{name}"),
                    // DataFusion finds the first column with this name.
                    _ => name.to_string(),
                },
            };
            let value = match kept {
                Kept::Matches | Kept::Left => left,
                Kept::Right => {
                    let table = name_of(&join.relation)?;
                    format!("{table}.{name}")
                }
                Kept::Both => {
                    let table = name_of(&join.relation)?;
                    format!("coalesce({left}, {table}.{name})")
                }
            };
            keys.push(Key { name: name.clone(), value, is_merged: has_merged_keys });
        }
    }
    Ok(keys)
}

fn has_wildcard(select: &Select) -> bool {
    select.projection.iter().any(|item| matches!(item, SelectItem::Wildcard(_)))
}

/// The keys in each item of `FROM` that has an outer join on a key, or that repeats a key. `None` if there is no such item.
fn keys_to_rewrite(select: &Select) -> Result<Option<Vec<Key>>, String> {
    let mut keys = None;
    for from in select.from.iter().filter(|from| has_outer_key(from) || repeats_key(from)) {
        let found = keys_of(from, has_wildcard(select))?;
        keys.get_or_insert_with(Vec::new).extend(found);
    }
    Ok(keys)
}

/// The `*` of one table. It excludes the keys that the table shares with earlier tables, and replaces other merged keys by their values.
fn wildcard_of(table: &TableFactor, shared: &[&Ident], keys: &[Key]) -> Result<SelectItem, String> {
    let excluded: Vec<_> = shared.iter().map(ToString::to_string).collect();
    let mut replaced = Vec::new();
    for key in keys {
        let is_shared = shared.iter().any(|name| name.value == key.name.value);
        if key.is_merged && !is_shared {
            replaced.push(format!("{} AS {}", key.value, key.name));
        }
    }
    let table = name_of(table)?;
    let mut text = format!("{table}.*");
    if !excluded.is_empty() {
        text += &format!(" EXCLUDE ({})", excluded.join(", "));
    }
    if !replaced.is_empty() {
        text += &format!(" REPLACE ({})", replaced.join(", "));
    }
    parsed(&text, |parser| parser.parse_select_item())
}

/// Expands `*` to the columns of each table. Each key appears once, at its first position.
fn expand_wildcard(select: &Select, keys: &[Key]) -> Result<Vec<SelectItem>, String> {
    let mut items = Vec::new();
    for from in &select.from {
        let first = wildcard_of(&from.relation, &[], keys)?;
        items.push(first);
        for join in &from.joins {
            let joined = wildcard_of(&join.relation, &shared_names(&join.join_operator), keys)?;
            items.push(joined);
        }
    }
    Ok(items)
}

/// Replaces the name of each key with the key's value, except within subqueries.
struct Sides<'a> {
    keys: &'a [Key],
    subquery_depth: usize,
}

impl VisitorMut for Sides<'_> {
    type Break = String;

    fn pre_visit_query(&mut self, _: &mut Query) -> ControlFlow<String> {
        self.subquery_depth += 1;
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &mut Query) -> ControlFlow<String> {
        self.subquery_depth -= 1;
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<String> {
        if self.subquery_depth > 0 {
            return ControlFlow::Continue(());
        }
        let Some(key) = key_named(self.keys, expr) else { return ControlFlow::Continue(()) };
        match parsed(&key.value, |parser| parser.parse_expr()) {
            Ok(value) => *expr = value,
            Err(reason) => return ControlFlow::Break(reason),
        }
        ControlFlow::Continue(())
    }
}

fn key_named<'a>(keys: &'a [Key], expr: &Expr) -> Option<&'a Key> {
    let Expr::Identifier(name) = expr else { return None };
    keys.iter().find(|key| key.name.value == name.value)
}

fn qualify_keys(part: &mut impl VisitMut, keys: &[Key]) -> Result<(), String> {
    match part.visit(&mut Sides { keys, subquery_depth: 0 }) {
        ControlFlow::Continue(()) => Ok(()),
        ControlFlow::Break(reason) => Err(reason),
    }
}

/// Whether the result of the query has a column with the name of this key.
fn is_in_result(key: &Key, select: &Select) -> bool {
    let mut names = select.projection.iter().filter_map(|item| match item {
        SelectItem::UnnamedExpr(Expr::Identifier(name)) => Some(name),
        SelectItem::ExprWithAlias { alias, .. } => Some(alias),
        _ => None,
    });
    has_wildcard(select) || names.any(|name| name.value == key.name.value)
}

/// Rewrites the keys in `ORDER BY`. It must run before [`rewrite_select`] rewrites the body of the query.
pub(super) fn rewrite_order(query: &mut Query) -> Result<(), String> {
    let SetExpr::Select(select) = &*query.body else { return Ok(()) };
    let Some(order) = &mut query.order_by else { return Ok(()) };
    let Some(keys) = keys_to_rewrite(select)? else { return Ok(()) };
    let OrderByKind::Expressions(terms) = &mut order.kind else { return Ok(()) };
    for term in terms {
        let is_result_column = key_named(&keys, &term.expr).is_some_and(|key| is_in_result(key, select));
        if !is_result_column {
            qualify_keys(term, &keys)?;
        }
    }
    Ok(())
}

pub(super) fn rewrite_select(select: &mut Select) -> Result<(), String> {
    let Some(keys) = keys_to_rewrite(select)? else {
        // Only `WHERE` is rewritten here, so a `*` in the projection does not matter.
        let has_wildcard = false;
        // An item of `FROM` for which `keys_of` fails is left as it is, and is no error.
        let keys: Vec<Key> = select.from.iter().filter_map(|from| keys_of(from, has_wildcard).ok()).flatten().collect();
        return qualify_keys(&mut select.selection, &keys);
    };
    for item in &mut select.projection {
        if let SelectItem::UnnamedExpr(expr) = item
            && let Some(key) = key_named(&keys, expr).filter(|key| key.is_merged)
        {
            *item = SelectItem::ExprWithAlias { expr: expr.clone(), alias: key.name.clone() };
        }
    }
    qualify_keys(select, &keys)?;
    for item in std::mem::take(&mut select.projection) {
        let items = match &item {
            SelectItem::Wildcard(options) if options.to_string().is_empty() => expand_wildcard(select, &keys)?,
            SelectItem::Wildcard(_) => return Err(refusal("`*` with options beside this join with `USING`")),
            _ => vec![item],
        };
        select.projection.extend(items);
    }
    Ok(())
}
