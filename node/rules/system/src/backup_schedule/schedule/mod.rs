//! Parses the settings of one schedule, from the API or from a configuration file. They have the same names as in
//! Vault Enterprise.

use std::fmt;
use std::net::Ipv6Addr;

use conclave_kernel::Error;
use conclave_kernel::external_call::holds_authorities;
use conclave_kernel::ignored_ca::IgnoredCa;
use conclave_schema::{Either, OneOf};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use url::{Host, Url};

use super::retention::{RETAIN_MAX, Retention};
use super::settings::{
    BackupSchedule, LocalRequest, LocalSettings, S3Request, S3Settings, ScheduleRequest, StorageType, trimmed,
};

const INTERVAL_S_MAX: i64 = 366 * 86_400;
const FILE_PREFIX_DEFAULT: &str = "vault-snapshot";
const FILE_PREFIX_BYTES_MAX: usize = 128;
/// The region for S3-compatible stores that have no regions.
const REGION_DEFAULT: &str = "us-east-1";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    pub interval_s: u64,
    /// See [`Schedule::retention`].
    retain: u32,
    /// Tells a `retain` of 1 that somebody has asked for from the default of earlier releases.
    #[serde(default)]
    is_retain_set: bool,
    pub path_prefix: String,
    pub file_prefix: String,
    pub place: Destination,
}

/// Where backups are written.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Destination {
    /// A folder of the node that makes the backup. `max_bytes`: the total size of the schedule's files
    /// there; 0: no limit.
    Local {
        max_bytes: u64,
    },
    S3(S3),
}

/// A bucket of AWS S3 or of a store that speaks its protocol.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct S3 {
    pub bucket: String,
    pub region: String,
    /// A host with or without a scheme and a port; empty: the AWS endpoint of the region.
    pub endpoint: String,
    pub disable_tls: bool,
    pub force_path_style: bool,
    pub encryption: Encryption,
    /// The certificate authorities to trust (PEM); empty: those that the node's system trusts.
    pub authorities: String,
    /// The access keys. With `None`, the node takes them from its environment.
    pub keys: Option<Keys>,
}

/// The server-side encryption to request; the backup is already encrypted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Encryption {
    BucketDefault,
    Aes256,
    /// With this KMS key; empty: with the account's default key.
    Kms(String),
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Keys {
    pub id: String,
    pub secret: String,
    /// Empty unless the keys are temporary.
    pub session_token: String,
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Keys")
    }
}

impl Schedule {
    /// Parses the settings in `body`. Fields that it leaves out keep their values from `before`.
    ///
    /// # Errors
    /// [`Error::Invalid`]: a setting is missing or wrong. The message says which.
    pub fn parse(body: &Map<String, Value>, before: Option<&Self>) -> Result<Self, Error> {
        let request = ScheduleRequest::parse(body)?;
        let interval_s = match request.interval {
            Some(given) if (1..=INTERVAL_S_MAX).contains(&given) => given.unsigned_abs(),
            Some(_) => return Err(Error::invalid("'interval' must be from 1s to 366 days")),
            None => before.map(|before| before.interval_s).ok_or_else(|| missing("interval", "24h"))?,
        };
        let count = match request.retain.map(u32::try_from) {
            Some(Ok(0)) => None,
            Some(Ok(given @ ..=RETAIN_MAX)) => Some(given),
            Some(_) => return Err(Error::invalid(format!("'retain' must be from 0 to {RETAIN_MAX}"))),
            None => before.and_then(|before| before.retention().count),
        };

        let file_prefix = request
            .file_prefix
            .filter(|given| !given.is_empty())
            .or_else(|| before.map(|before| before.file_prefix.clone()))
            .unwrap_or_else(|| FILE_PREFIX_DEFAULT.to_owned());
        if file_prefix.len() > FILE_PREFIX_BYTES_MAX || !is_plain(&file_prefix) {
            return Err(Error::invalid("'file_prefix' has at most 128 letters, digits, '-', '_' and '.'"));
        }

        if request.autoload_enabled {
            return Err(Error::invalid("'autoload_enabled' is not supported: leave it out"));
        }

        let place = parse_destination(
            &request.storage_type.unwrap_or_default(),
            body,
            before.map(|before| &before.place),
        )?;
        let path_prefix = request.path_prefix.or_else(|| before.map(|before| before.path_prefix.clone()));
        let path_prefix = match (&place, path_prefix.unwrap_or_default()) {
            (Destination::Local { .. }, folder) => check_folder(folder)?,
            (Destination::S3(_), prefix) => check_prefix(&prefix)?,
        };
        let retain = count.unwrap_or(1);
        Ok(Self { interval_s, retain, is_retain_set: count == Some(1), path_prefix, file_prefix, place })
    }

