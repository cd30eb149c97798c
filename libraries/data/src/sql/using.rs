//! The key of an outer join with `USING`. DataFusion takes it from one side, even for rows that only the other side has. After two inner
//! joins with the same key, it has that key twice, and in `WHERE` it finds each key ambiguous.
//!
//! So the query is rewritten before it is planned: each use of such a key is qualified with its table, and `*` is expanded for each table.

use std::{collections::HashSet, ops::ControlFlow};

use datafusion::sql::sqlparser::{
    ast::{
        Expr, Ident, JoinConstraint, JoinOperator, OrderByKind, Query, Select, SelectItem, SetExpr, TableFactor,
        TableWithJoins, VisitMut, VisitorMut,
    },
    dialect::GenericDialect,
    parser::{Parser, ParserError},
};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kept {
    Matches,
    Left,
    Right,
    Both,
}

struct Key {
    name: Ident,
    /// In SQL.
    value: String,
    /// Whether the value is not simply the left column.
    is_merged: bool,
}

fn refusal(what: &str) -> String {
    format!("{what} is not supported; join with `ON`, and name the side of the key")
}

fn parsed<T>(text: &str, parse: impl FnOnce(&mut Parser<'_>) -> Result<T, ParserError>) -> Result<T, String> {
    Parser::new(&GenericDialect).try_with_sql(text).and_then(|mut of| parse(&mut of)).map_err(|of| of.to_string())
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
    match constraint_of(operator) {
        Some((_, JoinConstraint::Using(names))) => names.iter().filter_map(|name| name.0.last()?.as_ident()).collect(),
        _ => Vec::new(),
    }
}

fn has_outer_key(from: &TableWithJoins) -> bool {
    let mut constraints = from.joins.iter().filter_map(|join| constraint_of(&join.join_operator));
    constraints
        .any(|(kept, on)| kept != Kept::Matches && matches!(on, JoinConstraint::Using(_) | JoinConstraint::Natural))
}

fn repeats_key(from: &TableWithJoins) -> bool {
    let mut seen = HashSet::new();
    !from.joins.iter().flat_map(|join| shared_names(&join.join_operator)).all(|name| seen.insert(&name.value))
}

pub(super) fn check_nested(from: &TableWithJoins) -> Result<(), String> {
    match has_outer_key(from) {
        true => Err(refusal("an outer join with `USING` or `NATURAL` in parentheses")),
        false => Ok(()),
    }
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
        if *constraint == JoinConstraint::Natural && (has_wildcard || !matches!(kept, Kept::Matches | Kept::Left)) {
            return Err(refusal("this `NATURAL` join"));
        }
        for name in shared_names(&join.join_operator) {
            let earlier = keys.extract_if(.., |key| key.name.value == name.value).next();
            let left = match (earlier, name_of(&from.relation)) {
                (Some(Key { is_merged: true, .. }), _) => {
                    return Err(refusal("`USING` the key of a right or full join"))
                }
                (Some(Key { value, .. }), _) => value,
                (None, Ok(first)) if at == 0 => format!("{first}.{name}"),
                // DataFusion finds the first column with this name.
                (None, _) => name.to_string(),
            };
            let value = match kept {
                Kept::Matches | Kept::Left => left,
                Kept::Right => format!("{}.{name}", name_of(&join.relation)?),
                Kept::Both => format!("coalesce({left}, {}.{name})", name_of(&join.relation)?),
            };
            keys.push(Key { name: name.clone(), value, is_merged: matches!(kept, Kept::Right | Kept::Both) });
        }
    }
    Ok(keys)
}

fn has_wildcard(select: &Select) -> bool {
    select.projection.iter().any(|item| matches!(item, SelectItem::Wildcard(_)))
}

/// `None` if the query needs no change.
fn all_keys(select: &Select) -> Result<Option<Vec<Key>>, String> {
    let mut keys = None;
    for from in select.from.iter().filter(|from| has_outer_key(from) || repeats_key(from)) {
        keys.get_or_insert_with(Vec::new).extend(keys_of(from, has_wildcard(select))?);
    }
    Ok(keys)
}

