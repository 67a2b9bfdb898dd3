//! `conclave secrets`: manages the mounts of secrets engines.

use std::time::Duration;

use clap::{Args, Subcommand};
use conclave_api::system::{
    MigrationStatus, MountConfigRequest, MountRequest, Mounts, RemountRequest, RemountResponse,
    RemountStatus, TuneRequest,
};
use conclave_client::{Client, Request};
use conclave_proto::duration::format_short_s;
use conclave_schema::{Deferred, Encode, OneOf, Response as _};
use conclave_toolkit::failure::Failure;
use conclave_toolkit::mount::{Location, Version};
use serde_json::Value;

use super::trimmed;
use crate::command::common::change;
use crate::command::common::deletion::Deletion;
use crate::command::kv::delete;
use crate::input;
use crate::output::{Report, table, value};

/// Interval and maximum number of requests for the status of a move.
const MOVE_POLL_INTERVAL: Duration = Duration::from_millis(500);
const MOVE_POLLS_MAX: usize = 600;

#[derive(Subcommand)]
pub enum Secrets {
    /// List the secrets engines and where they are mounted
    List {
        /// Show all settings
        #[arg(long)]
        detailed: bool,
    },
    /// Mount a secrets engine
    Enable(Enable),
    /// Unmount a secrets engine, revoke its leases, and move its secrets to the trash
    Disable {
        /// Where the engine is mounted, such as secret/
        path: String,
        #[command(flatten)]
        deletion: Deletion,
    },
    /// Change a secrets engine's settings
    Tune(Tune),
    /// Move a secrets engine to another path with its secrets, and revoke its leases
    Move {
        /// Where the engine is mounted
        source: String,
        /// The new path
        destination: String,
    },
}

#[derive(Args)]
pub struct Enable {
    /// Where to mount it [default: the type]
    #[arg(long)]
    path: Option<String>,
    /// The engine, such as kv or kv-v2
    #[arg(value_name = "TYPE")]
    engine: String,
    #[command(flatten)]
    settings: Settings,
    #[command(flatten)]
    compatibility: CompatibilityFlags,
}

#[derive(Args)]
pub struct Tune {
    /// Where the engine is mounted, such as secret/
    path: String,
    #[command(flatten)]
    settings: Settings,
}

#[derive(Args)]
pub(super) struct Settings {
    #[arg(long)]
    /// Human-readable description of the mount
    description: Option<String>,
    /// The engine's version
    #[arg(long, value_name = "NUMBER")]
    version: Option<u64>,
    /// Option of the engine; can be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    options: Vec<String>,
    /// Default lifetime of leases
    #[arg(long, value_name = "DURATION")]
    default_lease_ttl: Option<String>,
    /// Maximum lifetime of leases
    #[arg(long, value_name = "DURATION")]
    max_lease_ttl: Option<String>,
    /// Whether the mount is listed without authentication: hidden (no) or unauth (yes)
    #[arg(long, value_name = "WHO")]
    listing_visibility: Option<String>,
    /// Request field that audit logs show in plain text instead of hashed; can be repeated, or empty for none
    #[arg(long, value_name = "NAME")]
    audit_non_hmac_request_keys: Vec<String>,
    /// Response field that audit logs show in plain text instead of hashed; can be repeated, or
    /// empty for none
    #[arg(long, value_name = "NAME")]
    audit_non_hmac_response_keys: Vec<String>,
    /// Request header to pass through; stored for compatibility with Vault, and not needed here
    #[arg(long, value_name = "NAME")]
    passthrough_request_headers: Vec<String>,
    /// Response header to allow; stored for compatibility with Vault, and not needed here
    #[arg(long, value_name = "NAME")]
    allowed_response_headers: Vec<String>,
}

/// Flags for a new mount that exist only because scripts for Vault pass them.
#[derive(Args)]
pub(super) struct CompatibilityFlags {
    /// Stored, without an effect: every mount is on all nodes
    #[arg(long)]
    local: bool,
    /// Stored, without an effect: the cluster's keys encrypt every mount
    #[arg(long)]
    seal_wrap: bool,
    /// No read is ever answered from an outdated cache
    #[arg(long = "force-no-cache", hide = true)]
    _force_no_cache: bool,
    /// The type, if TYPE is `plugin`
    #[arg(long, hide = true)]
    plugin_name: Option<String>,
}

impl CompatibilityFlags {
    /// Replaces the type `plugin` by the value of `-plugin-name`, which is Vault's older way to name a type.
    pub(super) fn resolve_type(&self, given: &mut String) {
        if given == "plugin"
            && let Some(name) = &self.plugin_name
        {
            given.clone_from(name);
        }
    }