    pub fn retention(&self) -> Retention {
        let count = (self.retain > 1 || self.is_retain_set).then_some(self.retain);
        Retention { interval_ms: self.interval_s.saturating_mul(1_000), count }
    }

    /// Reports the configured CA as ignored if the store is reached without TLS.
    pub fn ignored_ca(&self) -> Option<IgnoredCa> {
        let Destination::S3(s3) = &self.place else { return None };
        let ignored =
            IgnoredCa::of_url("aws_s3_ca_certificate", &s3.authorities, s3.base_url().ok()?.as_str())?;
        Some(IgnoredCa { remedy: "set aws_s3_disable_tls=false", ..ignored })
    }

    pub(super) fn described(&self) -> BackupSchedule {
        let (storage_type, storage) = match &self.place {
            Destination::Local { max_bytes } => {
                (StorageType::Local, Either::Left(LocalSettings { local_max_space: *max_bytes }))
            }
            Destination::S3(s3) => (StorageType::AwsS3, Either::Right(s3.described())),
        };
        BackupSchedule {
            interval: self.interval_s,
            retain: self.retention().count.unwrap_or(0),
            path_prefix: self.path_prefix.clone(),
            file_prefix: self.file_prefix.clone(),
            storage_type: storage_type.into(),
            storage,
        }
    }
}

fn missing(name: &str, example: &str) -> Error {
    Error::invalid(format!("'{name}' is missing: set it, such as {name}={example}"))
}

/// Whether `text` has only characters that every file system and every object store accepts without escapes.
pub(super) fn is_plain(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.'))
}

fn parse_destination(
    storage_type: &OneOf<StorageType>,
    body: &Map<String, Value>,
    before: Option<&Destination>,
) -> Result<Destination, Error> {
    let is_s3 = match storage_type {
        OneOf::Known(known) => *known == StorageType::AwsS3,
        OneOf::Other(other) => match (other.as_str(), before) {
            ("", Some(before)) => matches!(before, Destination::S3(_)),
            ("", None) => return Err(missing("storage_type", "local, or aws-s3")),
            ("s3", _) => true,
            ("azure-blob" | "google-gcs", _) => {
                let message = "this 'storage_type' is not supported: use local, or aws-s3 with the \
                               S3-compatible endpoint of your store";
                return Err(Error::invalid(message));
            }
            _ => return Err(Error::invalid("'storage_type' must be local or aws-s3")),
        },
    };

    if is_s3 {
        let before = if let Some(Destination::S3(before)) = before { Some(before) } else { None };
        return s3(S3Request::parse(body)?, before).map(Destination::S3);
    }

    let max_bytes = match LocalRequest::parse(body)?.local_max_space {
        Some(given) => u64::try_from(given)
            .map_err(|_| Error::invalid("'local_max_space' is a number of bytes; 0 means no limit"))?,
        None => match before {
            Some(Destination::Local { max_bytes }) => *max_bytes,
            _ => 0,
        },
    };
    Ok(Destination::Local { max_bytes })
}

