//! Creates the secrets engines and login methods that the clients work with.

use conclave_oracle::location::{FLEETING, PLAIN};
use reqwest::Method;
use serde_json::json;

use super::rights::{HELD, LOCK_MS, LOCK_THRESHOLD, enable_codes, locks};
use super::{LASTS_MS, certificates, custodian, mover};
use crate::cluster::Api;

/// How long wrong passwords are counted: longer than any run.
const COUNTED: &str = "24h";
const MS_PER_S: u64 = 1_000;

/// Creates a mount for each kind of secret that clients work with, and the login methods.
pub async fn create_mounts(api: &Api) -> anyhow::Result<()> {
    let fleeting = format!("{FLEETING}{LASTS_MS}");
    for (path, version) in [("secret", "2"), (PLAIN, "1"), (&fleeting, "2"), (mover::MOUNT, "2")] {
        let body = json!({"type": "kv", "options": {"version": version}});
        api.call(Method::POST, &format!("sys/mounts/{path}"), Some(&body)).await?;
    }

    // The trash keeps its contents for longer than all clock jumps together.
    api.call(Method::POST, "sys/trash/config", Some(&json!({"retention": "8760h"}))).await?;
    api.call(Method::POST, "sys/mounts/transit", Some(&json!({"type": "transit"}))).await?;
    let body = json!({"delete_version_after": format!("{LASTS_MS}ms")});
    api.call(Method::POST, &format!("{fleeting}/config"), Some(&body)).await?;

    certificates::create_issuer(api).await?;
    custodian::enable_logins(api).await?;
    enable_logins(api).await
}

/// Sets up the logins of the access clients, with a low lockout threshold and a short lockout, and writes the
/// secret that tokens are tried on.
async fn enable_logins(api: &Api) -> anyhow::Result<()> {
    let mount = format!("sys/auth/{}", locks());
    api.call(Method::POST, &mount, Some(&json!({"type": "userpass"}))).await?;

    let lockout = json!({
        "lockout_threshold": LOCK_THRESHOLD.to_string(),
        "lockout_duration": format!("{}s", LOCK_MS / MS_PER_S),
        "lockout_counter_reset_duration": COUNTED,
    });
    let tuned = json!({ "user_lockout_config": lockout });
    api.call(Method::POST, &format!("{mount}/tune"), Some(&tuned)).await?;

    api.call(Method::POST, HELD, Some(&json!({"data": {"value": 0}}))).await?;
    enable_codes(api).await
}
