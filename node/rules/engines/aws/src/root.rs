//! `config/root`: AWS's endpoints, and the access key with which the cluster acts there.
//!
//! `username_template` has the fields `.DisplayName`, `.PolicyName` and `.Type`.

use std::sync::Arc;

use conclave_credentials::{connection, records, username};
use conclave_kernel::backend::importable::Importable;
use conclave_kernel::due::{self, Item};
use conclave_kernel::external_change::{ExternalSystem, Protocol, TlsSettings};
use conclave_kernel::failing::{self, Failure, Work};
use conclave_kernel::hold::Hold;
use conclave_kernel::lease::secret;
use conclave_kernel::object::{Earlier, Object, ObjectType, PutBack, Source, fingerprint};
use conclave_kernel::restore::{Difference, Outcome};
use conclave_kernel::{Context, Error, Harm, HarmKind, Mount, Plan, Reply, Request, Stored, fields};
use conclave_proto::log::Txn;
use conclave_schema::field::{Field, ignored};
use conclave_schema::payload::FieldGroup;
use conclave_schema::{Payload, Request, Response};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use url::Url;
use zeroize::Zeroizing;

use crate::{NAME, USERS, account};

pub const PATH: &str = "config/root";
pub const IMPORT: Importable =
    Importable { pattern: PATH, writes: &[PATH], state: Some(connection::state), plan: import };
pub const OBJECT: ObjectType = ObjectType { patterns: &[PATH], read: object, put_back };

/// Vault's settings that would change whose permissions are used, or schedule a rotation, and its fallbacks for STS.
/// They are not supported, and must be empty.
const UNSUPPORTED: &str = "identity_token_audience identity_token_ttl role_arn rotation_period rotation_policy \
                           rotation_schedule rotation_window sts_fallback_endpoints sts_fallback_regions";
/// Vault's default template, letter for letter. Users' IAM policies rely on the prefix of the names that it makes, and
/// Terraform compares the template's text.
const USERNAME_TEMPLATE: &str = r#"{{ if (eq .Type "STS") }}{{ printf "vault-%s-%s"  (unix_time) (random 20) | truncate 32 }}{{ else }}{{ printf "vault-%s-%s-%s" (printf "%s-%s" (.DisplayName) (.PolicyName) | truncate 42) (unix_time) (random 20) | truncate 64 }}{{ end }}"#;
const SETTING_BYTES_MAX: usize = 2_048;
/// Maximum number of concurrent requests to one service.
const CONNECTIONS_MAX: usize = 8;
pub const IAM: &str = "iam";
pub const STS: &str = "sts";

#[derive(Request)]
#[api(ignored = "disable_automated_rotation")]
pub struct RootRequest {
    /// ID of the access key. Default: the credentials in the node's environment. Those make no federation or
    /// session tokens, which would hand out the node's permissions.
    #[api(bytes_max = SETTING_BYTES_MAX)]
    access_key: Option<String>,
    /// The secret of the access key.
    #[api(bytes_max = SETTING_BYTES_MAX)]
    secret_key: Zeroizing<String>,
    /// The region that requests go to.
    #[api(bytes_max = SETTING_BYTES_MAX)]
    region: Option<String>,
    /// URL to use in place of AWS's IAM.
    #[api(bytes_max = SETTING_BYTES_MAX)]
    iam_endpoint: Option<String>,
    /// URL to use in place of AWS's STS.
    #[api(bytes_max = SETTING_BYTES_MAX)]
    sts_endpoint: Option<String>,
    /// The region that requests to STS are signed for.
    #[api(bytes_max = SETTING_BYTES_MAX)]
    sts_region: Option<String>,
    /// Retries after transient errors. Default, or if negative: 3.
    max_retries: Option<i64>,
    /// Template for the names of users and sessions.
    username_template: Option<String>,
}

/// The request fields that [`UNSUPPORTED`] names.
pub struct UnsupportedFields;

impl FieldGroup for UnsupportedFields {
    const FIELDS: &'static [Field] = &[ignored(UNSUPPORTED)];
}

#[derive(Response)]
pub struct RootResponse {
    access_key: String,
    /// The number of retries after transient errors, or -1 for the default.
    max_retries: i64,
    #[api(flatten)]
    settings: Settings,
    #[api(flatten)]
    unsupported: UnsupportedSettings,
}

