//! A schedule's settings in requests and responses, under Vault Enterprise's names.

use conclave_schema::field::Groups;
use conclave_schema::{Choice, Deferred, Either, Invalid, Object, OneOf, Request, Response, lenient};

/// Longest text of a setting, in bytes; certificates may be longer.
const TEXT_BYTES_MAX: usize = 1_024;
const AUTHORITIES_BYTES_MAX: usize = 64 * 1024;

/// The settings of all storage types. Only those of a schedule's own type are read.
pub const FIELDS: Groups = &[ScheduleRequest::FIELDS, LocalRequest::FIELDS, S3Request::FIELDS];

#[derive(Request)]
pub struct ScheduleRequest {
    /// The time between two backups. A new schedule needs it.
    #[api(duration)]
    pub interval: Option<i64>,
    /// The number of backups to keep, besides all that are younger than so many intervals. The default, 0, keeps those
    /// of the last 7 intervals, and one for each of the last 7 days and 4 weeks.
    pub retain: Option<i64>,
    /// Where backups go. A new schedule needs it.
    #[api(with = storage_type)]
    pub storage_type: Option<OneOf<StorageType>>,
    /// The folder on the nodes, or the prefix of the keys in the bucket.
    #[api(with = line)]
    pub path_prefix: Option<String>,
    /// How the names of the files begin. Default: `vault-snapshot`.
    #[api(with = line)]
    pub file_prefix: Option<String>,
    #[api(hidden)]
    pub autoload_enabled: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Choice)]
pub enum StorageType {
    Local,
    #[api(rename = "aws-s3")]
    AwsS3,
}

#[derive(Request)]
pub struct LocalRequest {
    /// The most bytes that local backups may take. Default: no limit.
    pub local_max_space: Option<i64>,
}

#[derive(Request)]
pub struct S3Request {
    /// The name of the bucket.
    #[api(with = line)]
    pub aws_s3_bucket: Option<String>,
    /// The bucket's region. If an endpoint is given, the default is `us-east-1`.
    #[api(with = line)]
    pub aws_s3_region: Option<String>,
    /// The address of an S3-compatible store, instead of AWS.
    #[api(with = line)]
    pub aws_s3_endpoint: Option<String>,
    /// Reach the store over plain HTTP.
    pub aws_s3_disable_tls: Option<bool>,
    /// Name the bucket in the URL's path, not in its host.
    pub aws_s3_force_path_style: Option<bool>,
    /// Whether the store should also encrypt the files, with its own key.
    pub aws_s3_server_side_encryption: Option<bool>,
    /// Whether the store should also encrypt the files, with a KMS key.
    pub aws_s3_enable_kms: Option<bool>,
    /// The KMS key for `aws_s3_enable_kms`. Default: the store's own KMS key.
    #[api(with = deferred_line)]
    pub aws_s3_kms_key: Deferred<Option<String>>,
    /// The CAs to trust for the store, as PEM.
    #[api(bytes_max = AUTHORITIES_BYTES_MAX)]
    pub aws_s3_ca_certificate: Option<String>,
    /// The ID of an access key. Default: the node's own credentials.
    #[api(with = line)]
    pub aws_access_key_id: Option<String>,
    /// The secret that belongs to `aws_access_key_id`.
    #[api(secret, with = line)]
    pub aws_secret_access_key: Option<String>,
    /// The session token, if the key is a temporary one.
    #[api(secret, bytes_max = 4 * TEXT_BYTES_MAX)]
    pub aws_session_token: String,
}

/// A schedule in the form that Vault returns, without any credentials.
#[derive(Response)]
pub struct BackupSchedule {
    /// In seconds.
    pub interval: u64,
    /// 0 if backups are kept by age.
    pub retain: u32,
    pub path_prefix: String,
    pub file_prefix: String,
    pub storage_type: OneOf<StorageType>,
    #[api(flatten)]
    pub storage: Either<LocalSettings, S3Settings>,
}

#[derive(Response)]
pub struct LocalSettings {
    /// The most bytes that local backups may take. 0 means no limit.
    pub local_max_space: u64,
}

#[derive(Response)]
pub struct S3Settings {
    pub aws_s3_bucket: String,
    pub aws_s3_region: String,
    pub aws_s3_endpoint: String,
    pub aws_s3_disable_tls: bool,
    pub aws_s3_force_path_style: bool,
    pub aws_s3_server_side_encryption: bool,
    pub aws_s3_enable_kms: bool,
    pub aws_s3_kms_key: String,
    pub aws_s3_ca_certificate: String,
}

fn line(body: &Object, name: &str) -> Result<Option<String>, Invalid> {
    let given = lenient::text(body, name)?.map(|text| trimmed(&text));
    if given.as_ref().is_some_and(|text| text.len() > TEXT_BYTES_MAX || text.contains(char::is_control)) {
        return Err(Invalid::new(format!(
            "'{name}' has at most {TEXT_BYTES_MAX} bytes, none of them control characters"
        )));
    }
    Ok(given)
}

fn storage_type(body: &Object, name: &str) -> Result<Option<OneOf<StorageType>>, Invalid> {
    Ok(line(body, name)?.map(OneOf::from_text))
}

fn deferred_line(body: &Object, name: &str) -> Result<Deferred<Option<String>>, Invalid> {
    Ok(Deferred::Parsed(line(body, name)))
}

/// Removes the whitespace and the byte order mark that a value from a file may have.
pub fn trimmed(text: &str) -> String {
    text.trim_start_matches('\u{feff}').trim().to_owned()
}
