//! The setting that arms fail points: where it is read from, and which values are valid.

use crate::points::POINTS;

/// The variable with points and their actions.
pub const SETTING: &str = "FAILPOINTS";
/// The variable with the path of a file that contains the same setting, and may change at any time.
pub const FILE: &str = "FAILPOINTS_FILE";

/// The value of [`SETTING`] or the content of the file is invalid. A server must not start with it, because
/// a harness would wait for a point that is never hit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BadSetting(String);

impl BadSetting {
    #[cfg(feature = "fail-points")]
    pub(crate) fn new(message: &str) -> Self {
        Self(message.to_owned())
    }
}

impl std::fmt::Display for BadSetting {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "FAILPOINTS: {}", self.0)
    }
}

impl std::error::Error for BadSetting {}

/// Checks that all points in a setting (`name=actions;name=actions`) exist.
pub fn check(setting: &str) -> Result<(), BadSetting> {
    for part in parts(setting) {
        let Some((name, _)) = part.split_once('=') else {
            return Err(BadSetting(format!("`{part}` is not name=actions")));
        };
        if !POINTS.iter().any(|row| row.name == name.trim()) {
            let names: Vec<&str> = POINTS.iter().map(|row| row.name).collect();
            return Err(BadSetting(format!(
                "unknown fail point `{name}`. Valid names: {}",
                names.join(", ")
            )));
        }
    }
    Ok(())
}

pub(crate) fn parts(setting: &str) -> impl Iterator<Item = &str> {
    setting.split(';').map(str::trim).filter(|part| !part.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_with_an_unknown_point_is_refused() {
        assert_eq!(check(""), Ok(()));
        assert_eq!(check("log-synced=2*off->1*return(abort); vote-written=pause"), Ok(()));
        for bad in ["log-sinked=off", "log-synced"] {
            let refusal = check(bad).unwrap_err().to_string();
            assert!(refusal.contains(bad.split('=').next().unwrap()), "{refusal}");
        }
    }
}
