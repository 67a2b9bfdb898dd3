//! Writes mounts, policies and secrets to a Vault or OpenBao, and reads them back.

use std::time::Duration;

use conclave_api::cluster::node::ClusterIdentity;
use conclave_api::policy::{AclPolicy, AclPolicyRequest};
use conclave_api::system::{MountInfo, MountRequest, VisibleMounts};
use conclave_client::{Client, Request};
use conclave_import::send;
use conclave_schema::Response;
use conclave_schema::list::Keys;
use conclave_toolkit::failure::Failure;
use conclave_toolkit::json::lenient;
use conclave_toolkit::mount::{Kind, Location, Version};
use serde_json::Value;

use super::summary::Outcome;
use super::{VISIBLE_MOUNTS, read};
use crate::command::common::folders::kv_version;

/// Pause between the checks of a new KV v2 mount, which refuses requests until it has prepared itself.
const READY_PAUSE: Duration = Duration::from_millis(100);
const READY_ATTEMPTS: u32 = 600;
/// The settings that both a mount's configuration and a secret's metadata have.
pub const SETTINGS: [&str; 3] = ["max_versions", "cas_required", "delete_version_after"];

pub struct Vault {
    /// A client of this cluster, which is the source.
    pub here: Client,
    /// A client of the Vault or OpenBao, which is the target.
    pub there: Client,
    pub overwrites: bool,
    /// Whether a secret is exported although its resource policy denies access.
    pub drops_denials: bool,
    pub is_dry_run: bool,
}

/// Returns the error for an item that the target has with other contents. `what` names the item in the message.
pub fn differs(what: &str) -> Failure {
    Failure::refused(format!("{what} differs there and was not changed: -overwrite replaces it"))
}

/// Returns a copy of `object` that has only the members in `names`.
pub fn members(object: &Value, names: &[&str]) -> Value {
    names.iter().map(|name| (*name, object[*name].clone())).collect()
}

impl Vault {
    /// Fails if the target is this cluster itself, or cannot be used with its token.
    pub async fn check(&self) -> Result<(), Failure> {
        let here = self.here.send(Request::get("sys/seal-status")).await?;
        let there = self.there.send(Request::get("sys/seal-status")).await?;
        let here: ClusterIdentity = lenient(here.body());
        let there: ClusterIdentity = lenient(there.body());
        if !here.cluster_id.is_empty() && here.cluster_id == there.cluster_id {
            return Err(Failure::usage(
                "both addresses belong to the same cluster: -to must be the other server",
            ));
        }

        let mounts = self.there.send(Request::get(VISIBLE_MOUNTS)).await;
        mounts
            .map(drop)
            .map_err(|error| Failure::from(error).with_hint("Check the other server and its token."))
    }

    pub async fn write(&self, path: &str, body: Value) -> Result<(), Failure> {
        if !self.is_dry_run {
            send(&self.there, Request::post(path, body)).await?;
        }
        Ok(())
    }

    /// Reads `path` from the target, and fails unless `is_right` accepts its data. Missing data is passed as
    /// null.
    pub async fn read_back(&self, path: &str, is_right: &dyn Fn(&Value) -> bool) -> Result<(), Failure> {
        if self.is_dry_run || is_right(&read(&self.there, Request::get(path)).await?.unwrap_or_default()) {
            return Ok(());
        }
        Err(Failure::refused("it was written, but the other server returns something else: compare them"))
    }

    /// Writes an item that has no versions, unless `is_same` accepts the item that the target has.
    async fn put(
        &self,
        path: &str,
        body: &Value,
        is_same: &dyn Fn(&Value) -> bool,
    ) -> Result<Outcome, Failure> {
        match read(&self.there, Request::get(path)).await? {
            Some(found) if is_same(&found) => return Ok(Outcome::Same),
            Some(_) if !self.overwrites => return Err(differs("it")),
            _ => self.write(path, body.clone()).await?,
        }
        self.read_back(path, is_same).await.map(|()| Outcome::Written(Vec::new()))
    }

    /// Exports an ACL policy or a password policy.
    pub async fn policy(&self, path: &str) -> Result<Outcome, Failure> {
        let name = path.strip_prefix("sys/policies/acl/").unwrap_or_default();
        if ["root", "response-wrapping"].contains(&name) {
            return Ok(Outcome::Nothing);
        }

        let Some(policy) = read(&self.here, Request::get(path)).await? else { return Ok(Outcome::Nothing) };
        // The response for a password policy has its text in the same field, so this parses both kinds.
        let AclPolicy { policy: text, info } = &AclPolicy::from_json(&policy)?;
        if name == "default" && info.modified.is_none() {
            return Ok(Outcome::Nothing);
        }
        if info.expiration.is_some() {
            return Err(Failure::refused(
                "the policy expires, which Vault would ignore: write it on the other server if it is still needed",
            ));
        }
        if serde_json::from_str::<Value>(text).is_ok_and(|json| json.get("Statement").is_some()) {
            return Err(Failure::refused(
                "the policy is in IAM's language: rewrite it with paths on the other server, especially if it denies access",
            ));
        }

        // OpenBao has no events, and refuses a policy that names them, as that of administrators does.
        let plain = without_events(text);
        let is_same = |found: &Value| [text, &plain].contains(&&lenient::<AclPolicy>(found).policy);
        let put = async |text: &String| {
            self.put(path, &AclPolicyRequest { policy: Some(text.clone()) }.to_body(), &is_same).await
        };
        let mut outcome = match put(text).await {
            Err(failure) if plain != *text && !failure.is_outage() => put(&plain).await?,
            outcome => outcome?,
        };

        // A template that names an ID or an accessor of this cluster matches nothing at the target.
        let id_templates = ["identity.entity.id", "identity.entity.aliases.", "identity.groups."];
        let may_depend_on_ids = id_templates.iter().any(|template| text.contains(template));
        if may_depend_on_ids && let Outcome::Written(notes) = &mut outcome {
            notes.push("its templates may depend on IDs or accessors, which are different there".to_owned());
        }
        Ok(outcome)
    }

