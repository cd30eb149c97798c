//! The rules for times in SQL where DataFusion's own would change a value.
//!
//! - `TIMESTAMPTZ` is in UTC. DataFusion would drop the zone.
//! - A date with an interval of hours becomes a time.
//! - An interval beside a difference of times becomes a duration. DataFusion would compare the days first, and a difference has none.

use std::sync::Arc;

use arrow::datatypes::{DataType, Field, FieldRef, TimeUnit};
use datafusion::{
    common::{plan_err, DFSchema, ScalarValue},
    error::Result,
    logical_expr::{cast, expr::ScalarFunction, lit, planner::TypePlanner, Expr, ExprSchemable},
    sql::sqlparser::ast::{self, TimezoneInfo},
};

const DAY_MICROSECONDS: i64 = 86_400_000_000;

#[derive(Debug)]
pub(super) struct ZonedTimes;

impl TypePlanner for ZonedTimes {
    fn plan_type_field(&self, of: &ast::DataType) -> Result<Option<FieldRef>> {
        let ast::DataType::Timestamp(digits, TimezoneInfo::Tz | TimezoneInfo::WithTimeZone) = of else {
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

/// A month has 30 days. The cast of a computed interval fails if it has days or months.
fn as_duration(interval: Expr) -> Expr {
    let constant = match &interval {
        Expr::Literal(ScalarValue::IntervalMonthDayNano(Some(span)), _) if span.nanoseconds % 1_000 == 0 => {
            let days = (30 * i64::from(span.months) + i64::from(span.days)).checked_mul(DAY_MICROSECONDS);
            days.and_then(|days| days.checked_add(span.nanoseconds / 1_000))
        }
        _ => None,
    };
    match constant {
        Some(microseconds) => lit(ScalarValue::DurationMicrosecond(Some(microseconds))),
        None => cast(interval, DataType::Duration(TimeUnit::Nanosecond)),
    }
}

/// For the operands of one operation, with their types.
pub(super) fn align_durations(operands: &mut [&mut Expr], types: &[DataType]) {
    if types.iter().any(|of| matches!(of, DataType::Duration(_))) {
        for (interval, _) in operands.iter_mut().zip(types).filter(|(_, of)| matches!(of, DataType::Interval(_))) {
            **interval = as_duration(std::mem::take(interval));
        }
    }
}

/// For the operands of one operator, with their types.
pub(super) fn align_dates(operands: [&mut Expr; 2], types: &[DataType]) {
    let has_hours = |of: &Expr| matches!(of, Expr::Literal(ScalarValue::IntervalMonthDayNano(Some(span)), _) if span.nanoseconds != 0);
    if operands.iter().any(|of| has_hours(of)) {
        for (date, _) in operands.into_iter().zip(types).filter(|(_, of)| **of == DataType::Date32) {
            *date = cast(std::mem::take(date), DataType::Timestamp(TimeUnit::Microsecond, None));
        }
    }
}

/// A format of PostgreSQL, such as `YYYY-MM`, would give that text for each time.
pub(super) fn check_format(call: &ScalarFunction, schema: &DFSchema) -> Result<()> {
    match (call.name(), &call.args[..]) {
        ("to_char", [time, Expr::Literal(ScalarValue::Utf8(Some(format)), _)])
            if !format.contains('%') && !matches!(time.get_type(schema)?, DataType::Duration(_)) =>
        {
            plan_err!("the format `{format}` of `to_char` has no field; write it as for `strftime`, such as `%Y-%m`")
        }
        _ => Ok(()),
    }
}
