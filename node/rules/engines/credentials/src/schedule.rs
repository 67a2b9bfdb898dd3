//! Schedules for rotating secrets: a fixed period, a cron expression, or AWS's rotation rules.

use conclave_api::rotation::{RotationSchedule, ScheduleRequest};
use conclave_kernel::{Context, Error};
use croner::Cron;
use croner::parser::{CronParser, Seconds, Year};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};

use crate::aws_schedule::{Opening, Rules, next_opening_ms};

const MS_PER_S: u64 = 1_000;
/// Shortest rotation window in seconds, as in Vault.
const WINDOW_S_MIN: u64 = 3_600;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Schedule {
    Period {
        seconds: u64,
    },
    /// The times of a cron expression, in UTC.
    Times {
        cron: String,
        /// A rotation that cannot begin within this many seconds of its planned time is skipped until the schedule's
        /// next time. With 0, a late rotation begins as soon as it can.
        window_s: u64,
    },
    /// The rules of AWS Secrets Manager. Stored since format 7.
    Aws(Rules),
}

impl Default for Schedule {
    fn default() -> Self {
        Self::Period { seconds: 0 }
    }
}

impl Schedule {
    /// Updates the schedule from a request. The schedule stays if the request names none.
    ///
    /// # Errors
    /// [`Error::Invalid`]: a new schedule has neither a period nor a cron expression, the request has both,
    /// or a setting is invalid.
    pub fn update(&mut self, given: &ScheduleRequest, is_new: bool) -> Result<(), Error> {
        let period = given.rotation_period.filter(|period| *period > 0);
        let times = given.rotation_schedule.clone().filter(|times| !times.is_empty());
        match (period, times) {
            (Some(_), Some(_)) => {
                return Err(Error::invalid("rotation_period and rotation_schedule exclude each other"));
            }
            (Some(seconds), None) => *self = Self::Period { seconds },
            (None, Some(cron)) => {
                parse(&cron)?;
                *self = Self::Times { cron, window_s: 0 };
            }
            (None, None) if is_new => {
                return Err(Error::invalid(
                    "rotation_period or rotation_schedule is required to create static accounts",
                ));
            }
            (None, None) => {}
        }

        match (self, given.rotation_window) {
            (_, None | Some(0)) => Ok(()),
            (Self::Period { .. } | Self::Aws(_), Some(_)) => {
                Err(Error::invalid("rotation_window needs a rotation_schedule"))
            }
            (Self::Times { .. }, Some(window)) if window < WINDOW_S_MIN => {
                Err(Error::invalid(format!("rotation_window must be {WINDOW_S_MIN} seconds or more")))
            }
            (Self::Times { window_s, .. }, Some(window)) => {
                *window_s = window;
                Ok(())
            }
        }
    }

    /// Builds a schedule from AWS's rotation rules.
    ///
    /// # Errors
    /// [`Error::Invalid`]: AWS would refuse the rules, or they match no future time.
    pub fn of_rules(ctx: &Context<'_>, rules: Rules) -> Result<Self, Error> {
        rules.opening()?;
        let schedule = Self::Aws(rules);
        match schedule.next_ms(ctx, ctx.now_ms) {
            Ok(_) => Ok(schedule),
            Err(_) => {
                Err(Error::invalid("The days and months of ScheduleExpression name no date in the future."))
            }
        }
    }

    /// Returns the seconds between two rotations, if the schedule is a period or a rate.
    pub fn period_s(&self) -> Option<u64> {
        match self {
            Self::Period { seconds: 0 } | Self::Times { .. } => None,
            Self::Period { seconds } => Some(*seconds),
            Self::Aws(rules) => match rules.opening() {
                Ok(Opening::Rate { hours }) => Some(hours * 3_600),
                _ => None,
            },
        }
    }

    /// Converts the schedule to AWS's rules. Returns `None` for a cron schedule, and for a period that is not
    /// whole hours.
    pub fn to_rules(&self) -> Option<Rules> {
        match self {
            Self::Period { seconds } => Rules::of_period(*seconds),
            Self::Times { .. } => None,
            Self::Aws(rules) => Some(rules.clone()),
        }
    }

    /// Returns the schedule under the field names that a request uses.
    pub fn to_response(&self) -> RotationSchedule {
        match self {
            Self::Period { seconds } => {
                RotationSchedule { rotation_period: Some(*seconds), ..RotationSchedule::default() }
            }
            Self::Times { cron, window_s } => RotationSchedule {
                rotation_period: None,
                rotation_schedule: Some(cron.clone()),
                rotation_window: (*window_s > 0).then_some(*window_s),
            },
            Self::Aws(rules) => {
                let window_s = rules.window_s().unwrap_or_default();
                match rules.opening() {
                    Ok(Opening::Rate { hours }) => Self::Period { seconds: hours * 3_600 }.to_response(),
                    Ok(Opening::Times { cron, .. }) => Self::Times { cron, window_s }.to_response(),
                    Err(_) => RotationSchedule::default(),
                }
            }
        }
    }

    /// Returns the time of the first rotation after `last_ms`. Both are Unix milliseconds of the cluster's
    /// time.
    ///
    /// # Errors
    /// [`Error::Invalid`]: the schedule matches no later time.
    pub fn next_ms(&self, ctx: &Context<'_>, last_ms: u64) -> Result<u64, Error> {
        // Schedules refer to the wall clock, and the cluster's time may be ahead of the wall clock.
        let ahead_ms = ctx.now_ms.saturating_sub(ctx.agreed_ms);
        let cron = match self {
            Self::Period { seconds } => return Ok(last_ms.saturating_add(seconds.saturating_mul(MS_PER_S))),
            Self::Times { cron, .. } => parse(cron)?,
            Self::Aws(rules) => match rules.opening()? {
                Opening::Rate { hours } => {
                    return Ok(
                        next_opening_ms(hours, last_ms.saturating_sub(ahead_ms)).saturating_add(ahead_ms)
                    );
                }
                Opening::Times { cron, .. } => parse(&cron)?,
            },
        };

        let from = i64::try_from(last_ms.saturating_sub(ahead_ms)).ok();
        let from = from.and_then(|from| Timestamp::from_millisecond(from).ok()).unwrap_or(Timestamp::MAX);
        let next = cron.find_next_occurrence(&from.to_zoned_datetime(TimeZone::UTC), false);
        let next = next.map_err(|_| Error::invalid("rotation_schedule names no time in the future"))?;
        Ok(u64::try_from(next.timestamp().as_millisecond()).unwrap_or_default().saturating_add(ahead_ms))
    }

    /// Whether a rotation that was planned for `planned_ms` is still within its window.
    pub fn is_open(&self, planned_ms: u64, now_ms: u64) -> bool {
        let window_s = match self {
            Self::Period { .. } => 0,
            Self::Times { window_s, .. } => *window_s,
            Self::Aws(rules) => rules.window_s().unwrap_or_default(),
        };
        window_s == 0 || now_ms <= planned_ms.saturating_add(window_s * MS_PER_S)
    }
}

fn parse(cron: &str) -> Result<Cron, Error> {
    let parser = CronParser::builder().seconds(Seconds::Disallowed).year(Year::Disallowed).build();
    parser.parse(cron).map_err(|error| {
        Error::invalid(format!(
            "rotation_schedule must have five fields, such as \"30 2 * * SAT\" for Saturdays at half past two in UTC: {error}"
        ))
    })
}