    /// Returns a note that names the policies in `folder` that only the target has, because a policy that was
    /// deleted in this cluster stays in force at the target.
    pub async fn policies_only_there(&self, folder: &str, known: &[String]) -> Option<String> {
        let Ok(listed) = read(&self.there, Request::list(folder)).await else {
            return Some(format!(
                "{folder}: it cannot be listed on the other server, so check there for policies that you have deleted here"
            ));
        };

        // `default-ceiling` is a built-in policy of the other server.
        let names = Keys::from_json(&listed?).ok()?.keys.into_iter();
        let names = Vec::from_iter(names.filter(|name| !known.contains(name) && *name != "default-ceiling"))
            .join(", ");
        (!names.is_empty()).then(|| {
            format!("{folder}: only the other server has {names}. Delete there what you have deleted here")
        })
    }

    /// Creates the KV mount at the target, or checks that the mount there has the same KV version.
    pub async fn mount(&self, mount: &Location, entry: &MountInfo) -> Result<Outcome, Failure> {
        let path = mount.shown();
        let is_versioned = mount.version() == Version::Two;
        let version = if is_versioned { "2" } else { "1" };

        let mounts = self.there.send(Request::get(VISIBLE_MOUNTS)).await?;
        // The target's other mounts may be of any plugin, so only the entry of this mount is parsed.
        if let Some(found) = VisibleMounts::<Value>::from_json(mounts.data())?.secret.get(&format!("{path}/"))
        {
            if kv_version(&MountInfo::from_json(found)?) == Some(mount.version()) {
                return Ok(if is_versioned { self.compare_settings(&path).await } else { Outcome::Same });
            }
            return Err(Failure::refused(format!(
                "the mount there is not KV version {version}, so no secret was written: move one of the two mounts"
            )));
        }

        let config_path = format!("{path}/config");
        let config = if is_versioned { read(&self.here, Request::get(&config_path)).await? } else { None };
        let request = MountRequest {
            r#type: "kv".to_owned(),
            description: entry.description.clone(),
            options: [("version".to_owned(), version.to_owned())].into(),
            ..MountRequest::default()
        };
        self.write(&format!("sys/mounts/{path}"), request.to_body()).await?;

        // Copy the mount's settings, once the new mount is ready.
        if !self.is_dry_run
            && let Some(config) = config
        {
            for _ in 0..READY_ATTEMPTS {
                match self.there.send(Request::get(&config_path)).await {
                    Err(error) if error.is_invalid() || error.is_missing() => {
                        tokio::time::sleep(READY_PAUSE).await
                    }
                    _ => break,
                }
            }
            self.write(&config_path, members(&config, &SETTINGS)).await?;
        }
        Ok(Outcome::Written(Vec::new()))
    }

    /// Compares the settings of a mount that exists at the target. They are not changed, because the mount
    /// may hold other secrets.
    async fn compare_settings(&self, mount: &str) -> Outcome {
        let request = Request::get(format!("{mount}/config"));
        let found = [read(&self.here, request.clone()).await, read(&self.there, request).await];
        match found.map(|config| Some(members(&config.ok()??, &SETTINGS))) {
            [Some(ours), Some(theirs)] if ours == theirs => Outcome::Same,
            [Some(ours), Some(theirs)] => {
                Outcome::Kept(format!("its config is {ours} here, and stays {theirs} there"))
            }
            _ => Outcome::Kept("its config cannot be compared: check max_versions there".to_owned()),
        }
    }

    pub async fn secret(&self, secret: &Location) -> Result<Outcome, Failure> {
        if secret.version() == Version::Two {
            return self.export_versions(secret).await;
        }

        let path = secret.path(Kind::Data);
        let Some(fields) = read(&self.here, Request::get(&path)).await? else { return Ok(Outcome::Nothing) };
        self.put(&path, &fields, &|found| *found == fields).await
    }
}

/// Removes the right to subscribe from a policy in HCL. The policy allows no more than before.
fn without_events(policy: &str) -> String {
    let lines = policy.split_inclusive('\n');
    let kept = lines.filter(|line| {
        !(line.trim_start().starts_with("subscribe_event_types") && line.trim_end().ends_with(']'))
    });
    kept.collect::<String>().replace(r#""subscribe", "#, "").replace(r#", "subscribe""#, "")
}
