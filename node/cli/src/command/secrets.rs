//! `conclave secrets`: manages the mounts of secrets engines.

use std::time::Duration;

use clap::{Args, Subcommand};
use conclave_client::{Client, Request};
use conclave_proto::duration::format_short_s;
use conclave_toolkit::failure::Failure;
use conclave_toolkit::json::object;
use conclave_toolkit::mount::{Location, Version};
use serde_json::{Map, Value, json};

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
    /// Move a secrets engine to another path, with its secrets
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
    marks: Marks,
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
    /// Header of requests, as Vault's scripts name it; stored, and not needed here
    #[arg(long, value_name = "NAME")]
    passthrough_request_headers: Vec<String>,
    /// Header of responses, as Vault's scripts name it; stored, and not needed here
    #[arg(long, value_name = "NAME")]
    allowed_response_headers: Vec<String>,
}

/// Flags of a new mount that Vault's scripts have.
#[derive(Args)]
pub(super) struct Marks {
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

impl Marks {
    pub(super) fn resolve_type(&self, given: &mut String) {
        if let Some(name) = self.plugin_name.as_ref().filter(|_| given == "plugin") {
            given.clone_from(name);
        }
    }

    pub(super) fn members(&self) -> impl Iterator<Item = (String, Value)> {
        let all = [("local", self.local), ("seal_wrap", self.seal_wrap)];
        all.into_iter().filter(|(_, is_set)| *is_set).map(|(name, _)| (name.to_owned(), json!(true)))
    }
}

pub async fn run(secrets: Secrets, client: &Client) -> Result<Report, Failure> {
    match secrets {
        Secrets::List { detailed } => list(detailed, client).await,
        Secrets::Enable(mut args) => {
            args.marks.resolve_type(&mut args.engine);
            let path = trimmed(args.path.as_deref().unwrap_or(&args.engine)).to_owned();
            let body = args.body()?;
            client.send(Request::post(format!("sys/mounts/{path}"), body)).await?;
            Ok(Report::done(format!("Success! Enabled the {} secrets engine at: {path}/", args.engine)))
        }
        Secrets::Disable { path, deletion } => disable(trimmed(&path), &deletion, client).await,
        Secrets::Tune(args) => {
            let path = trimmed(&args.path);
            let mut body = args.settings.config();
            args.settings.describe(&mut body)?;
            let request = Request::post(format!("sys/mounts/{path}/tune"), Value::Object(body));
            let done = format!("Success! Tuned the secrets engine at: {path}/");
            Ok(change::report(
                &change::send(client, request).await?,
                &done,
                &format!("Nothing changed at: {path}/"),
            ))
        }
        Secrets::Move { source, destination } => {
            let (from, to) = (trimmed(&source), trimmed(&destination));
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

async fn list(detailed: bool, client: &Client) -> Result<Report, Failure> {
    let answer = client.send(Request::get("sys/mounts")).await?;
    let mounts = answer.data();
    Ok(Report::new(if detailed { detailed_mounts(mounts) } else { short_mounts(mounts) }, mounts))
}

fn text(value: &Value) -> String {
    value::cell("", value)
}

pub(super) fn short_mounts(mounts: &Value) -> String {
    let rows: Vec<_> = object(mounts)
        .iter()
        .map(|(path, mount)| {
            [path.clone(), text(&mount["type"]), text(&mount["accessor"]), text(&mount["description"])]
        })
        .collect();
    table::columns(["Path", "Type", "Accessor", "Description"], &rows)
}

pub(super) fn detailed_mounts(mounts: &Value) -> String {
    let ttl = |mount: &Value, name: &str| match mount["config"][name].as_i64() {
        None | Some(0) => "system".to_owned(),
        Some(seconds) => format_short_s(seconds),
    };
    let rows: Vec<_> = object(mounts)
        .iter()
        .map(|(path, mount)| {
            let options =
                if mount["options"].is_null() { "map[]".to_owned() } else { text(&mount["options"]) };
            let replication = if mount["local"] == true { "local" } else { "replicated" };
            [
                path.clone(),
                text(&mount["type"]),
                text(&mount["accessor"]),
                ttl(mount, "default_lease_ttl"),
                ttl(mount, "max_lease_ttl"),
                replication.to_owned(),
                options,
                text(&mount["description"]),
                text(&mount["uuid"]),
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
        let mut body = Map::from_iter(self.marks.members());
        let (engine, version) = match self.engine.as_str() {
            "kv-v1" => ("kv", Some("1")),
            "kv-v2" => ("kv", Some("2")),
            other => (other, None),
        };
        body.insert("type".to_owned(), json!(engine));
        self.settings.describe(&mut body)?;
        if let (Some(version), None) = (version, self.settings.version) {
            let options = body.entry("options").or_insert_with(|| json!({}));
            if let Some(options) = options.as_object_mut() {
                options.insert("version".to_owned(), json!(version));
            }
        }
        let config = self.settings.config();
        if !config.is_empty() {
            body.insert("config".to_owned(), Value::Object(config));
        }
        Ok(Value::Object(body))
    }
}

impl Settings {
    pub(super) fn describe(&self, body: &mut Map<String, Value>) -> Result<(), Failure> {
        if let Some(description) = &self.description {
            body.insert("description".to_owned(), json!(description));
        }
        let mut options = input::pairs(&self.options)?;
        if let Some(version) = self.version {
            options.insert("version".to_owned(), version.to_string());
        }
        if !options.is_empty() {
            body.insert("options".to_owned(), json!(options));
        }
        Ok(())
    }

    pub(super) fn config(&self) -> Map<String, Value> {
        let fields = [
            ("default_lease_ttl", &self.default_lease_ttl),
            ("max_lease_ttl", &self.max_lease_ttl),
            ("listing_visibility", &self.listing_visibility),
        ];
        let texts = fields.into_iter().filter_map(|(name, text)| Some((name, json!(text.as_ref()?))));
        let lists = [
            ("audit_non_hmac_request_keys", &self.audit_non_hmac_request_keys),
            ("audit_non_hmac_response_keys", &self.audit_non_hmac_response_keys),
            ("passthrough_request_headers", &self.passthrough_request_headers),
            ("allowed_response_headers", &self.allowed_response_headers),
        ];
        let lists = lists.into_iter().filter(|(_, names)| !names.is_empty()).map(|(name, names)| {
            let names: Vec<&String> = names.iter().filter(|name| !name.is_empty()).collect();
            (name, json!(names))
        });
        texts.chain(lists).map(|(name, value)| (name.to_owned(), value)).collect()
    }
}

/// Moves a mount, and waits until the move is complete.
pub(super) async fn relocate(
    from: &str,
    to: &str,
    success: String,
    client: &Client,
) -> Result<Report, Failure> {
    let answer = change::send(client, Request::post("sys/remount", json!({"from": from, "to": to}))).await?;
    if let Some(id) = answer.data()["migration_id"].as_str() {
        wait_for_move(id, client).await?;
    }
    let mut report = Report::done(success);
    // The first only says that the mount moves, here as in Vault.
    answer.warnings().into_iter().skip(1).for_each(|warning| report.warn(warning));
    Ok(report)
}

async fn wait_for_move(id: &str, client: &Client) -> Result<(), Failure> {
    for _ in 0..MOVE_POLLS_MAX {
        let answer = client.send(Request::get(format!("sys/remount/status/{id}"))).await?;
        match answer.data()["migration_info"]["status"].as_str() {
            Some("success") => return Ok(()),
            Some("failure") => {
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
