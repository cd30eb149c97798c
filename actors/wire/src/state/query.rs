//! Filters, order and pages, for any kind of row.
//!
//! A cursor is the position of the last row of a page (keyset pagination). So rows that come or go between two requests shift no
//! other row.

use std::{cmp::Ordering, fmt::Write as _};

use actinic_actors_base::sorted::OrderBy;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::rows::{Column, ColumnType, Row};

/// The maximum number of rows in a page.
pub const LIMIT_MAX: usize = 10_000;

/// Selects rows. All filters must hold.
///
/// | filter | holds if the column |
/// |---|---|
/// | `state=failed`, `state=waiting\|queued` | has one of the values, ignoring case |
/// | `id=3fa9`, `name=square` | is an id with this beginning, or a path with this end (`app::square`) |
/// | `actor!=null` | has none of the values |
/// | `duration_us>1000`, also `<`, `<=`, `>=` | is greater |
/// | `detail~timeout` | contains the text, ignoring case |
///
/// A column's name may have any case, and may lack its unit. A number may have a unit: `Duration>90ms`, `size>=2MiB`.
///
/// For a list, `=` holds if any item matches. For a map, it holds if any entry, written as `key=value`, matches: `labels=zone=a`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[must_use]
pub struct StateQuery {
    filters: Vec<String>,
    sort: Option<String>,
    limit: usize,
    cursor: Option<String>,
    /// The time of the first page. Durations of running tasks and jobs are measured up to this time, so their order stays the same.
    at_us: Option<u64>,
}

impl Default for StateQuery {
    fn default() -> Self {
        Self { filters: Vec::new(), sort: None, limit: 100, cursor: None, at_us: None }
    }
}

impl StateQuery {
    /// The first 100 rows, in the default order of their kind.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a filter.
    pub fn filter(mut self, filter: impl Into<String>) -> Self {
        self.filters.push(filter.into());
        self
    }

    /// Orders by a column; with a leading `-`, in descending order.
    pub fn sort(mut self, column: impl Into<String>) -> Self {
        self.sort = Some(column.into());
        self
    }

    /// The number of rows in a page: from 1 to 10,000. Other values are clamped to this range.
    pub fn limit(mut self, rows: usize) -> Self {
        self.limit = rows;
        self
    }

    /// Continues after the page that had this [`RowPage::next`].
    pub fn after(mut self, cursor: impl Into<String>) -> Self {
        let cursor = cursor.into();
        let (position, at_us) = match cursor.split_once('.') {
            Some((position, at_us)) => (position, at_us.parse().ok()),
            None => (cursor.as_str(), None),
        };
        self.cursor = Some(position.to_owned());
        self.at_us = at_us;
        self
    }

    /// The same query, with the time of its first page.
    #[doc(hidden)]
    pub fn pinned(&self) -> Self {
        Self { at_us: Some(self.at_us()), ..self.clone() }
    }

    #[doc(hidden)]
    #[must_use]
    pub fn at_us(&self) -> u64 {
        self.at_us.unwrap_or_else(super::now_us)
    }

    /// Whether a filter or the order uses this column.
    pub fn uses(&self, column: &str) -> bool {
        let starts_with_column = |text: &str| text.trim_start_matches([' ', '-']).to_lowercase().starts_with(column);
        self.filters.iter().any(|filter| starts_with_column(filter))
            || self.sort.as_deref().is_some_and(starts_with_column)
    }
}

/// Rows that a query has selected.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct RowPage<R> {
    /// The rows of this page.
    pub rows: Vec<R>,
    /// The number of rows that match the filters, on all pages.
    pub total: u64,
    /// The cursor of the next page, if there is one.
    pub next: Option<String>,
    /// For tasks, events and logs: the number of records that were dropped under load, or to make room for newer ones.
    pub dropped: u64,
    /// Why the answer may be incomplete: one sentence for each process or node that has not answered.
    pub warnings: Vec<String>,
}

impl<R> Default for RowPage<R> {
    fn default() -> Self {
        Self { rows: Vec::new(), total: 0, next: None, dropped: 0, warnings: Vec::new() }
    }
}

