//! An environment as its readers get it.

use std::collections::BTreeMap;

use conclave_proto::key_name;
use conclave_schema::{Choice, Object, OneOf, Request, Response};

use crate::guarded::GuardedKey;
use crate::kv::KeyOrigins;

/// The API path that resolves an environment, and tells a service which environment it was added to.
pub const ENVIRONMENT_PATH: &str = "sys/environment";
/// The name of the secret that new keys go to, unless something names another.
pub const SECRET_DEFAULT: &str = "app";
/// Stands for a secret at the path of the environment itself.
pub const SECRET_ITSELF: &str = ".";

#[derive(Clone, Default, Request)]
#[api(client)]
pub struct EnvironmentQuery {
    /// With `values`, the response has the secrets with their values. With `keys`, it has only names, which needs no right to read values.
    /// Default: it only names the environment of the calling service.
    pub resolve: OneOf<ResolvedPart>,
    /// The project. Default: that of the calling service.
    pub project: String,
    /// The environment. Default: that of the calling service, or the first that is not production.
    pub environment: String,
    /// Only these secrets, separated by commas or as a JSON array. Of two with the same key, the later one counts. Default: all.
    pub secrets: String,
    /// The mount of the project's folder. With it, the folder need not be a project, and then has the secret `app`.
    pub mount: String,
    /// From a project file: the project, unless the caller is a service.
    pub default_project: String,
    /// From a project file: the environment, unless the caller is a service.
    pub default_environment: String,
    /// From a project file: the secrets, unless the caller is a service of another project.
    pub default_secrets: String,
    /// With `values`: only this key. Only the secret that has it counts as read.
    pub key: Option<String>,
    /// With `values`: also return how values are built from other keys of their secret.
    pub templates: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Choice)]
pub enum ResolvedPart {
    Values,
    Keys,
}

#[derive(Default, Response)]
pub struct ResolvedEnvironment {
    pub project: String,
    pub environment: String,
    pub mount: String,
    /// The secrets that have a current version: those that the request names in that order, or else all by name.
    pub secrets: Vec<ResolvedSecret>,
    /// Whether the secrets were chosen by name.
    pub narrowed: bool,
    /// The secret that new keys belong to. It need not exist.
    pub default_secret: String,
    /// With `values`: a keyed digest of the keys and values, which changes only when they do.
    #[api(omit_empty)]
    pub digest: String,
    /// With `values`: the API paths whose events can change the result. A path that ends in a slash stands for all below it.
    #[api(omit_empty)]
    pub watched_paths: Vec<String>,
    /// With `values`: the versions of the secrets with rotated keys, by the API paths at which a running program reports them.
    #[api(omit_empty)]
    pub reported_versions: BTreeMap<String, u64>,
    /// The keys that several of the secrets have. Unless the secrets are named, their values cannot be resolved.
    #[api(omit_empty)]
    pub duplicates: Vec<String>,
    /// With `keys`: the named or main secrets whose newest version is deleted, with its number.
    #[api(omit_empty)]
    pub deleted: BTreeMap<String, u64>,
    /// With `keys`: the number of secrets whose keys the caller may not know.
    #[api(omit_empty)]
    pub hidden: usize,
    /// With `keys`: whether the caller's change of the default secret would need approval.
    #[api(omit_empty)]
    pub needs_approval: bool,
    /// Why the result may have fewer secrets than the caller expects.
    #[api(omit_empty)]
    pub notice: String,
}

#[derive(Default, Response)]
pub struct ResolvedSecret {
    /// The secret's path below the environment, or `.` for the secret at the environment's own path.
    pub name: String,
    /// The secret's path, as `kv get` takes it.
    pub path: String,
    pub version: u64,
    /// All keys, with the inherited ones. Empty if the secret is `encrypted`.
    pub keys: Vec<String>,
    /// With `values`: the keys with their values, in which references are expanded.
    #[api(omit_empty)]
    pub values: Option<Object>,
    /// With `templates`, if policies allow that parameter: as in a read of the secret.
    #[api(omit_empty)]
    pub templates: Option<BTreeMap<String, Vec<String>>>,
    /// Whether a client has encrypted the secret as a whole. `values` then has the ciphertext.
    #[api(omit_empty)]
    pub encrypted: bool,
    /// The keys whose values are placeholders of guarded keys.
    #[api(omit_empty)]
    pub guarded: Vec<GuardedKey>,
    /// With `keys`, for a caller who may read the values: the keys whose value has leaked, and is not replaced yet.
    #[api(omit_empty)]
    pub leaked: Vec<String>,
    /// With `keys`: the secret's custom metadata.
    #[api(omit_empty)]
    pub labels: BTreeMap<String, String>,
    /// With `keys`: why the secret's references cannot be resolved. Inherited and empty keys may then be missing.
    #[api(omit_empty)]
    pub problem: String,
    /// With `keys`. Only `empty` is there for a caller who may not read the values.
    #[api(flatten)]
    pub origins: KeyOrigins,
}

impl ResolvedEnvironment {
    /// Returns the environment's name as `PROJECT/ENV`.
    pub fn shown(&self) -> String {
        format!("{}/{}", self.project, self.environment)
    }

    /// Returns the path of one of the environment's secrets, as `kv get` takes it.
    pub fn path(&self, secret: &str) -> String {
        let folder = format!("{}/{}", self.mount, self.shown());
        if secret == SECRET_ITSELF { folder } else { format!("{folder}/{secret}") }
    }

    /// Says that two secrets have the same key, and what to do about that.
    pub fn describe_duplicate(&self, key: &str, secrets: [&str; 2]) -> String {
        let [first, second] = secrets.map(|name| key_name::visible(&self.path(name)));
        format!(
            "{} has the key {} in two secrets: {first} and {second}. Remove one with 'conclave unset -secret=NAME KEY', or \
             choose a secret with -secret",
            self.shown(),
            key_name::shown(key)
        )
    }

    /// Says that a secret does not exist, and how to create it.
    pub fn describe_missing(&self, secret: &str) -> String {
        let Self { project, environment, .. } = self;
        format!(
            "No value found at {}. To create the secret: conclave import -project={project} -env={environment} -secret={} .env",
            self.path(secret),
            conclave_proto::shell::quoted(secret)
        )
    }
}
