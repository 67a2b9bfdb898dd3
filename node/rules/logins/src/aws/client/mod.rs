//! `config/client`: the endpoints of STS and IAM, the access key for IAM, and requirements for
//! signed requests.

use std::fmt;

use conclave_kernel::crypto::Kind;
use conclave_kernel::external_call::{ExternalRequest, Task, is_secret};
use conclave_kernel::object::ObjectType;
use conclave_kernel::restore::Merge;
use conclave_kernel::{Barrier, Context, Error, Mount, Plan, Reply, Request, Stored, stored};
use conclave_proto::aws_partition::{self, GLOBAL_STS_HOST, Partition};
use conclave_proto::aws_signature::Key;
use conclave_schema::{Payload, Request, Response};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use url::Url;
use zeroize::Zeroizing;

use super::signed::Signed;
use crate::objects::{self, keep};
use crate::setting::{null_if_empty, update};

/// Version of the record's format. Every field that was added later has a default.
const VERSION: u32 = 1;
/// The header that names the server which a signed request is meant for. If the mount requires this header,
/// it must be signed.
pub const SERVER_ID: &str = "X-Vault-AWS-IAM-Server-ID";
/// Longest value of a setting, in bytes.
const TEXT_BYTES_MAX: usize = 1_024;
/// Maximum number of additional headers.
const HEADERS_MAX: usize = 32;
/// The only accepted value of `max_retries`. In Vault it selects the default of the AWS library.
const RETRIES_DEFAULT: i64 = -1;
/// Settings that are not supported, because they configure requests to AWS that this server never makes.
const UNSUPPORTED_FIELDS: [&str; 8] = [
    "endpoint",
    "role_arn",
    "identity_token_audience",
    "identity_token_ttl",
    "rotation_schedule",
    "rotation_window",
    "rotation_period",
    "disable_automated_rotation",
];

#[derive(Request)]
#[api(ignored = "endpoint identity_token_audience identity_token_ttl role_arn rotation_period \
    rotation_schedule rotation_window rotation_policy disable_automated_rotation")]
pub struct ClientRequest {
    /// ID of the access key with which principals are looked up in IAM.
    access_key: Option<String>,
    /// The secret that belongs to `access_key`.
    #[api(secret)]
    secret_key: Option<String>,
    /// URL of IAM. Default: that of the principal's partition.
    iam_endpoint: Option<String>,
    /// URL of STS. Default: the global endpoint.
    sts_endpoint: Option<String>,
    /// The region of `sts_endpoint`. Logins must be signed for it.
    sts_region: Option<String>,
    /// Ask STS in the region that each login is signed for.
    use_sts_region_from_client: Option<bool>,
    /// The value that logins must have in the signed header `X-Vault-AWS-IAM-Server-ID`.
    iam_server_id_header_value: Option<String>,
    /// Further `X-Amz-` headers that a signed request may have.
    #[api(drop_blanks)]
    allowed_sts_header_values: Option<Vec<String>>,
    #[api(hidden)]
    max_retries: Option<i64>,
}

#[derive(Response)]
pub struct ClientResponse {
    access_key: String,
    allowed_sts_header_values: Option<Vec<String>>,
    endpoint: String,
    iam_endpoint: String,
    iam_server_id_header_value: String,
    max_retries: i64,
    role_arn: String,
    sts_endpoint: String,
    sts_region: String,
    use_sts_region_from_client: bool,
}

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClientConfig {
    pub(super) version: u32,
    /// The access key that signs requests to IAM; empty: IAM cannot be asked.
    pub(super) access_key: String,
    pub(super) secret_key: String,
    /// URL of IAM; empty: the endpoint of the principal's partition.
    pub(super) iam_endpoint: String,
    /// URL of STS; empty: the global endpoint.
    pub sts_endpoint: String,
    /// The region that requests must be signed for; empty: any.
    pub sts_region: String,
    /// Whether each request is sent to the STS endpoint of the region that it was signed for.
    pub use_sts_region_from_client: bool,
    pub iam_server_id_header_value: String,
    /// Further `X-Amz-` headers that a signed request may have, in Go's canonical form, such as `X-Amz-Own`.
    pub allowed_sts_header_values: Vec<String>,
}

impl fmt::Debug for ClientConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClientConfig")
    }
}

