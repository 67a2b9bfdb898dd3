//! When secrets are replaced: after a period, at times as cron has them, or by AWS's rules.

use conclave_api::rotation::{RotationSchedule, ScheduleRequest};
use conclave_kernel::{Context, Error};
use croner::Cron;
use croner::parser::{CronParser, Seconds, Year};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};

use crate::aws_schedule::{Opening, Rules, next_of_rate};

const MS_PER_S: u64 = 1_000;
/// Shortest window, in seconds, as Vault has it.
const WINDOW_S_MIN: u64 = 3_600;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Schedule {
    Period {
        seconds: u64,
    },
    /// In UTC.
    Times {
        cron: String,
        /// A rotation that could not begin so soon after its time waits for the next; 0: it begins as soon as it can.
        window_s: u64,
    },
    /// Since format 7.
    Aws(Rules),
}

impl Default for Schedule {
    fn default() -> Self {
        Self::Period { seconds: 0 }
    }
}

impl Schedule {
    /// Takes the schedule from a request; what it leaves out stays.
    ///
    /// # Errors
    /// [`Error::Invalid`]: there is none, there are two, or it cannot be read.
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

    /// # Errors
    /// [`Error::Invalid`]: AWS would refuse the rules, or they name no time.
    pub fn of_rules(ctx: &Context<'_>, rules: Rules) -> Result<Self, Error> {
        rules.opening()?;
        let schedule = Self::Aws(rules);
        match schedule.next_ms(ctx, ctx.now_ms) {
            Ok(_) => Ok(schedule),
            Err(_) => {
                Err(Error::invalid("The days and months of ScheduleExpression name no date that comes."))
            }
        }
    }

    /// The time from one rotation to the next, if that is what the schedule says.
    pub fn period_s(&self) -> Option<u64> {
        match self {
            Self::Period { seconds } => Some(*seconds).filter(|seconds| *seconds > 0),
            Self::Times { .. } => None,
            Self::Aws(rules) => match rules.opening() {
                Ok(Opening::Rate { hours }) => Some(hours * 3_600),
                _ => None,
            },
        }
    }

    /// The schedule in AWS's words, if it has any for it.
    pub fn to_rules(&self) -> Option<Rules> {
        match self {
            Self::Period { seconds } => Rules::of_period(*seconds),
            Self::Times { .. } => None,
            Self::Aws(rules) => Some(rules.clone()),
        }
    }

    /// The settings, under the names that a request has them by.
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

    /// The next time after `last_ms`, in Unix milliseconds of the cluster's time, as that.
    ///
    /// # Errors
    /// [`Error::Invalid`]: it has no time any more.
    pub fn next_ms(&self, ctx: &Context<'_>, last_ms: u64) -> Result<u64, Error> {
        // People mean their clocks, which the cluster's time may be ahead of.
        let ahead_ms = ctx.now_ms.saturating_sub(ctx.agreed_ms);
        let cron = match self {
            Self::Period { seconds } => return Ok(last_ms.saturating_add(seconds.saturating_mul(MS_PER_S))),
            Self::Times { cron, .. } => parse(cron)?,
            Self::Aws(rules) => match rules.opening()? {
                Opening::Rate { hours } => {
                    return Ok(next_of_rate(hours, last_ms.saturating_sub(ahead_ms)).saturating_add(ahead_ms));
                }
                Opening::Times { cron, .. } => parse(&cron)?,
            },
        };
        let from = i64::try_from(last_ms.saturating_sub(ahead_ms)).ok();
        let from = from.and_then(|from| Timestamp::from_millisecond(from).ok()).unwrap_or(Timestamp::MAX);
        let next = cron.find_next_occurrence(&from.to_zoned_datetime(TimeZone::UTC), false);
        let next = next.map_err(|_| Error::invalid("rotation_schedule names no time that comes"))?;
        Ok(u64::try_from(next.timestamp().as_millisecond()).unwrap_or_default().saturating_add(ahead_ms))
    }

    /// Whether a rotation that was planned for this time may begin now.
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