/// Why a query is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum QueryError {
    /// A filter has no operator.
    #[error("the filter '{0}' has no operator; write COLUMN=VALUE, or use one of != < <= > >= ~")]
    NoOperator(String),
    /// The kind has no such column.
    #[error("there is no column '{column}'; the columns are: {known}")]
    NoColumn {
        /// The requested name.
        column: String,
        /// All names.
        known: String,
    },
    /// A number is compared with a text.
    #[error("the filter '{0}' needs a number; a duration may end in us, ms, s, min, h or d, and a size in B, KiB, MiB, GiB or TiB")]
    NoNumber(String),
    /// The column has a fixed set of values, and the filter's value is not among them.
    #[error("the filter '{filter}' can never hold; the values are: {known}")]
    NoSuchValue {
        /// The filter.
        filter: String,
        /// The description of the column.
        known: &'static str,
    },
    /// The cursor does not come from a page.
    #[error("the cursor is invalid; use `next` of the previous page")]
    Cursor,
}

#[derive(Clone, Copy, PartialEq)]
enum Operator {
    Equal,
    Unequal,
    Contains,
    /// Holds if the cell has the `wanted` order relative to the operand.
    Compare {
        wanted: Ordering,
        or_equal: bool,
    },
}

const OPERATORS: [(&str, Operator); 7] = [
    ("!=", Operator::Unequal),
    ("<=", Operator::Compare { wanted: Ordering::Less, or_equal: true }),
    (">=", Operator::Compare { wanted: Ordering::Greater, or_equal: true }),
    ("=", Operator::Equal),
    ("<", Operator::Compare { wanted: Ordering::Less, or_equal: false }),
    (">", Operator::Compare { wanted: Ordering::Greater, or_equal: false }),
    ("~", Operator::Contains),
];

struct Condition {
    column: usize,
    column_type: ColumnType,
    operator: Operator,
    /// The alternatives, in lower case.
    operands: Vec<Value>,
}

fn column_of(columns: &[Column], name: &str) -> Result<usize, QueryError> {
    // Tables show a column without its unit, and with spaces between its words.
    let wanted = name.trim().to_lowercase().replace(' ', "_");
    let position_with =
        |unit: &str| columns.iter().position(|column| column.name.strip_suffix(unit) == Some(wanted.as_str()));
    if let Some(index) = ["", "_at_us", "_us", "_bytes"].into_iter().find_map(position_with) {
        return Ok(index);
    }
    let known: Vec<&str> = columns.iter().map(|column| column.name).collect();
    Err(QueryError::NoColumn { column: name.to_owned(), known: known.join(", ") })
}

/// The column's name, the operator and the operand of a filter.
fn split_filter(filter: &str) -> Option<(&str, Operator, &str)> {
    let name_end = filter.find(['!', '<', '>', '=', '~'])?;
    let (name, rest) = filter.split_at(name_end);
    for (sign, operator) in OPERATORS {
        if let Some(operand) = rest.strip_prefix(sign) {
            return Some((name, operator, operand));
        }
    }
    None
}

const DURATION_UNITS: &[(&str, f64)] =
    &[("us", 1.0), ("µs", 1.0), ("ms", 1e3), ("s", 1e6), ("min", 60e6), ("h", 3_600e6), ("d", 86_400e6)];
const SIZE_UNITS: &[(&str, f64)] =
    &[("b", 1.0), ("kib", 1_024.0), ("mib", 1_048_576.0), ("gib", 1_073_741_824.0), ("tib", 1_099_511_627_776.0)];

/// Reads a number in lower case as tables show it: with commas between thousands, and with a unit that suits the column.
fn parse_number(text: &str, column: &str) -> Option<f64> {
    let digits = text.trim_end_matches(char::is_alphabetic);
    let unit = &text[digits.len()..];
    let digits = digits.trim();
    if digits.split(',').skip(1).any(|thousands| thousands.len() != 3) {
        return None;
    }
    let number: f64 = digits.replace(',', "").parse().ok()?;
    let units = match unit {
        "" => return Some(number),
        _ if column.ends_with("_bytes") => SIZE_UNITS,
        _ if column.ends_with("_us") && !column.ends_with("_at_us") => DURATION_UNITS,
        _ => return None,
    };
    let (_, factor) = units.iter().find(|(name, _)| *name == unit)?;
    Some(number * factor)
}

/// Converts an operand of `filter` to the type of its column.
fn parse_operand(operand: &str, column: &Column, filter: &str) -> Result<Value, QueryError> {
    match (column.of, operand) {
        (_, "null") => Ok(Value::Null),
        (ColumnType::Boolean, "yes") => Ok("true".into()),
        (ColumnType::Boolean, "no") => Ok("false".into()),
        (ColumnType::Integer, _) => match parse_number(operand, column.name) {
            Some(number) if number.is_finite() => Ok(number.into()),
            _ => Err(QueryError::NoNumber(filter.to_owned())),
        },
        _ => Ok(operand.into()),
    }
}

