//! `RotationRules` of AWS Secrets Manager: a number of days, `rate(...)` or `cron(...)`, and the length of a window.

use conclave_kernel::Error;
use serde::{Deserialize, Serialize};

const HOUR_S: u64 = 3_600;
const DAY_HOURS: u64 = 24;
const DAYS_MAX: u64 = 1_000;
/// Shortest time between two rotations, as in AWS.
const HOURS_MIN: u64 = 4;
const EXPRESSION_BYTES_MAX: usize = 256;
const WEEKDAYS: [&str; 7] = ["SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT"];

/// Rotation rules, stored as the client sent them, because clients compare what they read with what they
/// wrote.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Rules {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub automatically_after_days: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub duration: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule_expression: Option<String>,
}

/// The times at which rotation windows open.
#[derive(Debug, PartialEq, Eq)]
pub enum Opening {
    /// A window opens this many hours after the last rotation. The time is rounded down to midnight if the
    /// hours are whole days, and otherwise to the hour.
    Rate { hours: u64 },
    /// A window opens at the times of a five-field cron expression. `hours` lists the expression's hours of
    /// the day, in ascending order.
    Times { cron: String, hours: Vec<u64> },
}

impl Rules {
    /// Validates the rules, and returns when their windows open.
    ///
    /// # Errors
    /// [`Error::Invalid`]: AWS would refuse the rules.
    pub fn opening(&self) -> Result<Opening, Error> {
        let opening = match (self.automatically_after_days, &self.schedule_expression) {
            (Some(_), Some(_)) => {
                return Err(Error::invalid(
                    "You can't specify both AutomaticallyAfterDays and ScheduleExpression.",
                ));
            }
            (None, None) => {
                return Err(Error::invalid(
                    "RotationRules need AutomaticallyAfterDays or ScheduleExpression.",
                ));
            }
            (Some(days), None) => rate(days.saturating_mul(DAY_HOURS))?,
            (None, Some(expression)) => parse(expression)?,
        };

        if self.window_s()? > opening.longest_window_hours() * HOUR_S {
            return Err(Error::invalid(
                "Duration must not extend into the next rotation window or the next UTC day.",
            ));
        }
        Ok(opening)
    }

    /// Returns the length of a rotation window in seconds, or 0 if no duration was given. Without a duration, a
    /// rotation begins however late it is.
    ///
    /// # Errors
    /// [`Error::Invalid`]: the duration is not `1h` to `24h`.
    pub fn window_s(&self) -> Result<u64, Error> {
        let Some(duration) = &self.duration else { return Ok(0) };
        let hours = duration.strip_suffix('h').and_then(|hours| number(hours, 1, DAY_HOURS));
        Ok(hours.ok_or_else(|| Error::invalid("Duration must be 1h to 24h."))? * HOUR_S)
    }

    /// Returns the rules that are equivalent to a period, or `None` unless the period is one or more whole
    /// hours.
    pub fn of_period(seconds: u64) -> Option<Self> {
        if seconds == 0 || !seconds.is_multiple_of(HOUR_S) {
            return None;
        }

        let hours = seconds / HOUR_S;
        Some(if hours.is_multiple_of(DAY_HOURS) {
            Self { automatically_after_days: Some(hours / DAY_HOURS), ..Self::default() }
        } else {
            Self { schedule_expression: Some(format!("rate({hours} hours)")), ..Self::default() }
        })
    }
}

impl Opening {
    /// Returns the length of the longest window that ends before both the next window and the next day.
    fn longest_window_hours(&self) -> u64 {
        match self {
            Self::Rate { hours } => DAY_HOURS.min(*hours),
            Self::Times { hours, .. } => {
                let ends = hours.iter().skip(1).chain([&DAY_HOURS]);
                hours.iter().zip(ends).map(|(begin, end)| end - begin).min().unwrap_or_default()
            }
        }
    }
}

/// For a schedule of `rate(...)`, returns when the next window opens after a rotation at `last_ms`. Both times are Unix
/// milliseconds.
pub fn next_opening_ms(hours: u64, last_ms: u64) -> u64 {
    const HOUR_MS: u64 = HOUR_S * 1_000;
    let exact_ms = last_ms.saturating_add(hours * HOUR_MS);
    let rounding_ms = if hours.is_multiple_of(DAY_HOURS) { DAY_HOURS * HOUR_MS } else { HOUR_MS };
    exact_ms - exact_ms % rounding_ms
}

fn rate(hours: u64) -> Result<Opening, Error> {
    if !(HOURS_MIN..=DAYS_MAX * DAY_HOURS).contains(&hours) {
        return Err(Error::invalid(format!(
            "A secret can be rotated every {HOURS_MIN} hours at most, and every {DAYS_MAX} days at least."
        )));
    }
    Ok(Opening::Rate { hours })
}

