//! Rules for times in SQL, for the cases in which DataFusion's rules would change a value.
//!
//! - `TIMESTAMPTZ` is in UTC. DataFusion would drop the zone.
//! - A date that is combined with an interval of hours becomes a timestamp.
//! - An interval counts by its length if it is combined with a difference of times, or compared with another interval. DataFusion would
//!   compare the days first.
//! - A date or a plain time (one without a zone) that is combined with a zoned time is a local time of that zone. DataFusion would often
//!   read it as UTC.
//! - A text that becomes a date or a plain time loses its offset. DataFusion would convert it to UTC.
//! - A comparison with a constant uses microseconds if the constant is outside the range of nanosecond timestamps.
//! - The minutes of a difference of times exclude its whole hours, and the seconds exclude its whole minutes.
//! - The range of a window on dates counts days. DataFusion would count months.

mod functions;

use std::sync::Arc;

use arrow::datatypes::{DataType, Field, FieldRef, TimeUnit};
use datafusion::{
    common::{plan_err, DFSchema, ScalarValue},
    error::Result,
    logical_expr::{
        cast,
        expr::{ScalarFunction, WindowFunctionParams},
        lit,
        planner::{ExprPlanner, PlannerResult, RawBinaryExpr, TypePlanner},
        BinaryExpr, Cast, Expr, ExprSchemable, Operator, WindowFrameBound, WindowFrameUnits,
    },
    sql::sqlparser::ast::{self, TimezoneInfo},
};

pub(super) use self::functions::FUNCTIONS;
use super::checked::checked;
use crate::types::value_type;

/// The years that lie entirely within the range of nanosecond timestamps.
const NEAR_YEARS: std::ops::RangeInclusive<u32> = 1678..=2261;
const DAY_MICROSECONDS: i64 = 86_400_000_000;

#[derive(Debug)]
pub(super) struct ZonedTimes;

impl TypePlanner for ZonedTimes {
    fn plan_type_field(&self, sql_type: &ast::DataType) -> Result<Option<FieldRef>> {
        let ast::DataType::Timestamp(digits, TimezoneInfo::Tz | TimezoneInfo::WithTimeZone) = sql_type else {
            return Ok(None);
        };
        let unit = match digits {
            Some(0) => TimeUnit::Second,
            Some(1..=3) => TimeUnit::Millisecond,
            Some(4..=6) => TimeUnit::Microsecond,
            _ => TimeUnit::Nanosecond,
        };
        Ok(Some(Arc::new(Field::new("", DataType::Timestamp(unit, Some("UTC".into())), true))))
    }
}

/// Converts an interval to a duration. A month counts as 30 days.
pub(super) fn as_duration(interval: Expr) -> Expr {
    let constant = match &interval {
        Expr::Literal(ScalarValue::IntervalMonthDayNano(Some(span)), _) if span.nanoseconds % 1_000 == 0 => {
            let days = 30 * i64::from(span.months) + i64::from(span.days);
            days.checked_mul(DAY_MICROSECONDS)
                .and_then(|microseconds| microseconds.checked_add(span.nanoseconds / 1_000))
        }
        _ => None,
    };
    match constant {
        Some(microseconds) => lit(ScalarValue::DurationMicrosecond(Some(microseconds))),
        None => functions::length(interval),
    }
}

fn intervals_as_durations(operands: &mut [&mut Expr], types: &[DataType]) {
    for (operand, data_type) in operands.iter_mut().zip(types) {
        if matches!(data_type, DataType::Interval(_)) {
            **operand = as_duration(std::mem::take(operand));
        }
    }
}

/// If one operand of an operation is a duration, converts the interval operands to durations. `types` has the operands' types.
pub(super) fn align_durations(operands: &mut [&mut Expr], types: &[DataType]) {
    if types.iter().any(|data_type| matches!(data_type, DataType::Duration(_))) {
        intervals_as_durations(operands, types);
    }
}