/// Whether `value` is one of the upper-case words in the description of a column.
fn is_listed(value: &str, description: &str) -> bool {
    let mut words = description.split(|c: char| !c.is_ascii_uppercase() && c != '_');
    words.any(|word| word.len() > 1 && word.eq_ignore_ascii_case(value))
}

impl Condition {
    fn parse(columns: &[Column], text: &str) -> Result<Self, QueryError> {
        let (name, operator, operand) = split_filter(text).ok_or_else(|| QueryError::NoOperator(text.to_owned()))?;
        let column = column_of(columns, name)?;
        let column_type = columns[column].of;
        // If a column has a fixed set of values, its description begins with those values in upper case.
        let description = columns[column].doc;
        let has_fixed_values = description.bytes().take(3).all(|letter| letter.is_ascii_uppercase());
        let operand = operand.trim().to_lowercase();
        let operand = if has_fixed_values { operand.replace(' ', "_") } else { operand };
        let mut operands = match operator {
            Operator::Contains => vec![operand.as_str().into()],
            Operator::Compare { .. } => {
                let bound = parse_operand(&operand, &columns[column], text)?;
                vec![bound]
            }
            Operator::Equal | Operator::Unequal => {
                let alternatives =
                    operand.split('|').map(|alternative| parse_operand(alternative, &columns[column], text));
                alternatives.collect::<Result<_, _>>()?
            }
        };
        let is_equality = matches!(operator, Operator::Equal | Operator::Unequal);
        if has_fixed_values && is_equality {
            let are_listed = operands.iter().filter_map(Value::as_str).all(|value| is_listed(value, description));
            if !are_listed {
                return Err(QueryError::NoSuchValue { filter: text.to_owned(), known: description });
            }
        }
        // A name can itself contain `|`, so the whole operand is one more alternative.
        if operands.len() > 1 && matches!(column_type, ColumnType::Text) {
            operands.push(operand.into());
        }
        Ok(Self { column, column_type, operator, operands })
    }

    fn holds(&self, cell: &Value) -> bool {
        let is_equal = || self.operands.iter().any(|operand| self.equals(cell, operand));
        match self.operator {
            Operator::Equal => is_equal(),
            Operator::Unequal => !is_equal(),
            _ if cell.is_null() => false,
            Operator::Contains => self.operands[0].as_str().is_some_and(|wanted| lower_case(cell).contains(wanted)),
            Operator::Compare { wanted, or_equal } => {
                let bound = &self.operands[0];
                let order = if cell.is_number() {
                    compare(cell, bound)
                } else {
                    compare(&Value::from(lower_case(cell)), bound)
                };
                order == wanted || (or_equal && order.is_eq())
            }
        }
    }

    fn equals(&self, cell: &Value, operand: &Value) -> bool {
        match (cell, operand) {
            (Value::Array(items), _) => items.iter().any(|item| self.equals(item, operand)),
            (Value::Object(map), Value::String(entry)) => {
                map.iter().any(|(key, value)| format!("{}={}", key.to_lowercase(), lower_case(value)) == *entry)
            }
            (Value::String(_) | Value::Bool(_), Value::String(wanted)) => {
                let text = lower_case(cell);
                let allows_prefix = matches!(self.column_type, ColumnType::Id | ColumnType::List) && !wanted.is_empty();
                // An object is shown as the beginning of its task's id, a colon, and its index.
                let colon = wanted.rfind(':').unwrap_or(wanted.len());
                let (id_prefix, index_suffix) = wanted.split_at(colon);
                if allows_prefix && text.starts_with(id_prefix) && text.ends_with(index_suffix) {
                    return true;
                }
                text.strip_suffix(wanted).is_some_and(|path| path.is_empty() || path.ends_with("::"))
            }
            (Value::Number(_), Value::Number(_)) => compare(cell, operand).is_eq(),
            _ => cell.is_null() && operand.is_null(),
        }
    }
}

fn lower_case(value: &Value) -> String {
    match value.as_str() {
        Some(text) => text.to_lowercase(),
        None => value.to_string().to_lowercase(),
    }
}

/// A total order of the values of one column. `null` comes first.
fn compare(one: &Value, other: &Value) -> Ordering {
    match (one, other) {
        (Value::Null, Value::Null) => Ordering::Equal,
        (Value::Null, _) => Ordering::Less,
        (_, Value::Null) => Ordering::Greater,
        (Value::String(one), Value::String(other)) => one.cmp(other),
        _ => {
            if let Some(one) = one.as_f64()
                && let Some(other) = other.as_f64()
            {
                one.total_cmp(&other)
            } else {
                one.to_string().cmp(&other.to_string())
            }
        }
    }
}