/// Parses a `ScheduleExpression`. AWS's six cron fields are converted to the usual five.
fn parse(expression: &str) -> Result<Opening, Error> {
    let call = expression.strip_suffix(')').and_then(|call| call.split_once('('));
    let (name, arguments) = match call {
        Some(call) if expression.len() <= EXPRESSION_BYTES_MAX => call,
        _ => ("", ""),
    };
    let arguments: Vec<&str> = arguments.split_whitespace().collect();
    // A count that is no number becomes 0, which `rate` refuses.
    let count = |text| number(text, 0, u64::from(u32::MAX)).unwrap_or_default();

    match (name, &arguments[..]) {
        ("rate", [hours, "hour" | "hours"]) => rate(count(hours)),
        ("rate", [days, "day" | "days"]) => rate(count(days) * DAY_HOURS),
        ("cron", ["0", hours, days, months, weekdays, "*"]) if (*days == "?") != (*weekdays == "?") => {
            let hours = parse_hours(hours).ok_or_else(|| {
                Error::invalid(format!(
                    "The hours of a cron() expression must be 0 to 23, and {HOURS_MIN} or more apart."
                ))
            })?;
            let weekdays = convert_weekdays(weekdays)
                .ok_or_else(|| Error::invalid("The days of the week are 1 to 7, or SUN to SAT."))?;
            let listed = hours.iter().map(u64::to_string).collect::<Vec<_>>().join(",");
            let cron = format!(
                "0 {listed} {} {} {weekdays}",
                with_range_ends(days, 31),
                with_range_ends(months, 12)
            );
            Ok(Opening::Times { cron, hours })
        }
        _ => Err(Error::invalid(
            "ScheduleExpression must be rate(N hours), rate(N days), or cron(0 HOURS DAY MONTH WEEKDAY *) with ? \
             for either DAY or WEEKDAY.",
        )),
    }
}

/// Parses a number that consists only of digits and lies between `least` and `most`.
fn number(text: &str, least: u64, most: u64) -> Option<u64> {
    let is_plain = text.bytes().all(|byte| byte.is_ascii_digit());
    text.parse().ok().filter(|number| is_plain && (least..=most).contains(number))
}

/// Parses the hours field of a cron expression: `8`, `2,14`, or `4/12` for every twelve hours from four
/// o'clock. Returns `None` if the field is malformed, or if two hours are less than `HOURS_MIN` apart.
fn parse_hours(field: &str) -> Option<Vec<u64>> {
    let hour = |text| number(text, 0, DAY_HOURS - 1);
    let mut hours: Vec<u64> = match field.split_once('/') {
        Some((first, step)) => {
            let first = if matches!(first, "" | "*") { 0 } else { hour(first)? };
            (first..DAY_HOURS).step_by(usize::try_from(number(step, 1, DAY_HOURS)?).ok()?).collect()
        }
        None => field.split(',').map(hour).collect::<Option<_>>()?,
    };

    hours.sort_unstable();
    let are_far_apart = hours.windows(2).all(|pair| pair[1] - pair[0] >= HOURS_MIN);
    are_far_apart.then_some(hours)
}

/// Spells out the end of each range that has only a start and a step, such as `1/3`.
fn with_range_ends(field: &str, last: u64) -> String {
    let item = |item: &str| match item.split_once('/') {
        Some((first, step)) if first != "*" && !first.contains('-') => format!("{first}-{last}/{step}"),
        _ => item.replace('?', "*"),
    };
    field.split(',').map(item).collect::<Vec<_>>().join(",")
}

/// Converts AWS's day-of-week field to cron's. AWS counts the days from 1, and cron from 0.
fn convert_weekdays(field: &str) -> Option<String> {
    let day = |text: &str| {
        let named = WEEKDAYS.iter().position(|name| name.eq_ignore_ascii_case(text));
        named.map(|day| day as u64).or_else(|| Some(number(text, 1, 7)? - 1))
    };

    // `L` alone is the last day of the week, `6#2` the second Friday of the month, and `6L` its last Friday.
    let item = |item: &str| match (item, item.split_once('#'), item.split_once('-')) {
        ("?" | "*", ..) => Some("*".to_owned()),
        ("L", ..) => Some("6".to_owned()),
        (_, Some((weekday, nth)), _) => Some(format!("{}#{}", day(weekday)?, number(nth, 1, 5)?)),
        (_, _, Some((first, last))) => Some(format!("{}-{}", day(first)?, day(last)?)),
        _ => match item.strip_suffix('L') {
            Some(weekday) => Some(format!("{}#L", day(weekday)?)),
            None => Some(day(item)?.to_string()),
        },
    };

    Some(field.split(',').map(item).collect::<Option<Vec<_>>>()?.join(","))
}