    /// Builds the request for a new mount with these flags.
    pub(super) fn request(&self, mount_type: &str, settings: TuneRequest) -> MountRequest {
        MountRequest {
            r#type: mount_type.to_owned(),
            description: settings.description.unwrap_or_default(),
            config: settings.config,
            options: settings.options,
            local: self.local,
            seal_wrap: self.seal_wrap,
            ..MountRequest::default()
        }
    }
}

pub async fn run(secrets: Secrets, client: &Client) -> Result<Report, Failure> {
    match secrets {
        Secrets::List { detailed } => list("sys/mounts", detailed, client).await,
        Secrets::Enable(mut args) => {
            args.compatibility.resolve_type(&mut args.engine);
            let path = trimmed(args.path.as_deref().unwrap_or(&args.engine)).to_owned();
            let body = args.body()?;
            client.send(Request::post(format!("sys/mounts/{path}"), body)).await?;
            Ok(Report::done(format!("Success! Enabled the {} secrets engine at: {path}/", args.engine)))
        }
        Secrets::Disable { path, deletion } => disable(trimmed(&path), &deletion, client).await,
        Secrets::Tune(args) => {
            let path = trimmed(&args.path);
            let body = args.settings.request()?.to_body();
            let request = Request::post(format!("sys/mounts/{path}/tune"), body);
            let answer = change::send(client, request).await?;
            let done = format!("Success! Tuned the secrets engine at: {path}/");
            Ok(change::report(&answer, &done, &format!("Nothing changed at: {path}/")))
        }
        Secrets::Move { source, destination } => {
            let from = trimmed(&source);
            let to = trimmed(&destination);
            relocate(from, to, format!("Success! Moved the secrets engine {from}/ to {to}/"), client).await
        }
    }
}

async fn disable(path: &str, deletion: &Deletion, client: &Client) -> Result<Report, Failure> {
    deletion.confirm_disable(path, client).await?;
    let answer = change::send(client, deletion.request(format!("sys/mounts/{path}"))).await?;
    if !change::changed_nothing(&answer) {
        return Ok(change::done(
            &answer,
            &format!("Success! Disabled the secrets engine (if it existed) at: {path}/"),
        ));
    }

    let mut message = format!("Nothing was disabled: no secrets engine is mounted at {path}/");
    if let Ok(location) = Location::find(client, None, path).await {
        message.push_str(&format!(", which lies in the mount {}/", location.at("").shown()));
        let command = if location.version() == Version::Two { "kv metadata delete" } else { "kv delete" };
        if let Some(folder) = delete::describe_folder(&location, Some(command), client).await {
            message.push_str(&format!("\n{folder}"));
        }
    }
    Ok(change::unchanged(&answer, &message))
}

pub(super) async fn list(path: &str, detailed: bool, client: &Client) -> Result<Report, Failure> {
    let answer = client.send(Request::get(path)).await?;
    let mounts = Mounts::from_json(answer.data())?;
    Ok(Report::new(if detailed { detailed_mounts(&mounts) } else { short_mounts(&mounts) }, answer.data()))
}

fn text(member: &impl Encode) -> String {
    value::cell("", &member.to_json())
}