/// Vault's settings that are not supported. A read returns them empty, because Vault's clients expect them.
#[derive(Default, Response)]
pub struct UnsupportedSettings {
    disable_automated_rotation: bool,
    identity_token_audience: String,
    identity_token_ttl: u64,
    role_arn: String,
    rotation_period: u64,
    rotation_policy: String,
    rotation_schedule: String,
    rotation_window: u64,
    sts_fallback_endpoints: Vec<String>,
    sts_fallback_regions: Vec<String>,
}

/// An access key. If the id is empty, the credentials in the node's environment are used.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Key {
    pub id: String,
    pub secret: Zeroizing<String>,
    /// Whether an operator wrote the key, which is then also known outside the cluster. False in the records
    /// of earlier releases.
    #[serde(default)]
    pub is_given: bool,
    /// When the key was written or created, in Unix milliseconds, or 0 if unknown.
    #[serde(default)]
    pub since_ms: u64,
}

impl Key {
    /// Whether the key may have come from a rotation, in which case no operator knows its secret.
    fn may_be_rotated(&self) -> bool {
        !self.id.is_empty() && !self.is_given
    }
}

/// The stored configuration of a mount.
#[derive(Default, Serialize, Deserialize)]
pub struct Root {
    pub key: Key,
    settings: Settings,
    /// How often a throttled request is retried, or `None` for the driver's default.
    max_retries: Option<u64>,
    pub rotation: Option<Rotation>,
}

#[derive(Default, Serialize, Deserialize, Response)]
struct Settings {
    region: String,
    iam_endpoint: String,
    sts_endpoint: String,
    sts_region: String,
    username_template: String,
}

/// An unfinished rotation of the access key.
#[derive(Clone, Serialize, Deserialize)]
pub struct Rotation {
    /// When the rotation began, in Unix milliseconds of the cluster's time. This also identifies the
    /// rotation.
    pub began_ms: u64,
    /// When the leader continues the rotation, unless a request has finished it by then.
    pub due_ms: u64,
    pub stage: Stage,
    pub failure: Option<Failure>,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Stage {
    /// AWS may have created a key whose secret is not recorded.
    Creating,
    /// The new key is not known to work yet, so the old one is still used.
    Trying(Key),
    /// The key with this id is no longer needed, and is being deleted.
    Deleting(String),
}

impl Root {
    /// Returns the address of one AWS service and the cluster's login, in the form that the driver uses.
    pub fn system(&self, mount_uuid: &str, service: &str) -> Arc<ExternalSystem> {
        self.system_with(format!("{mount_uuid}/{service}"), service, &self.key)
    }

    /// Like [`Self::system`], with another access key. `id` names the connection pool.
    pub fn system_with(&self, id: String, service: &str, key: &Key) -> Arc<ExternalSystem> {
        let Settings { region, iam_endpoint, sts_endpoint, sts_region, .. } = &self.settings;
        let (endpoint, region) = match service {
            STS => (sts_endpoint, if sts_region.is_empty() { region } else { sts_region }),
            _ => (iam_endpoint, region),
        };
        let address = json!({
            "service": service,
            "region": region,
            "endpoint": endpoint,
            "max_retries": self.max_retries,
        });

        Arc::new(ExternalSystem {
            id,
            // No revision is needed, because the other fields contain everything that the driver's sessions
            // depend on.
            revision: 0,
            protocol: Protocol::Aws,
            url: Zeroizing::new(address.to_string()),
            username: key.id.clone(),
            password: key.secret.clone(),
            next_password: Zeroizing::default(),
            tls: TlsSettings::default(),
            connections_max: CONNECTIONS_MAX,
            lifetime_s: 0,
        })
    }

    fn username_template(&self) -> &str {
        match self.settings.username_template.as_str() {
            "" => USERNAME_TEMPLATE,
            configured => configured,
        }
    }

    /// Returns the template as one line. Vault's manual spreads it over several lines, but no name may
    /// contain white space.
    fn template_line(&self) -> String {
        let lines: Vec<_> = self.username_template().lines().map(str::trim).collect();
        lines.join(" ").replace("}} {{", "}}{{").trim().to_owned()
    }

