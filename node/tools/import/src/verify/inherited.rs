//! Compares the settings that mounts inherit from their server's configuration file: lifetimes, and the
//! lockout of users. They are not stored, so no import brings them.

use std::collections::BTreeSet;

use conclave_client::Request;
use conclave_proto::duration::format_short_s;
use conclave_schema::Response;
use serde_json::Value;

use super::findings::{Finding, Verdict, expect};
use super::servers::Servers;
use crate::json::{is_empty, lenient};
use crate::responses::MountEntry;

/// `sys/` cannot be tuned, so it shows the server's own lifetimes.
const SERVER_LIFETIMES: &str = "sys/mounts/sys/tune";
const CONFIGURATION: &str = "sys/config/state/sanitized";
const LIFETIMES: [&str; 2] = ["default_lease_ttl", "max_lease_ttl"];
/// The types of mounts that issue nothing with a lifetime.
const WITHOUT_LIFETIMES: [&str; 6] = ["identity", "kv", "kv-v2", "system", "totp", "transit"];
/// The settings of a `user_lockout` block, each with its name in the settings of a mount.
const LOCKOUT: [(&str, &str); 4] = [
    ("lockout_threshold", "user_lockout_threshold"),
    ("lockout_duration", "user_lockout_duration"),
    ("lockout_counter_reset", "user_lockout_counter_reset_duration"),
    ("disable_lockout", "user_lockout_disable"),
];
/// The defaults of Vault, OpenBao and this server for a `user_lockout` block.
const THRESHOLD_DEFAULT: i64 = 5;
const LOCKOUT_DEFAULT_S: i64 = 15 * 60;
const NS_PER_S: i64 = 1_000_000_000;

/// A server's configuration file, as `sys/config/state/sanitized` shows it.
#[derive(Response)]
struct Configuration {
    user_lockout_configs: Vec<Value>,
}

#[derive(Response)]
struct LockoutBlock {
    /// The login method, or `all`.
    #[api(rename = "type")]
    label: String,
}

/// The settings that at least one of the compared mounts leaves to its server.
#[derive(Default)]
pub struct Inherited {
    lifetimes: BTreeSet<&'static str>,
    /// Pairs of a login method and a setting of its lockout.
    lockouts: BTreeSet<(String, &'static str)>,
}

impl Inherited {
    /// Adds the settings that a mount of the source does not set. `kind` is the mount's type, with the prefix
    /// `auth/` for a login method.
    pub fn add(&mut self, kind: &str, mount: &MountEntry) {
        let config = &mount.config;
        if !WITHOUT_LIFETIMES.contains(&kind) {
            self.lifetimes.extend(LIFETIMES.into_iter().filter(|name| is_empty(&config[*name])));
        }

        if let Some(method @ ("userpass" | "ldap")) = kind.strip_prefix("auth/") {
            for (name, in_mount) in LOCKOUT {
                if is_empty(&config["user_lockout_config"][in_mount]) {
                    self.lockouts.insert((method.to_owned(), name));
                }
            }
        }
    }

    /// Returns the name of each inherited setting, with the result of its comparison.
    pub async fn compare(&self, servers: &Servers) -> Vec<(String, Verdict)> {
        let mut verdicts = self.compare_lifetimes(servers).await;
        verdicts.extend(self.compare_lockouts(servers).await);
        verdicts
    }

    async fn compare_lifetimes(&self, servers: &Servers) -> Vec<(String, Verdict)> {
        if self.lifetimes.is_empty() {
            return Vec::new();
        }
        let (source, target) = match servers.both(Request::get(SERVER_LIFETIMES)).await {
            Ok(responses) => responses,
            Err(finding) => return vec![(SERVER_LIFETIMES.to_owned(), Err(finding.required()))],
        };

        let mut verdicts = Vec::new();
        for name in self.lifetimes.iter().copied() {
            let [there, here] =
                [&source, &target].map(|tune| duration(tune[name].as_i64().unwrap_or_default()));
            verdicts.push((name.to_owned(), same(&there, &here, &format!("{name} = {there}"))));
        }
        verdicts
    }

    async fn compare_lockouts(&self, servers: &Servers) -> Vec<(String, Verdict)> {
        if self.lockouts.is_empty() {
            return Vec::new();
        }
        let (source, target) = match servers.both(Request::get(CONFIGURATION)).await {
            Ok(responses) => responses,
            Err(finding @ Finding::Fatal(_)) => return vec![(CONFIGURATION.to_owned(), Err(finding))],
            // No token of a namespace may read the configuration, so this must not fail the comparison.
            Err(_) => {
                let note =
                    format!("it was not compared, because {CONFIGURATION} cannot be read: check it by hand");
                return vec![("user_lockout".to_owned(), Err(Finding::Note(note)))];
            }
        };

        let mut verdicts = Vec::new();
        for (method, name) in &self.lockouts {
            let [there, here] = [&source, &target].map(|configuration| lockout(configuration, method, name));
            let block = format!("user_lockout \"{method}\" {{ {name} = {there} }}");
            verdicts.push((format!("{name} of {method}"), same(&there, &here, &block)));
        }
        verdicts
    }
}

/// Compares a setting's values. `remedy` is the line of a configuration file that has the source's value.
fn same(there: &str, here: &str, remedy: &str) -> Verdict {
    let reason = format!(
        "mounts inherit {there} from the other server, and {here} here: set {remedy} in the configuration file of every node"
    );
    expect(there == here, &reason)
}

/// Formats a duration as a value of a configuration file.
fn duration(seconds: i64) -> String {
    format!("\"{}\"", format_short_s(seconds))
}

/// Returns the value that a server has for a setting of a login method's lockout, as in a configuration file.
fn lockout(configuration: &Value, method: &str, name: &str) -> String {
    let blocks = lenient::<Configuration>(configuration).user_lockout_configs;
    let block = [method, "all"]
        .into_iter()
        .find_map(|label| blocks.iter().find(|block| lenient::<LockoutBlock>(block).label == label));
    let value = block.map(|block| block[name].clone()).unwrap_or_default();

    let number = value.as_i64().filter(|number| *number > 0);
    match name {
        "disable_lockout" => (value == true).to_string(),
        "lockout_threshold" => number.unwrap_or(THRESHOLD_DEFAULT).to_string(),
        _ => duration(number.map_or(LOCKOUT_DEFAULT_S, |ns| ns / NS_PER_S)),
    }
}