fn short_mounts(mounts: &Mounts) -> String {
    let rows: Vec<_> = mounts
        .iter()
        .map(|(path, mount)| {
            [path.clone(), text(&mount.r#type), text(&mount.accessor), text(&mount.description)]
        })
        .collect();
    table::columns(["Path", "Type", "Accessor", "Description"], &rows)
}

fn detailed_mounts(mounts: &Mounts) -> String {
    let ttl = |seconds: u64| match i64::try_from(seconds) {
        Err(_) | Ok(0) => "system".to_owned(),
        Ok(seconds) => format_short_s(seconds),
    };
    let rows: Vec<_> = mounts
        .iter()
        .map(|(path, mount)| {
            let options = mount.options.as_ref().map_or_else(|| "map[]".to_owned(), text);
            let replication = if mount.local { "local" } else { "replicated" };
            [
                path.clone(),
                text(&mount.r#type),
                text(&mount.accessor),
                ttl(mount.config.settings.default_lease_ttl),
                ttl(mount.config.settings.max_lease_ttl),
                replication.to_owned(),
                options,
                text(&mount.description),
                text(&mount.uuid),
            ]
        })
        .collect();

    let headings = [
        "Path",
        "Plugin",
        "Accessor",
        "Default TTL",
        "Max TTL",
        "Replication",
        "Options",
        "Description",
        "UUID",
    ];
    table::columns(headings, &rows)
}

impl Enable {
    fn body(&self) -> Result<Value, Failure> {
        let (engine, version) = match self.engine.as_str() {
            "kv-v1" => ("kv", Some("1")),
            "kv-v2" => ("kv", Some("2")),
            other => (other, None),
        };

        let mut request = self.compatibility.request(engine, self.settings.request()?);
        if let Some(version) = version
            && self.settings.version.is_none()
        {
            request.options.insert("version".to_owned(), version.to_owned());
        }
        Ok(request.to_body())
    }
}

impl Settings {
    pub(super) fn request(&self) -> Result<TuneRequest, Failure> {
        let mut options = input::pairs(&self.options)?;
        if let Some(version) = self.version {
            options.insert("version".to_owned(), version.to_string());
        }
        // A flag with an empty value clears the list.
        let list = |names: &[String]| {
            (!names.is_empty()).then(|| names.iter().filter(|name| !name.is_empty()).cloned().collect())
        };

        let config = MountConfigRequest {
            default_lease_ttl: Deferred::from_flag(self.default_lease_ttl.clone()),
            max_lease_ttl: Deferred::from_flag(self.max_lease_ttl.clone()),
            listing_visibility: self.listing_visibility.as_deref().map(OneOf::from_text),
            audit_non_hmac_request_keys: list(&self.audit_non_hmac_request_keys),
            audit_non_hmac_response_keys: list(&self.audit_non_hmac_response_keys),
            passthrough_request_headers: list(&self.passthrough_request_headers),
            allowed_response_headers: list(&self.allowed_response_headers),
            ..MountConfigRequest::default()
        };
        Ok(TuneRequest { description: self.description.clone(), options, config })
    }
}

/// Moves a mount, and waits until the move is complete.
pub(super) async fn relocate(
    from: &str,
    to: &str,
    success: String,
    client: &Client,
) -> Result<Report, Failure> {
    let request = RemountRequest { from: from.to_owned(), to: to.to_owned() };
    let answer = change::send(client, Request::post("sys/remount", request.to_body())).await?;
    let id = RemountResponse::from_json(answer.data())?.migration_id;
    if !id.is_empty() {
        wait_for_move(&id, client).await?;
    }

    let mut report = Report::done(success);
    // Skip the first warning, which only announces the move. Vault sends such a warning too.
    answer.warnings().into_iter().skip(1).for_each(|warning| report.warn(warning));
    Ok(report)
}

async fn wait_for_move(id: &str, client: &Client) -> Result<(), Failure> {
    for _ in 0..MOVE_POLLS_MAX {
        let answer = client.send(Request::get(format!("sys/remount/status/{id}"))).await?;
        match RemountStatus::from_json(answer.data())?.migration_info.status.known() {
            Some(MigrationStatus::Success) => return Ok(()),
            Some(MigrationStatus::Failure) => {
                return Err(Failure::refused(format!(
                    "the move {id} failed: see the server's log for the cause"
                )));
            }
            _ => tokio::time::sleep(MOVE_POLL_INTERVAL).await,
        }
    }
    Err(Failure::local(format!("the move {id} is still in progress: see sys/remount/status/{id}")))
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;
    use serde_json::json;

    use super::*;

    #[derive(clap::Parser)]
    struct EnableLine {
        #[command(flatten)]
        enable: Enable,
    }

    fn check(line: &str, expect: Value) {
        let line = EnableLine::try_parse_from(format!("enable {line}").split_whitespace()).unwrap();
        assert_eq!(line.enable.body().unwrap(), expect);
    }

    #[test]
    fn only_settings_that_were_named_are_sent() {
        check("kv", json!({"type": "kv"}));
        check("--version=2 kv", json!({"type": "kv", "options": {"version": "2"}}));
        check(
            "--local --allowed-response-headers=Link --allowed-response-headers=Location pki",
            json!({"type": "pki", "local": true, "config": {"allowed_response_headers": ["Link", "Location"]}}),
        );
        check("kv-v2", json!({"type": "kv", "options": {"version": "2"}}));
        check(
            "--description=d --max-lease-ttl=30m --options=a=b kv-v1",
            json!({"type": "kv", "description": "d", "config": {"max_lease_ttl": "30m"},
                "options": {"a": "b", "version": "1"}}),
        );
    }

    #[test]
    fn mounts_are_listed_by_path() {
        let mounts = json!({
            "sys/": {"type": "system", "accessor": "system_1", "description": "system endpoints"},
            "secret/": {"type": "kv", "accessor": "kv_1", "description": "", "options": {"version": "2"},
                "config": {"default_lease_ttl": 0, "max_lease_ttl": 1800}, "local": false, "uuid": "u"},
        });
        let mounts = Mounts::from_json(&mounts).unwrap();
        let expect = "\
Path       Type      Accessor    Description
----       ----      --------    -----------
secret/    kv        kv_1        n/a
sys/       system    system_1    system endpoints
";
        assert_eq!(short_mounts(&mounts), expect);
        let detailed = detailed_mounts(&mounts);
        let row: Vec<_> = detailed.lines().nth(2).unwrap().split_whitespace().collect();
        assert_eq!(
            row,
            ["secret/", "kv", "kv_1", "system", "30m", "replicated", "map[version:2]", "n/a", "u"]
        );
    }
}