/// The place of a row in the order: the row's value in the sort column, and the row's key.
type Position = (Value, String);

fn position_of(cursor: &str) -> Option<Position> {
    let mut json = Vec::new();
    for at in (0..cursor.len()).step_by(2) {
        let digits = cursor.get(at..at + 2)?;
        let byte = u8::from_str_radix(digits, 16).ok()?;
        json.push(byte);
    }
    serde_json::from_slice(&json).ok()
}

fn cursor_of(position: &Position, at_us: Option<u64>) -> String {
    let mut cursor = String::new();
    for byte in &serde_json::to_vec(position).unwrap_or_default() {
        let _ = write!(cursor, "{byte:02x}");
    }
    if let Some(at_us) = &at_us {
        let _ = write!(cursor, ".{at_us}");
    }
    cursor
}

/// A query that is checked against the columns of a kind.
struct QueryPlan {
    conditions: Vec<Condition>,
    sort: usize,
    is_descending: bool,
    after: Option<Position>,
    at_us: Option<u64>,
    limit: usize,
}

impl QueryPlan {
    fn new(query: &StateQuery, columns: &[Column], default_sort: &str) -> Result<Self, QueryError> {
        let conditions = query.filters.iter().map(|text| Condition::parse(columns, text)).collect::<Result<_, _>>()?;
        let order = query.sort.as_deref().unwrap_or(default_sort);
        let sort_name = order.strip_prefix('-').unwrap_or(order);
        let sort = column_of(columns, sort_name)?;
        let mut after = None;
        if let Some(cursor) = &query.cursor {
            let position = position_of(cursor).ok_or(QueryError::Cursor)?;
            after = Some(position);
        }
        Ok(Self {
            conditions,
            sort,
            is_descending: order.starts_with('-'),
            after,
            at_us: query.at_us,
            limit: query.limit.clamp(1, LIMIT_MAX),
        })
    }

    /// Compares a row with a position. The key is computed only for equal values.
    fn order(&self, value: &Value, key: &dyn Fn() -> String, other: &Position) -> Ordering {
        let (other_value, other_key) = other;
        self.order_of_values(value, other_value).then_with(|| key().cmp(other_key))
    }

    fn order_of_values(&self, one: &Value, other: &Value) -> Ordering {
        if self.is_descending {
            compare(other, one)
        } else {
            compare(one, other)
        }
    }
}

/// Selects one page from any number of rows. It keeps at most about two pages of rows in memory.
pub struct Selection<R> {
    plan: QueryPlan,
    best: Vec<(Position, R)>,
    /// The position of the page's last row so far. It is set once a row has been cut off the page.
    last: Option<Position>,
    total: u64,
}

impl<R: Row> Selection<R> {
    /// # Errors
    /// [`QueryError`].
    pub fn new(query: &StateQuery) -> Result<Self, QueryError> {
        Ok(Self { plan: QueryPlan::new(query, R::COLUMNS, R::SORT)?, best: Vec::new(), last: None, total: 0 })
    }

    pub fn offer(&mut self, row: &R) {
        if self.plan.conditions.iter().all(|condition| condition.holds(&row.cell(condition.column))) {
            self.total += 1;
            self.add(row);
        }
    }

    fn add(&mut self, row: &R) {
        let value = row.cell(self.plan.sort);
        let key = || row.key();
        if let Some(after) = &self.plan.after
            && self.plan.order(&value, &key, after).is_le()
        {
            return;
        }
        if let Some(last) = &self.last
            && self.plan.order(&value, &key, last).is_gt()
        {
            return;
        }
        let position = (value, row.key());
        self.best.push((position, row.clone()));
        if self.best.len() > 2 * self.plan.limit {
            self.trim();
        }
    }

    fn trim(&mut self) {
        let plan = &self.plan;
        self.best.order_by(|(position, _), (other_position, _)| {
            let (value, key) = position;
            let (other_value, other_key) = other_position;
            plan.order_of_values(value, other_value).then(key.cmp(other_key))
        });
        if self.best.len() > plan.limit {
            self.best.truncate(plan.limit);
            self.last = self.best.last().map(|(position, _)| position.clone());
        }
    }

    #[must_use]
    pub fn finish(mut self) -> RowPage<R> {
        self.trim();
        let next = self.last.as_ref().map(|position| cursor_of(position, self.plan.at_us));
        let rows = self.best.into_iter().map(|(_, row)| row).collect();
        RowPage { rows, total: self.total, next, ..RowPage::default() }
    }
}