/// The first time zone that occurs in `types`.
pub(super) fn zone_among<'a>(types: impl IntoIterator<Item = &'a DataType>) -> Option<Arc<str>> {
    types.into_iter().find_map(|data_type| match data_type {
        DataType::Timestamp(_, zone) => zone.clone(),
        _ => None,
    })
}

/// A date or a plain time as a local time of this zone. `None` for another type.
pub(super) fn as_local(time: &Expr, data_type: &DataType, zone: &Arc<str>) -> Option<Expr> {
    let plain = match data_type {
        DataType::Timestamp(_, None) => time.clone(),
        DataType::Date32 | DataType::Date64 => cast(time.clone(), DataType::Timestamp(TimeUnit::Microsecond, None)),
        _ => return None,
    };
    Some(functions::in_zone(plain, zone))
}

/// If one operand of an operation has a zone, converts dates and plain times to local times of that zone. `types` has the operands' types.
pub(super) fn align_zones(operands: &mut [&mut Expr], types: &[DataType]) {
    let Some(zone) = zone_among(types) else { return };
    for (operand, data_type) in operands.iter_mut().zip(types) {
        if let Some(local) = as_local(operand, data_type, &zone) {
            **operand = local;
        }
    }
}

/// Adds the seconds to a time such as `2024-03-10 07:00`, since Arrow's parser needs them. Any other text is returned unchanged.
pub(super) fn with_seconds(text: &str) -> String {
    const MINUTE_END: usize = "2024-03-10 07:00".len();
    match text.as_bytes() {
        [_, _, _, _, b'-', _, _, b'-', _, _, b' ' | b'T', _, _, b':', _, minute, rest @ ..]
            if minute.is_ascii_digit() && !rest.starts_with(b":") =>
        {
            format!("{}:00{}", &text[..MINUTE_END], &text[MINUTE_END..])
        }
        _ => text.to_owned(),
    }
}

/// The text of a time without its offset, such as `Z` or `-05:00`.
pub(super) fn without_offset(text: &str) -> &str {
    const HOUR_END: usize = "2024-03-10 07".len();
    let offset_at = text.get(HOUR_END..).and_then(|rest| rest.find(['+', '-', 'Z', 'z']));
    offset_at.map_or(text, |at| text[..HOUR_END + at].trim_end())
}

/// The operand for a cast of texts to dates or plain times. `None` for another cast.
pub(super) fn for_plain_time(operand: &Expr, from: &DataType, to: &DataType) -> Option<Expr> {
    let is_plain_time = matches!(to, DataType::Date32 | DataType::Date64 | DataType::Timestamp(_, None));
    if !is_plain_time || *value_type(from) != DataType::Utf8 {
        return None;
    }
    Some(match operand {
        Expr::Literal(ScalarValue::Utf8(Some(text)), _) => lit(without_offset(text)),
        other => functions::without_offsets(other.clone()),
    })
}

/// Applies [`for_plain_time`] to the operand of a cast.
pub(super) fn align_cast(operand: &mut Expr, to: &DataType, schema: &DFSchema) -> Result<()> {
    if let Some(plain) = for_plain_time(operand, &operand.get_type(schema)?, to) {
        *operand = plain;
    }
    Ok(())
}

/// Whether the time in this text is outside the range of nanosecond timestamps.
pub(super) fn is_far(text: &str) -> bool {
    let year = text.split_once('-').and_then(|(year, _)| year.parse().ok());
    year.is_some_and(|year| !NEAR_YEARS.contains(&year))
}

/// The text of a constant such as `'2024-03-10'` or `DATE '2024-03-10'`.
fn constant_text(operand: &Expr) -> Option<&str> {
    match operand {
        Expr::Literal(ScalarValue::Utf8(text), _) => text.as_deref(),
        Expr::Cast(Cast { expr, .. }) => constant_text(expr),
        _ => None,
    }
}

