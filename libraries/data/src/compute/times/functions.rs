//! The functions that the rules for times put into a query. Tasks find them by their names.

use std::sync::{Arc, LazyLock};

use arrow::{
    array::{timezone::Tz, ArrayRef, AsArray, StringArray},
    datatypes::{DataType, DurationNanosecondType, Int64Type, IntervalMonthDayNanoType, IntervalUnit, TimeUnit},
    error::ArrowError,
};
use chrono::{DateTime, Offset, TimeDelta, TimeZone};
use datafusion::{
    common::ScalarValue,
    error::Result,
    logical_expr::{lit, ColumnarValue, Expr, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility},
};

const DAY_NANOSECONDS: i64 = 86_400_000_000_000;

pub(in crate::compute) static FUNCTIONS: LazyLock<[Arc<ScalarUDF>; 3]> = LazyLock::new(|| {
    let function = |kind, argument_count| {
        Arc::new(TimeFunction { kind, signature: Signature::any(argument_count, Volatility::Immutable) }.into())
    };
    [function(Kind::InZone, 2), function(Kind::Length, 1), function(Kind::WithoutOffset, 1)]
});

/// The instant at which the clocks of `zone` show `time`, which has no zone.
pub(super) fn in_zone(time: Expr, zone: &Arc<str>) -> Expr {
    let [instant_in_zone, ..] = &*FUNCTIONS;
    // The second argument carries the zone in its type.
    instant_in_zone.call(vec![time, lit(ScalarValue::TimestampSecond(Some(0), Some(zone.clone())))])
}

/// An interval as a duration. A month has 30 days.
pub(super) fn length(interval: Expr) -> Expr {
    let [_, interval_length, _] = &*FUNCTIONS;
    interval_length.call(vec![interval])
}

/// Texts of times without their offsets.
pub(super) fn without_offsets(texts: Expr) -> Expr {
    let [.., without_offset] = &*FUNCTIONS;
    without_offset.call(vec![texts])
}

#[derive(Debug, PartialEq, Eq, Hash)]
enum Kind {
    InZone,
    Length,
    WithoutOffset,
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct TimeFunction {
    kind: Kind,
    signature: Signature,
}

pub(super) fn per_second(unit: TimeUnit) -> i64 {
    match unit {
        TimeUnit::Second => 1,
        TimeUnit::Millisecond => 1_000,
        TimeUnit::Microsecond => 1_000_000,
        TimeUnit::Nanosecond => 1_000_000_000,
    }
}

fn out_of_range(what: &str) -> ArrowError {
    ArrowError::ComputeError(format!("{what} is out of range"))
}

/// The UTC offset of a local time. As in DuckDB, a repeated time means its later instant, and a skipped time has the offset of the day
/// before. Arrow's cast rejects both kinds of time.
fn offset_seconds(local_seconds: i64, zone: Tz) -> Option<i64> {
    let local = DateTime::from_timestamp(local_seconds, 0)?.naive_utc();
    let offset = match zone.offset_from_local_datetime(&local).latest() {
        Some(offset) => offset,
        None => {
            let day_before = local.checked_sub_signed(TimeDelta::days(1))?;
            zone.offset_from_utc_datetime(&day_before)
        }
    };
    Some(offset.fix().local_minus_utc().into())
}

/// The instant of a local time. `local` and the result are in ticks.
fn instant(local: i64, ticks_per_second: i64, zone: Tz) -> Result<i64, ArrowError> {
    let offset = offset_seconds(local.div_euclid(ticks_per_second), zone);
    let instant = offset.and_then(|seconds| local.checked_sub(seconds * ticks_per_second));
    instant.ok_or_else(|| out_of_range("a time"))
}

fn instants(times: &ArrayRef, unit: TimeUnit, zone: &Arc<str>) -> Result<ArrayRef, ArrowError> {
    let parsed_zone: Tz = zone.parse()?;
    let ticks_per_second = per_second(unit);
    let numbers = arrow::compute::cast(times, &DataType::Int64)?;
    let numbers = numbers.as_primitive::<Int64Type>();
    let shifted = numbers.try_unary::<_, Int64Type, _>(|local| instant(local, ticks_per_second, parsed_zone))?;
    arrow::compute::cast(&shifted, &DataType::Timestamp(unit, Some(zone.clone())))
}

fn lengths(intervals: &ArrayRef) -> Result<ArrayRef, ArrowError> {
    let intervals = arrow::compute::cast(intervals, &DataType::Interval(IntervalUnit::MonthDayNano))?;
    let intervals = intervals.as_primitive::<IntervalMonthDayNanoType>();
    let lengths = intervals.try_unary::<_, DurationNanosecondType, _>(|span| {
        let days = 30 * i64::from(span.months) + i64::from(span.days);
        let length = days.checked_mul(DAY_NANOSECONDS).and_then(|of_days| of_days.checked_add(span.nanoseconds));
        length.ok_or_else(|| out_of_range("an interval of over 292 years"))
    })?;
    Ok(Arc::new(lengths))
}

impl ScalarUDFImpl for TimeFunction {
    fn name(&self) -> &'static str {
        match self.kind {
            Kind::InZone => "instant_in_zone",
            Kind::Length => "interval_length",
            Kind::WithoutOffset => "without_offset",
        }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, arguments: &[DataType]) -> Result<DataType> {
        match (&self.kind, arguments) {
            (Kind::InZone, [DataType::Timestamp(unit, None), DataType::Timestamp(_, zone @ Some(_))]) => {
                Ok(DataType::Timestamp(*unit, zone.clone()))
            }
            (Kind::Length, [DataType::Interval(_)]) => Ok(DataType::Duration(TimeUnit::Nanosecond)),
            (Kind::WithoutOffset, [_]) => Ok(DataType::Utf8),
            _ => datafusion::common::plan_err!("`{}` cannot take the types {arguments:?}", self.name()),
        }
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let values = call.args[0].to_array(call.number_rows)?;
        // Each kind has its own return type. The last arm is for `Kind::Length`.
        let results = match call.return_type() {
            DataType::Timestamp(unit, Some(zone)) => instants(&values, *unit, zone)?,
            DataType::Utf8 => {
                let texts = arrow::compute::cast(&values, &DataType::Utf8)?;
                Arc::new(
                    texts
                        .as_string::<i32>()
                        .iter()
                        .map(|text| text.map(super::without_offset))
                        .collect::<StringArray>(),
                )
            }
            _ => lengths(&values)?,
        };
        Ok(ColumnarValue::Array(results))
    }
}
