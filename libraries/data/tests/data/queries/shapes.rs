//! Random queries in the shapes that people write.

use actinic_data::{asc, col, desc, Aggregate, Dataset, JoinKind};

use super::expressions::{Term, Terms};

pub(super) struct Case {
    pub(super) text: String,
    pub(super) is_ordered: bool,
    /// The same query, if the methods shall answer it.
    pub(super) methods: Option<Dataset>,
}

const JOINS: [&str; 4] = ["JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN"];

fn join(terms: &mut Terms<'_>) -> String {
    let kind = terms.pick(&JOINS);
    let next = terms.pick(&JOINS);
    let (left, right) = terms.pick(&[("orders", "customers"), ("customers", "orders")]);
    terms.tables = "oc";
    let filter = terms.condition(1).0;
    let value = terms.value().0;
    let on = terms.pick(&["o.k = c.k", "o_f = c_d", "o_s = c_s", "o_f = c_f", "o_n = c_i", "o_t < c_t"]);
    let using = format!("FROM {left} {kind} {right} USING (k)");
    let all = [
        format!("SELECT o_id, c_id, {value} AS v FROM orders o {kind} customers c ON {on} WHERE {filter}"),
        format!("SELECT o_id, c_id FROM orders o {kind} customers c ON {on} AND {filter}"),
        format!("SELECT o_id, c_id FROM orders, customers WHERE {filter}"),
        format!("SELECT o_id, c_id, i_id FROM orders o {kind} customers c ON {on} {next} items i ON i.k = c.k"),
        format!("SELECT * FROM {left} {} {right} USING (k)", terms.pick(&JOINS[1..])),
        format!("SELECT k, o_id, c_id {using} WHERE k > 1 OR {filter}"),
        format!("SELECT k, o_id {using} WHERE {right}.k IS NULL"),
        format!("SELECT k, {} AS v {using} GROUP BY k", terms.aggregate()),
        format!("SELECT k, o_id, c_id, i_id {using} {next} items USING (k)"),
        format!("SELECT * FROM {left} {} {right} USING (k) {next} items USING (k)", terms.pick(&JOINS[..2])),
    ];
    terms.random.choice(all).unwrap()
}

fn subquery(terms: &mut Terms<'_>) -> String {
    let own = terms.column("ifd").0;
    let sign = terms.comparison();
    let not = terms.pick(&["", "NOT"]);
    terms.tables = "c";
    let other = terms.column("ifd").0;
    let filter = terms.condition(1).0;
    let extreme = format!("{}({other})", terms.pick(&["min", "max", "count"]));
    let aggregate = terms.aggregate();
    let all = [
        format!("SELECT o_id FROM orders WHERE {own} {not} IN (SELECT {other} FROM customers WHERE {filter})"),
        format!("SELECT o_id FROM orders o WHERE {own} {not} IN (SELECT {other} FROM customers c WHERE c.k = o.k)"),
        format!("SELECT o_id FROM orders o WHERE {not} EXISTS (SELECT 1 FROM customers c WHERE c.k = o.k AND {filter})"),
        format!("SELECT o_id FROM orders WHERE {not} EXISTS (SELECT 1 FROM customers WHERE {other} {sign} {own})"),
        format!("SELECT o_id FROM orders WHERE {own} {sign} (SELECT {extreme} FROM customers WHERE {filter})"),
        format!("SELECT o_id FROM orders o WHERE {own} {sign} (SELECT {extreme} FROM customers c WHERE c.k = o.k)"),
        format!("SELECT o_id FROM orders WHERE {own} > ALL (SELECT {other} FROM customers)"),
        format!("SELECT o_id, (SELECT {aggregate} FROM customers c WHERE c.k = o.k) AS v FROM orders o"),
        format!("SELECT o_id, (SELECT {other} FROM customers WHERE {filter}) AS v FROM orders"),
        format!("SELECT sum({own} * (SELECT {extreme} FROM customers)) AS v FROM orders"),
        format!("WITH c AS (SELECT k, {aggregate} AS v FROM customers GROUP BY k) SELECT o_id, v FROM orders LEFT JOIN c USING (k)"),
    ];
    terms.random.choice(all).unwrap()
}

fn window(terms: &mut Terms<'_>) -> String {
    let number = terms.column("infd").0;
    let key = terms.column("sbt").0;
    let by = terms.column("ifdst").0;
    let direction = terms.pick(&["", "DESC"]);
    let all = [
        format!("{}() OVER (PARTITION BY {key} ORDER BY {by} {direction})", terms.pick(&["rank", "dense_rank"])),
        format!("row_number() OVER (ORDER BY {by} {direction}, o_id)"),
        format!("{}({number}) OVER (PARTITION BY {key} ORDER BY o_id)", terms.pick(&["sum", "lag", "lead", "max"])),
        format!("{}({number}) OVER (ORDER BY o_id ROWS 2 PRECEDING)", terms.pick(&["sum", "avg", "min", "count"])),
        format!("{number} * 1.0 / sum({number}) OVER (PARTITION BY k)"),
    ];
    format!("SELECT o_id, {} AS v FROM orders", terms.random.choice(all).unwrap())
}