fn s3(request: S3Request, before: Option<&S3>) -> Result<S3, Error> {
    let setting = |given: &Option<String>, of: fn(&S3) -> &String| {
        given.as_ref().or(before.map(of)).cloned().unwrap_or_default()
    };
    let flag = |given: Option<bool>, of: fn(&S3) -> bool| given.unwrap_or_else(|| before.is_some_and(of));

    let bucket = setting(&request.aws_s3_bucket, |s3| &s3.bucket);
    if bucket.is_empty() || !is_plain(&bucket) {
        return Err(Error::invalid("'aws_s3_bucket' is missing or not a bucket's name"));
    }

    let endpoint = setting(&request.aws_s3_endpoint, |s3| &s3.endpoint);
    let mut region = setting(&request.aws_s3_region, |s3| &s3.region);
    if region.is_empty() {
        if endpoint.is_empty() {
            return Err(missing("aws_s3_region", "eu-central-1"));
        }
        REGION_DEFAULT.clone_into(&mut region);
    }
    if !is_plain(&region) {
        return Err(Error::invalid("'aws_s3_region' is not a region's name"));
    }

    let authorities = setting(&request.aws_s3_ca_certificate, |s3| &s3.authorities);
    if !holds_authorities(&authorities) {
        return Err(Error::invalid("'aws_s3_ca_certificate' cannot be read as PEM certificates"));
    }

    let s3 = S3 {
        bucket,
        region,
        endpoint,
        disable_tls: flag(request.aws_s3_disable_tls, |s3| s3.disable_tls),
        force_path_style: flag(request.aws_s3_force_path_style, |s3| s3.force_path_style),
        encryption: encryption(&request, before.map(|before| &before.encryption))?,
        authorities,
        keys: keys(request, before.and_then(|before| before.keys.as_ref()))?,
    };
    s3.base_url()?;
    Ok(s3)
}

fn encryption(request: &S3Request, before: Option<&Encryption>) -> Result<Encryption, Error> {
    let was = |expected: fn(&Encryption) -> bool| before.is_some_and(expected);
    let aes = request.aws_s3_server_side_encryption;
    let kms = request.aws_s3_enable_kms;
    // Turning one kind of encryption on turns the other off, unless the request sets both.
    let aes = aes.unwrap_or_else(|| was(|before| *before == Encryption::Aes256) && kms != Some(true));
    let kms = kms.unwrap_or_else(|| was(|before| matches!(before, Encryption::Kms(_))) && !aes);
    let before = if let Some(Encryption::Kms(key)) = before { key.as_str() } else { "" };

    match (aes, kms) {
        (true, true) => {
            Err(Error::invalid("set only one of 'aws_s3_server_side_encryption' and 'aws_s3_enable_kms'"))
        }
        (true, false) => Ok(Encryption::Aes256),
        (false, true) => {
            Ok(Encryption::Kms(request.aws_s3_kms_key.get()?.unwrap_or_else(|| before.to_owned())))
        }
        (false, false) => Ok(Encryption::BucketDefault),
    }
}

/// Returns the access keys after a request. New keys replace all parts of the old ones. An empty ID and
/// secret mean that the node takes them from its environment.
fn keys(request: S3Request, before: Option<&Keys>) -> Result<Option<Keys>, Error> {
    let id = request.aws_access_key_id;
    let secret = request.aws_secret_access_key;
    let session_token = trimmed(&request.aws_session_token);
    if id.is_none() && secret.is_none() && session_token.is_empty() {
        return Ok(before.cloned());
    }

    match (id.unwrap_or_default(), secret.unwrap_or_default()) {
        (id, secret) if id.is_empty() && secret.is_empty() && session_token.is_empty() => Ok(None),
        (id, secret) if id.is_empty() || secret.is_empty() => {
            let both = "'aws_access_key_id' and 'aws_secret_access_key' belong together: send both, or \
                        neither to use the node's environment";
            Err(Error::invalid(both))
        }
        (id, secret) => Ok(Some(Keys { id, secret, session_token })),
    }
}

fn check_folder(folder: String) -> Result<String, Error> {
    if !folder.starts_with('/') {
        return Err(Error::invalid(
            "'path_prefix' must be the absolute path of a folder, such as /var/backups/conclave",
        ));
    }
    Ok(folder)
}