pub struct IamEndpoint {
    pub url: String,
    /// The URL's host, with the port unless that is the default one.
    pub host: String,
    /// The region that requests are signed for.
    pub region: &'static str,
}

pub fn key(barrier: &Barrier, mount_uuid: &str) -> Vec<u8> {
    barrier.key(Kind::AwsClient, [mount_uuid])
}

pub fn load(ctx: &Context<'_>, mount: &Mount) -> Result<Option<Stored<ClientConfig>>, Error> {
    match stored::load::<ClientConfig>(ctx.view, ctx.barrier, &key(ctx.barrier, mount.uuid()), ctx.now_ms)? {
        Some(found) if found.value.version != VERSION => Err(stored::unknown()),
        found => Ok(found),
    }
}

/// A restore keeps the present access key.
pub const MERGE: Merge = Merge::With(|ctx, txn, difference| {
    objects::merge_settings(ctx, txn, difference, |config: &mut ClientConfig, present| {
        let kept_id = keep(&mut config.access_key, present.access_key);
        let kept_secret = keep(&mut config.secret_key, present.secret_key);
        kept_id || kept_secret
    })
});

pub const OBJECT: ObjectType = ObjectType {
    patterns: &["config/client"],
    read: |_, source| {
        let mut config: ClientConfig = source.parse()?;
        let object = objects::settings("config/client", &config, show(&config));
        config.secret_key.clear();
        Ok(vec![object.with_password(&config)])
    },
    put_back: |ctx, earlier| {
        let mut config: ClientConfig = earlier.parse()?;
        if let Some(present) = earlier.present::<ClientConfig>(ctx)? {
            config.access_key = present.access_key;
            config.secret_key = present.secret_key;
        }
        earlier.put(ctx, &config)
    },
};

pub fn read(ctx: &mut Context<'_>, mount: &Mount, _: &Request<'_>) -> Result<Reply<ClientResponse>, Error> {
    let config = load(ctx, mount)?.ok_or(Error::NotFound)?.value;
    Ok(Reply::of(&show(&config)))
}

fn show(config: &ClientConfig) -> ClientResponse {
    ClientResponse {
        access_key: config.access_key.clone(),
        allowed_sts_header_values: null_if_empty(&config.allowed_sts_header_values),
        endpoint: String::new(),
        iam_endpoint: config.iam_endpoint.clone(),
        iam_server_id_header_value: config.iam_server_id_header_value.clone(),
        max_retries: RETRIES_DEFAULT,
        role_arn: String::new(),
        sts_endpoint: config.sts_endpoint.clone(),
        sts_region: config.sts_region.clone(),
        use_sts_region_from_client: config.use_sts_region_from_client,
    }
}

pub fn write(
    ctx: &mut Context<'_>,
    mount: &Mount,
    _: &Request<'_>,
    payload: Payload<'_, ClientRequest>,
) -> Result<Plan, Error> {
    let found = load(ctx, mount)?;
    let revision = found.as_ref().map_or(0, |found| found.revision);
    let mut config = found.map(|found| found.value).unwrap_or_default();
    config.version = VERSION;
    config.apply(payload)?;

    let mut txn = mount.guarded_txn(ctx);
    let key = key(ctx.barrier, mount.uuid());
    txn.require(key.clone(), revision);
    stored::put(ctx, &mut txn, &key, mount.uuid(), &config, 0)?;
    Ok(Plan { txn, reply: Reply::no_content() })
}

/// Deletes the settings. It is no error if there are none.
pub fn delete(ctx: &mut Context<'_>, mount: &Mount, _: &Request<'_>) -> Result<Plan, Error> {
    let Some(found) = load(ctx, mount)? else { return Ok(Reply::no_content().into()) };
    let mut txn = mount.guarded_txn(ctx);
    let key = key(ctx.barrier, mount.uuid());
    txn.require(key.clone(), found.revision);
    txn.delete(key);
    Ok(Plan { txn, reply: Reply::no_content() })
}