impl<R: Row> RowPage<R> {
    /// The page of these rows.
    ///
    /// # Errors
    /// [`QueryError`].
    pub fn select<'a>(query: &StateQuery, rows: impl IntoIterator<Item = &'a R>) -> Result<Self, QueryError>
    where
        R: 'a,
    {
        let mut selection = Selection::new(query)?;
        for row in rows {
            selection.offer(row);
        }
        Ok(selection.finish())
    }

    /// Adds the page that the same query has selected from other rows.
    pub(super) fn merge(&mut self, other: Self, query: &StateQuery) {
        let Ok(mut selection) = Selection::new(query) else { return };
        for row in self.rows.iter().chain(&other.rows) {
            selection.add(row);
        }
        let sort = selection.plan.sort;
        let RowPage { rows, next, .. } = selection.finish();
        let is_cut = next.is_some() || self.next.is_some() || other.next.is_some();
        self.next = match rows.last() {
            Some(last) if is_cut => {
                let position = (last.cell(sort), last.key());
                Some(cursor_of(&position, query.at_us))
            }
            _ => None,
        };
        self.rows = rows;
        self.total += other.total;
        self.dropped += other.dropped;
    }
}

#[cfg(test)]
mod tests {
    use actinic_gcs::JobId;
    use proptest::prelude::*;

    use super::*;
    use crate::state::rows::FunctionRow;

    fn function(job: u32, name: &str, failed: u64) -> FunctionRow {
        FunctionRow { failed, ..FunctionRow::empty(JobId(job), name) }
    }

    #[test]
    fn filters_select_by_value_path_order_and_text() {
        let rows = [function(1, "app::square", 0), function(2, "app::Resquare", 3), function(3, "cube", 10)];
        let jobs = |filter: &str| -> Vec<u32> {
            let page = RowPage::select(&StateQuery::new().filter(filter).sort("job"), &rows).unwrap();
            page.rows.iter().map(|row| row.job.0).collect()
        };
        assert_eq!(jobs("name=SQUARE"), [1]);
        assert_eq!(jobs("name ~ square"), [1, 2]);
        assert_eq!(jobs("job=1|3"), [1, 3]);
        assert_eq!(jobs("job!=1|3"), [2]);
        assert_eq!(jobs("failed>=3"), [2, 3]);
        assert_eq!(jobs("failed<3"), [1]);
        assert_eq!(jobs("mean_us=null"), [1, 2, 3]);
        assert!(jobs("mean_us<5").is_empty());
    }

    #[test]
    fn a_name_with_a_bar_is_found() {
        let rows = [function(1, "auth0|17", 0), function(2, "other", 0)];
        let page = RowPage::select(&StateQuery::new().filter("name=auth0|17"), &rows).unwrap();
        assert_eq!(page.rows.len(), 1);
    }

    #[test]
    fn an_invalid_query_names_its_mistake() {
        let error = |query: StateQuery| Selection::<FunctionRow>::new(&query).err().unwrap().to_string();
        assert!(error(StateQuery::new().filter("failed")).contains("has no operator"));
        assert!(error(StateQuery::new().filter("nme=a")).contains("the columns are: job, name"));
        assert!(error(StateQuery::new().sort("-nme")).contains("no column 'nme'"));
        assert!(error(StateQuery::new().filter("job>one")).contains("needs a number"));
        let misspelled_state = StateQuery::new().filter("state=running|faild");
        assert!(Selection::<crate::state::rows::TaskRow>::new(&misspelled_state).is_err());
        assert!(error(StateQuery::new().after("äö1")).contains("cursor is invalid"));
    }

    proptest! {
        #[test]
        fn merged_pages_contain_each_row_once_and_in_order(
            failures in prop::collection::vec(0..5_u64, 0..60), sources in 1..5_usize, limit in 0..9_usize,
        ) {
            let rows: Vec<_> = failures.iter().enumerate().map(|(at, failed)| function(at as u32, "f", *failed)).collect();
            let mut query = StateQuery::new().filter("failed>0").sort("-failed").limit(limit);
            let mut found = Vec::new();
            let whole = RowPage::select(&query.clone().limit(100), &rows).unwrap();
            loop {
                let mut page = RowPage::default();
                for source in 0..sources {
                    let rows_of_source = rows.iter().skip(source).step_by(sources);
                    page.merge(RowPage::select(&query, rows_of_source).unwrap(), &query);
                }
                prop_assert_eq!(page.total, whole.total);
                found.extend(page.rows);
                let Some(next) = page.next else { break };
                query = query.after(next);
            }
            prop_assert_eq!(found, whole.rows);
        }
    }
}