    /// Generates the name of a user or session. `kind` is `IAM`, or `STS` for the shorter name of a federated
    /// user.
    pub fn make_name(
        &self,
        ctx: &mut Context<'_>,
        kind: &str,
        caller: &str,
        role: &str,
    ) -> Result<String, Error> {
        let sanitize = |text| sanitize_name(text).replace(['=', ','], "_");
        let fields = [("Type", kind), ("DisplayName", &sanitize(caller)), ("PolicyName", &sanitize(role))];
        username::generate_from(ctx, &self.template_line(), &fields)
    }

    fn check(&self, ctx: &mut Context<'_>) -> Result<(), Error> {
        if self.key.id.is_empty() != self.key.secret.is_empty() {
            return Err(Error::invalid("access_key and secret_key must be set together"));
        }

        let Settings { region, iam_endpoint, sts_endpoint, sts_region, .. } = &self.settings;
        for (name, text) in [("access_key", &self.key.id), ("region", region), ("sts_region", sts_region)] {
            if !text.is_empty() && !fields::is_name(text) {
                return Err(Error::invalid(format!("{name} has characters that AWS does not use")));
            }
        }

        let is_plain = |url: Url| {
            matches!(url.scheme(), "http" | "https")
                && url.query().is_none()
                && !url.authority().contains('@')
        };
        for (name, text) in [("iam_endpoint", iam_endpoint), ("sts_endpoint", sts_endpoint)] {
            if !text.is_empty() && !Url::parse(text).is_ok_and(is_plain) {
                return Err(Error::invalid(format!(
                    "{name} must be a URL such as https://host, without a query"
                )));
            }
        }

        for kind in ["IAM", "STS"] {
            let fields = [("Type", kind), ("DisplayName", "caller"), ("PolicyName", "role")];
            username::check_from(ctx, &self.template_line(), &fields)?;
        }
        Ok(())
    }
}

/// Replaces each character that AWS does not allow in the names of users and sessions by an underscore.
pub fn sanitize_name(text: &str) -> String {
    text.chars()
        .map(
            |character| {
                if character.is_ascii_alphanumeric() || "+=,.@_-".contains(character) {
                    character
                } else {
                    '_'
                }
            },
        )
        .collect()
}

/// Loads the configuration, and fails if there is none. The node's own AWS identity may be able to open its
/// seal, so it is used only after an operator has configured that.
pub fn load_required(ctx: &Context<'_>, mount: &Mount) -> Result<Stored<Root>, Error> {
    connection::load(ctx, mount.uuid())?.ok_or_else(|| {
        Error::invalid(
            "write config/root first: with an access key, or without one to use the node's own credentials",
        )
    })
}

/// Stores the configuration, and updates its rotation's entries in the indexes of due and failing work.
/// `before` is the rotation that is stored now.
pub fn put(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    mount_uuid: &str,
    before: Option<&Rotation>,
    root: &Stored<Root>,
) -> Result<(), Error> {
    let name = connection::NAME;
    let failing_name = format!("{mount_uuid}/{name}");
    let item =
        Item::Record { engine: NAME.to_owned(), mount_uuid: mount_uuid.to_owned(), name: name.to_owned() };
    let after = root.value.rotation.as_ref();
    let failure = after.and_then(|after| after.failure.as_ref());
    let is_due_changed = before.map(|before| before.due_ms) != after.map(|after| after.due_ms);

    // Remove the entries that no longer apply.
    if let Some(before) = before {
        if is_due_changed {
            txn.delete(due::key(ctx.barrier, before.due_ms, &item));
        }
        if let Some(earlier_failure) = &before.failure
            && failure.is_none()
        {
            failing::unlist(ctx.barrier, txn, Work::Rotation, &failing_name, earlier_failure);
        }
    }

    // Add the new entries.
    if let Some(after) = after
        && is_due_changed
    {
        due::put(ctx, txn, after.due_ms, &item)?;
    }
    if let Some(failure) = failure {
        failing::list(ctx, txn, Work::Rotation, &failing_name, failure)?;
    }

    connection::put(ctx, txn, mount_uuid, root.revision, &root.value)
}

pub fn read(ctx: &mut Context<'_>, mount: &Mount, _: &Request<'_>) -> Result<Reply<RootResponse>, Error> {
    let root = connection::load::<Root>(ctx, mount.uuid())?.ok_or(Error::NotFound)?.value;
    let username_template = root.username_template().to_owned();
    let response = RootResponse {
        access_key: root.key.id,
        max_retries: root.max_retries.map_or(-1, u64::cast_signed),
        settings: Settings { username_template, ..root.settings },
        unsupported: UnsupportedSettings::default(),
    };

    let rotation_warning = root.rotation.map(|rotation| match rotation.failure {
        Some(failure) => {
            format!("a rotation of the key is not finished, and is tried again: {}", failure.message)
        }
        None => "a rotation of the key is under way".to_owned(),
    });
    Ok(Reply { warnings: rotation_warning.into_iter().collect(), ..Reply::of(&response) })
}

/// Changes the settings that the request contains.
pub fn write(
    ctx: &mut Context<'_>,
    mount: &Mount,
    _: &Request<'_>,
    payload: Payload<'_, (RootRequest, UnsupportedFields)>,
) -> Result<Plan, Error> {
    configure(ctx, mount, payload, true)
}

/// Applies a write or an import. `is_given` is true for a write, whose key comes from an operator. An imported key may
/// have been created by the other server, at an unknown time.
fn configure(
    ctx: &mut Context<'_>,
    mount: &Mount,
    payload: Payload<'_, (RootRequest, UnsupportedFields)>,
    is_given: bool,
) -> Result<Plan, Error> {
    let (settings, unsupported) = payload.split();
    let unset_values = [Value::Null, json!(""), json!(0), json!("0"), json!([])];
    let is_set =
        |name: &&str| unsupported.json().get(*name).is_some_and(|value| !unset_values.contains(value));
    if let Some(name) = UNSUPPORTED.split_whitespace().find(is_set) {
        return Err(Error::invalid(format!("{name} is not supported: leave it out")));
    }

    let new = || Stored { revision: 0, expires_at_ms: 0, value: Root::default() };
    let mut found = connection::load::<Root>(ctx, mount.uuid())?.unwrap_or_else(new);
    let root = &mut found.value;
    let rotation = root.rotation.clone();
    let earlier_key_id = root.key.id.clone();
    let earlier_endpoint = root.settings.iam_endpoint.clone();

    let given = settings.parse()?;
    for (given, kept) in [
        (given.region, &mut root.settings.region),
        (given.iam_endpoint, &mut root.settings.iam_endpoint),
        (given.sts_endpoint, &mut root.settings.sts_endpoint),
        (given.sts_region, &mut root.settings.sts_region),
        (given.username_template, &mut root.settings.username_template),
    ] {
        if let Some(given) = given {
            *kept = given;
        }
    }

    // A new key id discards the secret of the old key.
    if let Some(id) = given.access_key
        && id.trim() != root.key.id
    {
        root.key = Key {
            id: id.trim().to_owned(),
            secret: Zeroizing::default(),
            is_given,
            since_ms: if is_given { ctx.now_ms } else { 0 },
        };
    }
    let secret = given.secret_key.trim();
    if !secret.is_empty() {
        root.key.secret = Zeroizing::new(secret.to_owned());
    }
    if let Some(retries) = given.max_retries {
        root.max_retries = u64::try_from(retries).ok();
    }
    root.check(ctx)?;

    // Another key or endpoint may belong to another AWS account. An unfinished rotation could then not be finished, and
    // leased users could not be deleted.
    let mut reply = Reply::no_content();
    let is_other_key = root.key.id != earlier_key_id;
    if (is_other_key || root.settings.iam_endpoint != earlier_endpoint) && root.rotation.take().is_some() {
        let text = "This gives up an unfinished rotation, so access keys of the earlier user stay valid. Wait until it is \
            finished, or delete those keys in IAM";
        reply.harms.push(Harm::new(HarmKind::LiftedSafeguard, text));
    }
    if is_other_key && secret::has_any(ctx.view, ctx.barrier, mount.uuid(), Some(USERS))? {
        match account::of_key(&earlier_key_id).zip(account::of_key(&root.key.id)) {
            Some((earlier, new)) if earlier == new => {}
            Some(_) => reply.harms.push(other_account_harm(mount)),
            None => {
                let warning = "IAM users with leases were made with the earlier key: if the new one is for another \
                    account, these users cannot be deleted when their leases end";
                reply.warnings.push(warning.to_owned());
            }
        }
    }
    reply.show_warnings();

    let mut txn = mount.guarded_txn(ctx);
    put(ctx, &mut txn, mount.uuid(), rotation.as_ref(), &found)?;
    Ok(Plan { txn, reply })
}

fn other_account_harm(mount: &Mount) -> Harm {
    let text = format!(
        "This key belongs to another account, so the IAM users with leases would never be deleted. First run \
         'conclave lease revoke -prefix {}creds'",
        mount.path()
    );
    Harm::new(HarmKind::LiftedSafeguard, text)
}

fn import(ctx: &mut Context<'_>, mount: &Mount, _: &str, body: &Map<String, Value>) -> Result<Txn, Error> {
    let mut body = body.clone();
    let present = connection::load::<Root>(ctx, mount.uuid())?.map(|found| found.value).unwrap_or_default();

    // A rotation by this cluster deletes the other server's key, so that key must not be imported again.
    let was_rotated_here = present.key.may_be_rotated() && present.key.since_ms > 0;
    if present.rotation.is_some() || was_rotated_here {
        body.retain(|name, _| name != "access_key" && name != "secret_key");
    }

    let Plan { mut txn, mut reply } = configure(ctx, mount, Payload::new(&body), false)?;
    if let Some(harm) = reply.harms.pop() {
        return Err(Error::invalid(harm.text));
    }
    Hold::add_imported(ctx, &mut txn, mount.uuid())?;
    Ok(txn)
}

fn object(_: &Context<'_>, source: &Source<'_>) -> Result<Vec<Object>, Error> {
    let root: Root = source.parse()?;
    let mut summary = json!(root.settings);
    summary["access_key"] = json!(root.key.id);
    summary["max_retries"] = json!(root.max_retries.map_or(-1, u64::cast_signed));

    let mut object = Object::new("connection", PATH.to_owned(), &root, summary);
    if root.key.may_be_rotated() {
        object.rotated_password = Some(fingerprint(&(&root.key.id, &root.key.secret)));
    }
    Ok(vec![object.with_password(&Root { key: Key::default(), rotation: None, ..root })])
}

/// Puts back earlier settings. The present key and its rotation stay.
fn put_back(ctx: &mut Context<'_>, earlier: &Earlier<'_>) -> Result<PutBack, Error> {
    let uuid = earlier.mount()?.uuid();
    let mut txn = Txn::default();
    let mut root = Stored { revision: 0, expires_at_ms: 0, value: earlier.parse::<Root>()? };

    let mut before = None;
    if let Some(Stored { revision, value: present, .. }) = connection::load::<Root>(ctx, uuid)? {
        if present.rotation.is_some() && present.settings.iam_endpoint != root.value.settings.iam_endpoint {
            return Err(Error::invalid(
                "the key is being rotated at another iam_endpoint: try again when that is done",
            ));
        }
        before.clone_from(&present.rotation);
        root.revision = revision;
        root.value.key = present.key;
        root.value.rotation = present.rotation;
    }

    put(ctx, &mut txn, uuid, before.as_ref(), &root)?;
    Ok(txn.into())
}

/// Merges the configuration in a restore. The key that is in use is kept with its rotation, because the
/// backup's key may have been deleted.
pub fn merge(ctx: &mut Context<'_>, txn: &mut Txn, difference: &mut Difference<'_>) -> Result<(), Error> {
    let Some(present) = difference.load_last_known::<Root>(ctx)? else { return Ok(()) };
    let restored = difference.load_restored::<Root>(ctx)?.map(|found| found.value);
    let before = restored.as_ref().and_then(|restored| restored.rotation.clone());
    let is_other_key = restored.as_ref().is_none_or(|restored| restored.key.id != present.key.id);
    let is_only_here = is_other_key && present.key.may_be_rotated();

    let value = match restored {
        Some(restored) if !records::is_newer(difference, present.key.since_ms, restored.key.since_ms) => {
            return Ok(());
        }
        Some(restored) if restored.settings.iam_endpoint == present.settings.iam_endpoint => {
            Root { key: present.key, rotation: present.rotation, ..restored }
        }
        _ if is_only_here || present.rotation.is_some() => {
            records::warn_kept(difference, PATH);
            present
        }
        _ => return Ok(()),
    };

    difference.count(Outcome::Kept, "keys for AWS", is_other_key.into());
    put(ctx, txn, difference.mount_uuid(), before.as_ref(), &Stored { revision: 0, expires_at_ms: 0, value })
}