impl ClientConfig {
    /// Sets the fields that the request has.
    fn apply(&mut self, payload: Payload<'_, ClientRequest>) -> Result<(), Error> {
        refuse_unless_default(
            payload.json(),
            &UNSUPPORTED_FIELDS,
            "only STS and IAM are called, with the configured access key",
        )?;
        let given = payload.parse()?;
        if given.max_retries.is_some_and(|retries| retries != RETRIES_DEFAULT) {
            return Err(Error::invalid("max_retries is not supported: the client can retry the login"));
        }

        for (name, text, setting) in [
            ("access_key", given.access_key, &mut self.access_key),
            ("secret_key", given.secret_key, &mut self.secret_key),
            ("iam_endpoint", given.iam_endpoint, &mut self.iam_endpoint),
            ("sts_endpoint", given.sts_endpoint, &mut self.sts_endpoint),
            ("sts_region", given.sts_region, &mut self.sts_region),
            (
                "iam_server_id_header_value",
                given.iam_server_id_header_value,
                &mut self.iam_server_id_header_value,
            ),
        ] {
            if let Some(text) = text {
                if text.len() > TEXT_BYTES_MAX || text.trim() != text || text.chars().any(char::is_control) {
                    return Err(Error::invalid(format!(
                        "{name} has at most {TEXT_BYTES_MAX} bytes, no control characters, and no leading or \
                         trailing spaces"
                    )));
                }
                *setting = text;
            }
        }
        update(&mut self.use_sts_region_from_client, given.use_sts_region_from_client);

        if let Some(headers) = given.allowed_sts_header_values {
            if headers.len() > HEADERS_MAX || headers.iter().any(|name| name.len() > TEXT_BYTES_MAX) {
                return Err(Error::invalid(format!(
                    "allowed_sts_header_values has at most {HEADERS_MAX} headers"
                )));
            }
            self.allowed_sts_header_values =
                headers.iter().map(|name| canonical_header_name(name.trim())).collect();
        }

        self.check_endpoints()
    }

    fn check_endpoints(&self) -> Result<(), Error> {
        for (name, endpoint) in [("sts_endpoint", &self.sts_endpoint), ("iam_endpoint", &self.iam_endpoint)] {
            if !endpoint.is_empty() {
                parse_endpoint(name, endpoint)?;
            }
        }

        if !self.sts_region.is_empty()
            && (self.sts_endpoint.is_empty() || regional_sts_host(&self.sts_region).is_none())
        {
            return Err(Error::invalid(
                "sts_region must be the region of sts_endpoint, which must be set too",
            ));
        }
        Ok(())
    }

    /// Whether an additional `X-Amz-` header may be forwarded. `name` is in lower case.
    pub fn allows_header(&self, name: &str) -> bool {
        self.allowed_sts_header_values.iter().any(|allowed| allowed.eq_ignore_ascii_case(name))
    }

    /// Returns the access key for requests to IAM, or an error if none is configured.
    pub fn key(&self) -> Result<Key<'_>, Error> {
        if self.access_key.is_empty() || self.secret_key.is_empty() {
            return Err(Error::invalid(
                "this needs a lookup in IAM, but config/client has no access_key and secret_key: set them, or \
                 bind the role to ARNs without a path and set resolve_aws_unique_ids to false",
            ));
        }
        Ok(Key { id: &self.access_key, secret: &self.secret_key })
    }

    /// Returns the configured endpoint of IAM, or else the partition's endpoint.
    ///
    /// # Errors
    /// [`Error::Invalid`]: IAM cannot be reached for this partition.
    pub fn iam_endpoint(&self, partition: &str) -> Result<IamEndpoint, Error> {
        let partition = Partition::from_name(partition)
            .ok_or_else(|| Error::invalid("users and roles of this partition cannot be looked up in IAM"))?;
        let default_url = format!("https://{}", partition.iam_host);
        let region = partition.iam_region;
        let endpoint = if self.iam_endpoint.is_empty() { &default_url } else { &self.iam_endpoint };
        let url = parse_endpoint("iam_endpoint", endpoint)?;
        Ok(IamEndpoint { host: authority(&url), url: url.into(), region })
    }

    /// Builds the request that forwards a signed request to STS. The mount's settings choose its destination,
    /// whatever server the client's request names.
    ///
    /// # Errors
    /// [`Error::Invalid`]: the request was signed for another region, or for a host that is not STS.
    pub fn sts_request(&self, signed: Signed) -> Result<ExternalRequest, Error> {
        let region_host = regional_sts_host(&signed.region)
            .ok_or_else(|| Error::invalid("invalid Authorization header: it names no region"))?;
        let endpoint = if self.use_sts_region_from_client {
            format!("https://{region_host}/")
        } else {
            if !self.sts_region.is_empty() && signed.region != self.sts_region {
                return Err(Error::invalid(
                    "the request must be signed for the region that sts_region names",
                ));
            }
            match self.sts_endpoint.as_str() {
                "" => format!("https://{GLOBAL_STS_HOST}/"),
                endpoint => endpoint.to_owned(),
            }
        };
        let url = parse_endpoint("sts_endpoint", &endpoint)?;

        // The `Host` header may select the service that answers, so only names of STS are
        // forwarded.
        if signed.host != authority(&url) && !is_sts(&signed.host) {
            return Err(Error::invalid("iam_request_url must name AWS's STS, or the server of sts_endpoint"));
        }

        let mut headers = signed.headers;
        headers.push(("host".to_owned(), signed.host));
        Ok(ExternalRequest {
            url: url.into(),
            authorities: String::new(),
            headers: headers.into_iter().map(|(name, value)| (name, Zeroizing::new(value))).collect(),
            task: Task::Query(Zeroizing::new(signed.body.into_bytes())),
        })
    }
}