/// Lets `TIMESTAMP '…'` accept a time without seconds, and a year outside `NEAR_YEARS`.
pub(super) fn align_constant(constant: &mut Expr, schema: &DFSchema) -> Result<()> {
    let DataType::Timestamp(unit, zone) = constant.get_type(schema)? else { return Ok(()) };
    let Expr::Cast(Cast { expr, .. }) = constant else { return Ok(()) };
    // Units are ordered from seconds to nanoseconds, so `min` gives the coarser unit.
    let unit = if constant_text(expr).is_some_and(is_far) { unit.min(TimeUnit::Microsecond) } else { unit };
    let inner = match &**expr {
        Expr::Literal(ScalarValue::Utf8(Some(text)), _) => lit(with_seconds(text)),
        other => other.clone(),
    };
    *constant = cast(inner, DataType::Timestamp(unit, zone));
    Ok(())
}

/// Whether a time is in nanoseconds, or is a constant with more than six digits after the point.
fn has_nanoseconds(time: &Expr, data_type: &DataType) -> bool {
    let Some(text) = constant_text(time) else {
        return matches!(data_type, DataType::Timestamp(TimeUnit::Nanosecond, _));
    };
    let Some((_, fraction)) = text.split_once('.') else { return false };
    fraction.bytes().take_while(u8::is_ascii_digit).count() > 6
}

/// Gives one unit to all times among operands that are compared with each other. `types` has the operands' types.
pub(super) fn align_compared(operands: &mut [&mut Expr], types: &[DataType]) {
    if types.iter().all(|data_type| matches!(data_type, DataType::Interval(_) | DataType::Null)) {
        intervals_as_durations(operands, types);
    }
    if !types.iter().any(|data_type| matches!(data_type, DataType::Timestamp(..))) {
        return;
    }
    let has_far_constant = operands.iter().any(|operand| constant_text(operand).is_some_and(is_far));
    let needs_nanoseconds =
        !has_far_constant && operands.iter().zip(types).any(|(operand, data_type)| has_nanoseconds(operand, data_type));
    let unit = if needs_nanoseconds { TimeUnit::Nanosecond } else { TimeUnit::Microsecond };
    for (operand, data_type) in operands.iter_mut().zip(types) {
        **operand = match (std::mem::take(*operand), data_type) {
            (Expr::Literal(ScalarValue::Utf8(Some(text)), _), _) => {
                let zone = zone_among(types);
                let text = if zone.is_some() { &text } else { without_offset(&text) };
                cast(lit(with_seconds(text)), DataType::Timestamp(unit, zone))
            }
            (time, DataType::Timestamp(current_unit, zone)) if *current_unit != unit => {
                cast(time, DataType::Timestamp(unit, zone.clone()))
            }
            (date, DataType::Date32) => cast(date, DataType::Timestamp(unit, None)),
            (other, _) => other,
        };
    }
}

/// Plans the product of an interval and a number. DataFusion would convert the number to an interval.
#[derive(Debug)]
pub(super) struct ScaledIntervals;

impl ExprPlanner for ScaledIntervals {
    fn plan_binary_op(&self, binary: RawBinaryExpr, schema: &DFSchema) -> Result<PlannerResult<RawBinaryExpr>> {
        if binary.op != ast::BinaryOperator::Multiply {
            return Ok(PlannerResult::Original(binary));
        }
        let (interval, factor, factor_type) = match (binary.left.get_type(schema), binary.right.get_type(schema)) {
            (Ok(DataType::Interval(_)), Ok(right)) if right.is_numeric() => (&binary.left, &binary.right, right),
            (Ok(left), Ok(DataType::Interval(_))) if left.is_numeric() => (&binary.right, &binary.left, left),
            _ => return Ok(PlannerResult::Original(binary)),
        };
        let wide = if factor_type.is_integer() { DataType::Int64 } else { DataType::Float64 };
        // `Multiply` has a checked function, so `product` is always `Some`.
        let product = checked(Operator::Multiply, interval, &cast(factor.clone(), wide));
        Ok(match product {
            Some(product) => PlannerResult::Planned(product),
            None => PlannerResult::Original(binary),
        })
    }
}