/// The columns of each table, with each key once, at its first place.
fn expand_wildcard(select: &Select, keys: &[Key]) -> Result<Vec<SelectItem>, String> {
    let mut items = Vec::new();
    for from in &select.from {
        let joined = from.joins.iter().map(|join| (&join.relation, shared_names(&join.join_operator)));
        for (table, shared) in [(&from.relation, Vec::new())].into_iter().chain(joined) {
            let merged = keys.iter().filter(|key| key.is_merged && !shared.iter().any(|of| of.value == key.name.value));
            let lists = [
                ("EXCLUDE", shared.iter().map(ToString::to_string).collect::<Vec<_>>()),
                ("REPLACE", merged.map(|key| format!("{} AS {}", key.value, key.name)).collect()),
            ];
            let options = lists.iter().filter(|(_, list)| !list.is_empty());
            let options: String = options.map(|(word, list)| format!(" {word} ({})", list.join(", "))).collect();
            items.push(parsed(&format!("{}.*{options}", name_of(table)?), |parser| parser.parse_select_item())?);
        }
    }
    Ok(items)
}

/// Replaces the names of keys, except within subqueries.
struct Sides<'a> {
    keys: &'a [Key],
    depth: usize,
}

impl VisitorMut for Sides<'_> {
    type Break = String;

    fn pre_visit_query(&mut self, _: &mut Query) -> ControlFlow<String> {
        self.depth += 1;
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &mut Query) -> ControlFlow<String> {
        self.depth -= 1;
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<String> {
        let Some(key) = key_named(self.keys, expr).filter(|_| self.depth == 0) else {
            return ControlFlow::Continue(());
        };
        match parsed(&key.value, |parser| parser.parse_expr()) {
            Ok(value) => *expr = value,
            Err(reason) => return ControlFlow::Break(reason),
        }
        ControlFlow::Continue(())
    }
}

fn key_named<'a>(keys: &'a [Key], expr: &Expr) -> Option<&'a Key> {
    keys.iter().find(|key| matches!(expr, Expr::Identifier(name) if name.value == key.name.value))
}

fn name_sides(part: &mut impl VisitMut, keys: &[Key]) -> Result<(), String> {
    part.visit(&mut Sides { keys, depth: 0 }).break_value().map_or(Ok(()), Err)
}

/// Precedes [`rewrite_select`] for the body of the query.
pub(super) fn rewrite_order(query: &mut Query) -> Result<(), String> {
    let (SetExpr::Select(select), Some(order)) = (&*query.body, &mut query.order_by) else { return Ok(()) };
    let (Some(keys), OrderByKind::Expressions(terms)) = (all_keys(select)?, &mut order.kind) else { return Ok(()) };
    let is_result = |key: &Key| {
        let has_name = |item: &SelectItem| match item {
            SelectItem::UnnamedExpr(Expr::Identifier(name)) | SelectItem::ExprWithAlias { alias: name, .. } => {
                name.value == key.name.value
            }
            _ => false,
        };
        has_wildcard(select) || select.projection.iter().any(has_name)
    };
    let mut of_input = terms.iter_mut().filter(|term| !key_named(&keys, &term.expr).is_some_and(is_result));
    of_input.try_for_each(|term| name_sides(term, &keys))
}

pub(super) fn rewrite_select(select: &mut Select) -> Result<(), String> {
    let Some(keys) = all_keys(select)? else {
        let keys: Vec<Key> = select.from.iter().flat_map(|from| keys_of(from, false).unwrap_or_default()).collect();
        return name_sides(&mut select.selection, &keys);
    };
    for item in &mut select.projection {
        if let SelectItem::UnnamedExpr(expr) = item
            && let Some(key) = key_named(&keys, expr).filter(|key| key.is_merged)
        {
            *item = SelectItem::ExprWithAlias { expr: expr.clone(), alias: key.name.clone() };
        }
    }
    name_sides(select, &keys)?;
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