fn of_sql(terms: &mut Terms<'_>) -> (String, bool) {
    let filter = terms.condition(2).0;
    let value = terms.value().0;
    let key = terms.column("ifdstb").0;
    let text = match terms.random.u8(..14) {
        0..=2 => format!("SELECT o_id, {value} AS v FROM orders WHERE {filter}"),
        3 => format!("SELECT {} AS v, {} AS w FROM orders WHERE {filter}", terms.aggregate(), terms.aggregate()),
        4 => {
            let having = terms.pick(&["", "HAVING count(*) > 1", "HAVING max(o_f) >= 69.99"]);
            format!("SELECT {key}, {} AS v FROM orders GROUP BY {key} {having}", terms.aggregate())
        }
        5 => {
            let rare = terms.pick(&["avg(o_d)", "median(o_n)", "stddev(o_d)", "min(o_s)", "max(o_t)", "bool_or(o_b)"]);
            let keys = terms.pick(&["o_b", "ROLLUP (o_b)"]);
            format!("SELECT o_b, {rare} AS v, sum(o_n) AS w FROM orders GROUP BY {keys}")
        }
        6 => {
            let direction = terms.pick(&["", "DESC", "DESC NULLS FIRST"]);
            let skipped = terms.pick(&[0, 2]);
            return (
                format!("SELECT o_id FROM orders ORDER BY {key} {direction}, o_id LIMIT 5 OFFSET {skipped}"),
                true,
            );
        }
        7 => {
            let operator = terms.pick(&["UNION", "UNION ALL", "EXCEPT", "INTERSECT"]);
            let own = terms.column("ifd").0;
            terms.tables = "c";
            format!("SELECT {own} AS v FROM orders {operator} SELECT {} FROM customers", terms.number(0).0)
        }
        8 => window(terms),
        9 | 10 => subquery(terms),
        _ => join(terms),
    };
    (text, false)
}

fn of_methods(terms: &mut Terms<'_>, [orders, customers, _]: [Dataset; 3]) -> (String, bool, Dataset) {
    let Term(filter, condition) = terms.condition(2);
    let Term(value, expr) = terms.value();
    let key = terms.column("ifdstb").0;
    match terms.random.u8(..7) {
        0..=2 => (
            format!("SELECT o_id, {value} AS v FROM orders WHERE {filter} ORDER BY o_id"),
            true,
            orders.filter(condition).with_column("v", expr).select(["o_id", "v"]),
        ),
        3 => {
            let number = terms.column("infd").0;
            let all = [
                (format!("sum({number})"), Aggregate::sum(&number)),
                (format!("avg({number})"), Aggregate::mean(&number)),
                (format!("min({number})"), Aggregate::min(&number)),
                (format!("max({number})"), Aggregate::max(&number)),
                (format!("count(DISTINCT {number})"), Aggregate::count_distinct(&number)),
            ];
            let (text, aggregate) = terms.random.choice(all).unwrap();
            (format!("SELECT {key}, {text} FROM orders GROUP BY {key}"), false, orders.group_by([key], [aggregate]))
        }
        4 => {
            let (direction, by) = terms.random.choice([("", asc(&key)), ("DESC", desc(&key))]).unwrap();
            let text = format!("SELECT o_id FROM orders ORDER BY {key} {direction}, o_id LIMIT 7");
            (text, true, orders.sort([by]).limit(7).select(["o_id"]))
        }
        _ => {
            use JoinKind::{Anti, Full, Inner, Left, Right, Semi};
            let (word, kind) = terms.pick(&[
                ("", Inner),
                ("LEFT", Left),
                ("RIGHT", Right),
                ("FULL", Full),
                ("SEMI", Semi),
                ("ANTI", Anti),
            ]);
            let columns: &[&str] = if matches!(kind, Semi | Anti) { &["k", "o_id"] } else { &["k", "o_id", "c_id"] };
            let by = terms.pick(&["k", "_f", "_s"]);
            let keyed = |table: Dataset, letter: &str| match by {
                "k" => (table, "k".to_owned()),
                _ => (table.with_column("k", col(&format!("{letter}{by}"))), format!("{letter}{by}")),
            };
            let (orders, left) = keyed(orders, "o");
            let (customers, right) = keyed(customers, "c");
            let sides = format!(
                "(SELECT {left} AS k, o_id FROM orders) {word} JOIN (SELECT {right} AS k, c_id FROM customers)"
            );
            let text = format!("SELECT {} FROM {sides} USING (k)", columns.join(", "));
            (text, false, orders.join(customers, ["k"], kind).select(columns))
        }
    }
}

pub(super) fn case(random: &mut fastrand::Rng, tables: &[Dataset; 3]) -> Case {
    let is_for_methods = random.u8(..4) == 0;
    let mut terms = Terms { random, tables: "o", is_for_methods };
    if (!is_for_methods && terms.random.u8(..4) == 0) || std::env::var_os("ACTINIC_QUERY_TIMES").is_some() {
        return Case { text: super::times::query(&mut terms), is_ordered: false, methods: None };
    }
    if is_for_methods {
        let (text, is_ordered, methods) = of_methods(&mut terms, tables.clone());
        return Case { text, is_ordered, methods: Some(methods) };
    }
    let (text, is_ordered) = of_sql(&mut terms);
    Case { text, is_ordered, methods: None }
}