/// Reduces a duration modulo an hour before `extract` takes its minutes, and modulo a minute for its seconds. Arrow would return the total
/// minutes or seconds.
pub(super) fn align_part(call: &mut ScalarFunction, schema: &DFSchema) -> Result<()> {
    if call.func.name() != "date_part" {
        return Ok(());
    }
    let [part, difference] = &mut call.args[..] else { return Ok(()) };
    let DataType::Duration(unit) = difference.get_type(schema)? else { return Ok(()) };
    let Some(part) = constant_text(part) else { return Ok(()) };
    let part = part.to_ascii_lowercase();
    let modulus_seconds = match part.trim_end_matches('s') {
        "minute" => 3_600,
        "second" | "millisecond" | "microsecond" => 60,
        _ => return Ok(()),
    };
    let ticks = cast(std::mem::take(difference), DataType::Int64);
    let rest = ticks % lit(modulus_seconds * functions::per_second(unit));
    *difference = cast(rest, DataType::Duration(unit));
    Ok(())
}

/// Adds the unit `days` to a plain number in the range of a window on dates. In a window on times, a plain number is an error.
pub(super) fn align_frame(window: &mut WindowFunctionParams, schema: &DFSchema) -> Result<()> {
    if window.window_frame.units != WindowFrameUnits::Range {
        return Ok(());
    }
    let Some(key) = window.order_by.first() else { return Ok(()) };
    let key_type = key.expr.get_type(schema)?;
    for bound in [&mut window.window_frame.start_bound, &mut window.window_frame.end_bound] {
        let offset = match bound {
            WindowFrameBound::Preceding(offset) | WindowFrameBound::Following(offset) => offset,
            WindowFrameBound::CurrentRow => continue,
        };
        let ScalarValue::Utf8(Some(number)) = offset else { continue };
        if !key_type.is_temporal() || number.parse::<f64>().is_err() {
            continue;
        }
        if !matches!(key_type, DataType::Date32 | DataType::Date64) {
            return plan_err!("a range of times needs a unit; write it as `INTERVAL '{number} hours'`");
        }
        number.push_str(" days");
    }
    Ok(())
}

/// Whether an interval can include a fraction of a day.
fn may_have_hours(interval: &Expr) -> bool {
    match interval {
        Expr::Literal(ScalarValue::IntervalMonthDayNano(span), _) => span.is_some_and(|span| span.nanoseconds != 0),
        Expr::Negative(inner) => may_have_hours(inner),
        Expr::BinaryExpr(BinaryExpr { left, right, .. }) => may_have_hours(left) || may_have_hours(right),
        Expr::ScalarFunction(call) => match &call.args[..] {
            [interval, Expr::Cast(factor)] if call.name() == "checked_mul" => {
                may_have_hours(interval) || factor.field.data_type().is_floating()
            }
            _ => true,
        },
        _ => true,
    }
}

/// If one operand is an interval that may include a fraction of a day, casts a date operand to a timestamp.
pub(super) fn align_dates(operands: [&mut Expr; 2], types: &[DataType]) {
    let has_hours = operands
        .iter()
        .zip(types)
        .any(|(operand, data_type)| matches!(data_type, DataType::Interval(_)) && may_have_hours(operand));
    if !has_hours {
        return;
    }
    for (operand, data_type) in operands.into_iter().zip(types) {
        if *data_type == DataType::Date32 {
            *operand = cast(std::mem::take(operand), DataType::Timestamp(TimeUnit::Microsecond, None));
        }
    }
}

/// Rejects a `to_char` format in the style of PostgreSQL, such as `YYYY-MM`. DataFusion would return that literal text for every time.
pub(super) fn check_format(call: &ScalarFunction, schema: &DFSchema) -> Result<()> {
    if call.name() != "to_char" {
        return Ok(());
    }
    let [time, Expr::Literal(ScalarValue::Utf8(Some(format)), _)] = &call.args[..] else { return Ok(()) };
    if format.contains('%') {
        return Ok(());
    }
    let time_type = time.get_type(schema)?;
    if matches!(time_type, DataType::Duration(_)) {
        return Ok(());
    }
    plan_err!("the format `{format}` of `to_char` has no field; write it as for `strftime`, such as `%Y-%m`")
}
