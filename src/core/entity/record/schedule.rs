//! `Schedule`: the dates of a reminder that follows a calendar.

use std::{
    fmt,
    time::{Duration, SystemTime},
};

use actinic_actors::entities::core::ledger::{reminders::BY_CALENDAR, UnixMs};
use croner::{
    parser::{CronParser, FixedTimeRule},
    Cron,
};
use jiff::{tz::TimeZone, Timestamp};

use super::wire::{from_stored, Action, Message};
use crate::{
    entity::pace::{self, unix_ms},
    Error, Result,
};

const PATTERN_BYTES_MAX: usize = 1_024;

/// The dates of a reminder that follows a calendar, as a pattern of cron in a time zone. Needs the feature `calendar`.
///
/// Give it to [`Entity::remind_on`](crate::entity::Entity::remind_on), as in `Account::of(1).remind_on("bill", &monthly).charge(1_200)`.
///
/// # Examples
/// ```
/// use std::time::{Duration, SystemTime};
///
/// use actinic::entity::Schedule;
///
/// let monthly = Schedule::new("0 9 1 * *", "UTC")?;
/// let new_year_2030 = SystemTime::UNIX_EPOCH + Duration::from_secs(1_893_456_000);
/// assert_eq!(monthly.next_after(new_year_2030), Some(new_year_2030 + Duration::from_secs(9 * 3_600)));
/// # Ok::<(), actinic::Error>(())
/// ```
///
/// # Patterns
///
/// A pattern has the fields minute, hour, day, month and weekday. An optional sixth field at the front gives the second.
///
/// | pattern | dates |
/// |---|---|
/// | `0 9 1 * *` | 9:00 on the first of each month |
/// | `0 0 L * *` | the start of the last day of each month |
/// | `30 8 * * 1-5` | 8:30 from Monday to Friday |
///
/// A time that occurs twice because of daylight saving counts once. A time that daylight saving skips is moved to the end of the gap.
/// The time zones come from the system, or else from a copy in the executable.
#[derive(Clone, Debug)]
pub struct Schedule {
    cron: Cron,
    zone: TimeZone,
    text: String,
}

impl Schedule {
    /// Parses a pattern of cron. `zone` is a name such as `Europe/Berlin` or `UTC`.
    ///
    /// # Errors
    /// If the zone is unknown, or the pattern is invalid, exceeds 1 KiB, or has no future date.
    pub fn new(pattern: &str, zone: &str) -> Result<Self> {
        let text = format!("{pattern} {zone}");
        let invalid = |hint: &dyn fmt::Display| Error::Setting {
            name: "schedule",
            value: text.chars().take(100).collect(),
            hint: hint.to_string(),
        };
        if pattern.len() > PATTERN_BYTES_MAX {
            return Err(invalid(&"its pattern exceeds 1 KiB"));
        }
        let parser = CronParser::builder().fixed_time_rule(FixedTimeRule::NoWildcard).build();
        let cron = parser.parse(pattern).map_err(|error| invalid(&error))?;
        let zone = TimeZone::get(zone).map_err(|error| invalid(&error))?;
        let schedule = Self { cron, zone, text: text.clone() };
        if schedule.next_after(pace::wall()).is_none() {
            return Err(invalid(&"no future date matches its pattern"));
        }
        Ok(schedule)
    }

    /// The first date after `time`, if there is one.
    #[must_use]
    pub fn next_after(&self, time: SystemTime) -> Option<SystemTime> {
        let time = Timestamp::try_from(time).ok()?;
        let whole_second = Timestamp::from_second(time.as_second()).ok()?;
        let local_time = whole_second.to_zoned_datetime(self.zone.clone());
        let is_inclusive = false;
        let next = self.cron.find_next_occurrence(&local_time, is_inclusive).ok()?;
        let unix_seconds = u64::try_from(next.timestamp().as_second()).ok()?;
        Some(SystemTime::UNIX_EPOCH + Duration::from_secs(unix_seconds))
    }

    /// See [`BY_CALENDAR`].
    pub(crate) fn period(&self) -> u64 {
        BY_CALENDAR | xxhash_rust::xxh3::xxh3_64(self.text.as_bytes())
    }
}

/// The pattern, and then the zone.
impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// The next date of the reminder with this message.
pub(crate) fn next_date(message: &[u8], now: UnixMs) -> Option<UnixMs> {
    let Message { to, action } = from_stored(message).ok()?;
    let Action::Call { schedule: Some(schedule), .. } = action else { return None };
    let (pattern, zone) = schedule.rsplit_once(' ')?;
    match Schedule::new(pattern, zone) {
        Ok(schedule) => schedule.next_after(SystemTime::UNIX_EPOCH + Duration::from_millis(now)).map(unix_ms),
        Err(error) => {
            crate::entity::warning::warn(|| format!("a reminder of {to} fires no more: {error}"));
            None
        }
    }
}
