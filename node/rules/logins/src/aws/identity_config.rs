//! `config/identity`: which name becomes the alias of a login, and which metadata its token gets.

use std::collections::BTreeMap;

use conclave_kernel::crypto::Kind;
use conclave_kernel::object::{self, ObjectType};
use conclave_kernel::{Barrier, Context, Error, Mount, Plan, Reply, Request, Stored, stored};
use conclave_schema::{Choice, OneOf, Payload, Request, Response};
use serde::{Deserialize, Serialize};

/// Version of the record's format. Every field that was added later has a default.
const VERSION: u32 = 1;
const METADATA_DEFAULT: [&str; 2] = ["account_id", "auth_type"];
/// The metadata keys that `iam_metadata` can select.
const METADATA: [&str; 5] = ["account_id", "auth_type", "canonical_arn", "client_arn", "client_user_id"];
/// The value that resets a list of metadata keys to its default.
const RESET: &str = "default";
const EC2_ALIAS: &str = "role_id";

/// The property of a login that becomes the alias of its entity.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, Choice)]
#[serde(rename_all = "snake_case")]
pub enum IamAlias {
    /// All logins with a role have the same alias.
    #[default]
    RoleId,
    /// The unique ID of the principal, which AWS never reuses, even if a principal of the same name
    /// is created again.
    UniqueId,
    CanonicalArn,
    /// The ARN with the session name, if the principal is an assumed role.
    FullArn,
}

#[derive(Request)]
pub struct IdentityRequest {
    /// The property of a login that becomes the name of its alias. Default: `role_id`.
    iam_alias: Option<OneOf<IamAlias>>,
    /// Metadata of tokens: `default` (`account_id`, `auth_type`), or a choice of these, `canonical_arn`, `client_arn` and `client_user_id`.
    iam_metadata: Option<Vec<String>>,
    #[api(hidden)]
    ec2_alias: Option<String>,
    #[api(hidden)]
    ec2_metadata: Option<Vec<String>>,
}

#[derive(Response)]
pub struct IdentityResponse {
    ec2_alias: String,
    ec2_metadata: Vec<String>,
    iam_alias: OneOf<IamAlias>,
    iam_metadata: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdentityConfig {
    version: u32,
    pub iam_alias: IamAlias,
    /// The selected metadata keys; `None`: the default ones.
    #[serde(default)]
    iam_metadata: Option<Vec<String>>,
    /// Whether `ec2_metadata` was set to an empty list. This is stored only so that reads return it, because
    /// otherwise Terraform would set it again at each run.
    #[serde(default)]
    ec2_tells_nothing: bool,
}

impl Default for IdentityConfig {
    fn default() -> Self {
        Self {
            version: VERSION,
            iam_alias: IamAlias::default(),
            iam_metadata: None,
            ec2_tells_nothing: false,
        }
    }
}

impl IdentityConfig {
    fn metadata_names(&self) -> Vec<&str> {
        match &self.iam_metadata {
            None => METADATA_DEFAULT.to_vec(),
            Some(names) => names.iter().map(String::as_str).collect(),
        }
    }

    /// Returns those entries of a login's `known` metadata that the settings select.
    pub fn metadata<'a>(
        &self,
        known: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> BTreeMap<String, String> {
        let metadata_names = self.metadata_names();
        let known = known.into_iter().filter(|(name, _)| metadata_names.contains(name));
        known.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }
}

pub fn key(barrier: &Barrier, mount_uuid: &str) -> Vec<u8> {
    barrier.key(Kind::AwsIdentity, [mount_uuid])
}

pub fn load(ctx: &Context<'_>, mount: &Mount) -> Result<Option<Stored<IdentityConfig>>, Error> {
    let key = key(ctx.barrier, mount.uuid());
    match stored::load::<IdentityConfig>(ctx.view, ctx.barrier, &key, ctx.now_ms)? {
        Some(found) if found.value.version != VERSION => Err(stored::unknown()),
        found => Ok(found),
    }
}

pub const OBJECT: ObjectType = ObjectType {
    patterns: &["config/identity"],
    read: |_, source| {
        let config: IdentityConfig = source.parse()?;
        Ok(vec![crate::objects::settings("config/identity", &config, show(&config))])
    },
    put_back: object::put_unchanged,
};

pub fn read(ctx: &mut Context<'_>, mount: &Mount, _: &Request<'_>) -> Result<Reply<IdentityResponse>, Error> {
    let config = load(ctx, mount)?.map(|found| found.value).unwrap_or_default();
    Ok(Reply::of(&show(&config)))
}

fn show(config: &IdentityConfig) -> IdentityResponse {
    let ec2_metadata = if config.ec2_tells_nothing { &[][..] } else { &METADATA_DEFAULT[..] };
    IdentityResponse {
        ec2_alias: EC2_ALIAS.to_owned(),
        ec2_metadata: ec2_metadata.iter().copied().map(str::to_owned).collect(),
        iam_alias: config.iam_alias.into(),
        iam_metadata: config.metadata_names().into_iter().map(str::to_owned).collect(),
    }
}

pub fn write(
    ctx: &mut Context<'_>,
    mount: &Mount,
    _: &Request<'_>,
    payload: Payload<'_, IdentityRequest>,
) -> Result<Plan, Error> {
    let found = load(ctx, mount)?;
    let revision = found.as_ref().map_or(0, |found| found.revision);
    let mut config = found.map(|found| found.value).unwrap_or_default();
    let given = payload.parse()?;

    if given.ec2_alias.is_some_and(|alias| alias != EC2_ALIAS) {
        return Err(Error::invalid("ec2_alias is not supported: logins of the type ec2 are not supported"));
    }
    match given.ec2_metadata.as_deref() {
        None => {}
        Some([]) => config.ec2_tells_nothing = true,
        Some([reset]) if reset == RESET => config.ec2_tells_nothing = false,
        Some(names) if names == METADATA_DEFAULT => config.ec2_tells_nothing = false,
        Some(_) => {
            return Err(Error::invalid(
                "ec2_metadata is not supported: logins of the type ec2 are not supported",
            ));
        }
    }

    if let Some(alias) = given.iam_alias {
        config.iam_alias = alias.known().ok_or_else(|| {
            Error::invalid(format!("iam_alias not in set of allowed values: [{}]", IamAlias::NAMES))
        })?;
    }
    if let Some(mut names) = given.iam_metadata {
        names.sort_unstable();
        names.dedup();
        config.iam_metadata = if names == [RESET] { None } else { Some(names) };
        if config.metadata_names().iter().any(|name| !METADATA.contains(name)) {
            return Err(Error::invalid(format!(
                "iam_metadata can have {}, or {RESET} alone",
                METADATA.join(", ")
            )));
        }
    }

    let mut txn = mount.guarded_txn(ctx);
    let key = key(ctx.barrier, mount.uuid());
    txn.require(key.clone(), revision);
    stored::put(ctx, &mut txn, &key, mount.uuid(), &config, 0)?;
    Ok(Plan { txn, reply: Reply::no_content() })
}