/// Checks a key prefix, and returns it without slashes around it. Empty segments and dots are refused,
/// because HTTP clients normalise them, and then the signature would not match.
fn check_prefix(prefix: &str) -> Result<String, Error> {
    let prefix = prefix.trim_matches('/');
    if !prefix.is_empty() && prefix.split('/').any(|segment| matches!(segment, "" | "." | "..")) {
        return Err(Error::invalid("'path_prefix' must not have a segment that is empty, '.' or '..'"));
    }
    Ok(prefix.to_owned())
}

impl S3 {
    fn described(&self) -> S3Settings {
        let kms_key = if let Encryption::Kms(key) = &self.encryption { Some(key.clone()) } else { None };
        S3Settings {
            aws_s3_bucket: self.bucket.clone(),
            aws_s3_region: self.region.clone(),
            aws_s3_endpoint: self.endpoint.clone(),
            aws_s3_disable_tls: self.disable_tls,
            aws_s3_force_path_style: self.force_path_style,
            aws_s3_server_side_encryption: self.encryption == Encryption::Aes256,
            aws_s3_enable_kms: kms_key.is_some(),
            aws_s3_kms_key: kms_key.unwrap_or_default(),
            aws_s3_ca_certificate: self.authorities.clone(),
        }
    }

    /// The URL of the bucket, without a slash at its end.
    ///
    /// # Errors
    /// [`Error::Invalid`]: the endpoint is not valid.
    pub fn base_url(&self) -> Result<Url, Error> {
        let invalid =
            || Error::invalid("'aws_s3_endpoint' must be a host such as https://minio.example:9000");
        let mut endpoint = self.endpoint.trim_end_matches('/').to_owned();
        if endpoint.is_empty() {
            endpoint = conclave_proto::aws_partition::host("s3", &self.region);
        }
        if !endpoint.contains("://") {
            endpoint = format!("{}://{endpoint}", if self.disable_tls { "http" } else { "https" });
        }

        let mut url = Url::parse(&endpoint).map_err(|_| invalid())?;
        let is_root = url.path() == "/" && url.query().is_none() && url.fragment().is_none();
        let has_user = !url.username().is_empty() || url.password().is_some();
        if !matches!(url.scheme(), "http" | "https") || !is_root || has_user {
            return Err(invalid());
        }
        if url.scheme() == "http" && !self.disable_tls {
            return Err(Error::invalid(
                "'aws_s3_endpoint' uses http: use https, or set 'aws_s3_disable_tls'",
            ));
        }
        if url.scheme() == "https" && self.disable_tls {
            return Err(Error::invalid("'aws_s3_endpoint' uses https, but 'aws_s3_disable_tls' is set"));
        }

        let host = match url.host().ok_or_else(invalid)? {
            Host::Domain(name) => Some(name.to_owned()),
            Host::Ipv4(address) if address.is_link_local() => return Err(metadata_address_error()),
            Host::Ipv6(address) if is_link_local(address) => return Err(metadata_address_error()),
            Host::Ipv4(_) | Host::Ipv6(_) => None,
        };

        // The bucket goes into the path where it cannot be a subdomain: an IP address and `localhost` have no
        // subdomains, and a wildcard in a TLS certificate stands for one label only.
        let subdomain = host.filter(|name| {
            !self.force_path_style
                && name != "localhost"
                && (url.scheme() == "http" || !self.bucket.contains('.'))
        });
        match subdomain {
            Some(name) => url.set_host(Some(&format!("{}.{name}", self.bucket))).map_err(|_| invalid())?,
            None => url.set_path(&self.bucket),
        }
        Ok(url)
    }
}

/// Whether an address is link-local, or in the range of AWS's metadata service for IPv6 (`fd00:ec2::254`).
fn is_link_local(address: Ipv6Addr) -> bool {
    address.is_unicast_link_local()
        || address.segments()[..2] == [0xfd00, 0x0ec2]
        || address.to_ipv4_mapped().is_some_and(|address| address.is_link_local())
}

/// Returns the error for an endpoint at an address where clouds serve the credentials of instances.
fn metadata_address_error() -> Error {
    Error::invalid(
        "'aws_s3_endpoint' must not be a link-local address: clouds serve the credentials of instances there",
    )
}

#[cfg(test)]
mod tests;