/// Parses the URL of an AWS service. It must use TLS, or be a loopback address, so that nobody on
/// the network path can answer in its place.
fn parse_endpoint(name: &str, text: &str) -> Result<Url, Error> {
    let invalid = || {
        Error::invalid(format!(
            "{name} must be https://HOST[:PORT] without a path; http is allowed only for loopback addresses"
        ))
    };
    let url = Url::parse(text).map_err(|_| invalid())?;
    let is_bare = url.username().is_empty()
        && url.password().is_none()
        && url.path() == "/"
        && url.query().is_none()
        && url.fragment().is_none();
    if is_secret(&url) && is_bare && url.host_str().is_some_and(|host| !host.is_empty()) {
        Ok(url)
    } else {
        Err(invalid())
    }
}

/// Returns a URL's host, with the port unless that is the default one.
fn authority(url: &Url) -> String {
    let host = url.host_str().unwrap_or_default();
    url.port().map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"))
}

/// Returns the host of STS in a region such as `eu-central-1`, or `None` if the text is not a region name of
/// a public partition.
fn regional_sts_host(region: &str) -> Option<String> {
    let words: Vec<&str> = region.split('-').collect();
    let (number, words) = words.split_last()?;
    let is_number = (1..=2).contains(&number.len()) && number.bytes().all(|byte| byte.is_ascii_digit());
    let is_word =
        |word: &&str| (2..=12).contains(&word.len()) && word.bytes().all(|byte| byte.is_ascii_lowercase());
    if !is_number || !(2..=3).contains(&words.len()) || !words.iter().all(is_word) {
        return None;
    }
    Some(aws_partition::host("sts", region))
}

/// Whether this is a host name of AWS STS.
fn is_sts(host: &str) -> bool {
    if host == GLOBAL_STS_HOST {
        return true;
    }

    // The rest must be a region, followed by the domain of that region's partition.
    let Some(rest) = host.strip_prefix("sts.").or_else(|| host.strip_prefix("sts-fips.")) else {
        return false;
    };
    let region = rest.split('.').next().unwrap_or_default();
    regional_sts_host(region).is_some_and(|expected| expected.strip_prefix("sts.") == Some(rest))
}

/// Converts a header's name to Go's canonical form, in which each word is capitalized.
fn canonical_header_name(name: &str) -> String {
    let word = |word: &str| {
        let (first, rest) = word.split_at(word.chars().next().map_or(0, char::len_utf8));
        format!("{}{}", first.to_ascii_uppercase(), rest.to_ascii_lowercase())
    };
    name.split('-').map(word).collect::<Vec<_>>().join("-")
}

/// Refuses the unsupported fields `names`, unless they are empty, 0 or false. `why` ends the error message.
pub fn refuse_unless_default(body: &Map<String, Value>, names: &[&str], why: &str) -> Result<(), Error> {
    let is_default = |value: &Value| match value {
        Value::Null | Value::Bool(false) => true,
        Value::String(text) => text.is_empty(),
        Value::Number(number) => number.as_i64() == Some(0),
        Value::Array(items) => items.is_empty(),
        _ => false,
    };
    match names.iter().find(|name| body.get(**name).is_some_and(|value| !is_default(value))) {
        Some(name) => Err(Error::invalid(format!("{name} is not supported: {why}"))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests;
