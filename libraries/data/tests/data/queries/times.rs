//! Random queries on times and intervals. The columns `t` have dates, `p` plain times, and `z` times in New York.

use super::expressions::Terms;

const MINUTE: i64 = 60_000_000;
const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;
/// 2024-03-10 00:00 UTC. Seven hours later, the clocks of New York skip an hour.
const SPRING: i64 = 19_792 * DAY;

/// Times that the clocks of New York never show, and show twice.
const SKIPPED: i64 = SPRING + 2 * HOUR + 30 * MINUTE;
const REPEATED: i64 = 20_030 * DAY + HOUR + 30 * MINUTE;

pub(super) const USUAL: [i64; 9] = [
    19_753 * DAY,
    19_782 * DAY + 23 * HOUR + 59 * MINUTE + 59_500_000,
    SPRING - 12 * HOUR,
    SPRING + 5 * HOUR,
    SPRING + 7 * HOUR,
    SPRING + 8 * HOUR + 30 * MINUTE,
    SPRING + 11 * HOUR,
    19_905 * DAY,
    19_905 * DAY + 4 * HOUR,
];
pub(super) const RARE: [i64; 5] = [-1, SKIPPED, REPEATED, 20_030 * DAY + 12 * HOUR, 20_088 * DAY + 23 * HOUR];

const INTERVALS: [&str; 9] =
    ["1 day", "24 hours", "25 hours", "90 minutes", "1 month", "30 days", "1 year", "-1 day", "1 day 30 seconds"];
const TEXTS: [&str; 7] = [
    "2024-07-01",
    "2024-03-10 07:00",
    "2024-03-10 07:00:00",
    "2024-03-10T03:00:00",
    "2024-02-29 23:59:59.5",
    "9999-12-31",
    "1500-01-01 00:00:00",
];

fn constant_interval(terms: &mut Terms<'_>) -> String {
    format!("INTERVAL '{}'", terms.pick(&INTERVALS))
}

fn interval(terms: &mut Terms<'_>) -> String {
    let constant = constant_interval(terms);
    let all = [
        constant.clone(),
        constant.clone(),
        format!("({}_id * {constant})", &terms.tables[..1]),
        format!("({constant} * 3)"),
        format!("({constant} + {})", constant_interval(terms)),
    ];
    terms.random.choice(all).unwrap()
}

/// A time from one of these columns.
fn time(terms: &mut Terms<'_>, columns: &str) -> String {
    let column = terms.column(columns).0;
    // The table of the dialect has intervals with days and hours across a change of the clocks.
    let added =
        if column.ends_with('z') { format!("INTERVAL '{}'", terms.pick(&INTERVALS[..8])) } else { interval(terms) };
    let all = [
        column.clone(),
        column.clone(),
        format!("({column} {} {added})", terms.pick(&["+", "-"])),
        format!("date_trunc('{}', {column})", terms.pick(&["hour", "day", "week", "month", "quarter", "year"])),
    ];
    terms.random.choice(all).unwrap()
}

fn difference(terms: &mut Terms<'_>) -> String {
    format!("({} - {})", time(terms, "p"), terms.column("pt").0)
}

fn condition(terms: &mut Terms<'_>) -> String {
    let sign = terms.comparison();
    let [first, second] = [terms.pick(&TEXTS), terms.pick(&TEXTS)];
    let all = [
        format!("{} {sign} {}", time(terms, "tpz"), time(terms, "tpz")),
        format!("{} {sign} '{first}'", terms.column("pz").0),
        format!("{} {sign} TIMESTAMP '{first}'", time(terms, "tpz")),
        format!("{} {sign} DATE '{}'", time(terms, "pz"), &first[..10]),
        format!("{} BETWEEN '{first}' AND '{second}'", terms.column("pz").0),
        format!("{} IN ('{first}', '{second}')", terms.column("pz").0),
        format!("{} {sign} '2024-03-10 07:00:00+00:00'", terms.column("z").0),
        format!("{} {sign} {}", interval(terms), interval(terms)),
        format!("{} {sign} {}", difference(terms), interval(terms)),
        format!("{} BETWEEN {} AND {}", difference(terms), constant_interval(terms), constant_interval(terms)),
    ];
    terms.random.choice(all).unwrap()
}

fn value(terms: &mut Terms<'_>) -> String {
    let field = terms.pick(&["year", "quarter", "month", "week", "day", "dow", "doy", "hour", "minute", "second"]);
    // The table of the dialect has `hour`.
    let part = terms.pick(&["day", "minute", "second", "epoch"]);
    let all = [
        time(terms, "tp"),
        format!("extract({field} FROM {})", time(terms, "pz")),
        format!("extract(epoch FROM {})", time(terms, "tpz")),
        format!("extract({part} FROM {})", difference(terms)),
        format!("date_part('{part}', {})", difference(terms)),
        format!("extract({} FROM {})", terms.pick(&["year", "month", "day", "hour", "minute"]), interval(terms)),
        format!("extract(epoch FROM INTERVAL '{}' * o_id)", terms.pick(&INTERVALS[..6])),
        format!("extract(epoch FROM {} + {})", terms.column("p").0, difference(terms)),
        format!("CAST({} AS DATE)", time(terms, "pz")),
        format!(
            "extract(epoch FROM {}({}, {}))",
            terms.pick(&["coalesce", "greatest"]),
            time(terms, "tpz"),
            time(terms, "pz")
        ),
    ];
    terms.random.choice(all).unwrap()
}

pub(super) fn query(terms: &mut Terms<'_>) -> String {
    let frame = match terms.random.u8(..3) {
        0 => format!("o_t RANGE BETWEEN {} PRECEDING AND CURRENT ROW", terms.pick(&[1, 6, 30])),
        1 => format!("o_t DESC RANGE BETWEEN CURRENT ROW AND {} FOLLOWING", terms.pick(&[1, 29])),
        _ => format!("{} RANGE INTERVAL '{}' PRECEDING", terms.column("tpz").0, terms.pick(&INTERVALS[..7])),
    };
    let [own, other] = [terms.pick(&["t", "p", "z"]), terms.pick(&["t", "p", "z"])];
    let all = [
        format!("SELECT o_id FROM orders WHERE {}", condition(terms)),
        format!("SELECT o_id, {} AS v FROM orders", condition(terms)),
        format!("SELECT o_id, {} AS v FROM orders", value(terms)),
        format!("SELECT o_id, {} AS v FROM orders", value(terms)),
        format!("SELECT {} AS v, count(*) AS n FROM orders GROUP BY 1", value(terms)),
        format!("SELECT o_id, count(*) OVER (ORDER BY {frame}) AS v FROM orders"),
        format!("SELECT o_id, c_id FROM orders JOIN customers ON o_{own} {} c_{other}", terms.pick(&["=", "=", "<"])),
        // In this form alone, DuckDB takes a plain time beside one with a zone for UTC.
        format!("SELECT o_id FROM orders WHERE o_{} IN (SELECT c_{other} FROM customers)", if own == "z" { other } else { own }),
        format!("SELECT extract(epoch FROM v) AS v FROM (SELECT o_{own} AS v FROM orders UNION SELECT c_{other} FROM customers)"),
        format!("SELECT o_id, rank() OVER (ORDER BY {}) AS v FROM orders", interval(terms)),
    ];
    terms.random.choice(all).unwrap()
}
