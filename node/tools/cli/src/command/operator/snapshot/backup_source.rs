//! Where `snapshot verify` and `restore` find a backup: in a file, at the nodes, at `s3://BUCKET/KEY`, or at the URL that a schedule's status shows.
//!
//! Credentials, region, endpoint and CA certificates are found in the same way as AWS's own tools find them.

use std::path::{Path, PathBuf};
use std::time::Duration;

use conclave_cloud::Variables;
use conclave_cloud::aws::{self, Chain, Credentials, Options, REGION_DEFAULT};
use conclave_cloud::http::{Client, Request, Settings};
use conclave_proto::aws_partition::PARTITIONS;
use conclave_proto::aws_signature;
use conclave_toolkit::failure::Failure;
use percent_encoding::percent_decode_str;
use tempfile::NamedTempFile;
use tokio::io::AsyncWriteExt as _;
use url::Url;

/// Maximum time that the object store may send nothing during a download.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// A backup on this machine.
pub enum BackupFile {
    Given(PathBuf),
    /// A temporary file, which is deleted when this value is dropped.
    Downloaded(NamedTempFile),
}

impl BackupFile {
    /// Downloads the backup if `source` is an S3 or HTTP URL. Any other source is taken for a local file.
    pub async fn of(source: &Path) -> Result<Self, Failure> {
        let variables = Variables::of_process();
        let chain = Chain::new(Options::default(), variables.clone());
        let region = async || chain.region().await.unwrap_or_else(|| REGION_DEFAULT.to_owned());
        let text = source.to_str().unwrap_or_default();
        let url = match text.split_once("://") {
            Some(("file", path)) => return Ok(Self::Given(path.into())),
            Some(("s3", object)) => url_of(object, &region().await, &variables)?,
            Some(("http" | "https", _)) => text.to_owned(),
            _ => return Ok(Self::Given(source.to_owned())),
        };
        let url = Url::parse(&url)
            .map_err(|error| Failure::usage(format!("the backup's URL is invalid: {error}")))?;

        let tls = aws::tls(&variables).config(&url).await.map_err(failed)?;
        let client = Client::new(tls, Settings::default()).map_err(failed)?;
        let mut file = temporary_file()?;

        // A URL with a query is presigned, and must not be signed again.
        let may_sign = url.query().is_none();
        // Try without a signature first, unless the source is `s3://` or an access key is set. Any other URL
        // may belong to anybody, so its server gets a role's session token only if it demands credentials.
        let prefers_signature = text.starts_with("s3:") || variables.get("AWS_ACCESS_KEY_ID").is_some();
        if !may_sign || !prefers_signature {
            match client.download(&get(url.clone()), &mut file).await.map_err(failed)? {
                200 => return Ok(Self::Downloaded(file)),
                401 | 403 if may_sign => {}
                status => return Err(refused(status)),
            }
        }

        // `missing` says why no credentials were found, for the error message.
        let (request, missing) = match chain.credentials().await {
            Ok(credentials) => (signed(url, &credentials, &region().await), None),
            // Without credentials, try anyway: the object may be public.
            Err(error) => (get(url), Some(error.to_string())),
        };
        match (client.download(&request, &mut file).await.map_err(failed)?, missing) {
            (200, _) => Ok(Self::Downloaded(file)),
            (status @ (401 | 403), Some(missing)) => Err(refused(status).with_hint(&missing)),
            (status, _) => Err(refused(status)),
        }
    }

    /// Like [`BackupFile::of`], but also downloads a backup that the nodes keep. Only that needs the `client`.
    pub async fn find(
        source: &Path,
        client: impl FnOnce() -> Result<conclave_client::Client, Failure>,
    ) -> Result<Self, Failure> {
        let Some(name) = name_at_nodes(source) else { return Self::of(source).await };
        let file = temporary_file()?;
        let mut sink = tokio::fs::File::from_std(file.reopen().map_err(unwritable)?);
        client()?.download(&format!("{}/{name}", super::PATH_LOCAL), &mut sink).await?;
        sink.flush().await.map_err(unwritable)?;
        Ok(Self::Downloaded(file))
    }

    pub fn path(&self) -> &Path {
        match self {
            Self::Given(path) => path,
            Self::Downloaded(file) => file.path(),
        }
    }
}

/// Returns `source` if it is no file here, and is named like the backups that the nodes keep.
fn name_at_nodes(source: &Path) -> Option<&str> {
    let is_named_so =
        |name: &&str| name.starts_with("conclave-") && name.ends_with(".snap") && !name.contains('/');
    source.to_str().filter(is_named_so).filter(|_| !source.exists())
}

fn temporary_file() -> Result<NamedTempFile, Failure> {
    tempfile::Builder::new().prefix("downloaded-backup-").tempfile().map_err(unwritable)
}

fn unwritable(error: std::io::Error) -> Failure {
    Failure::local(format!(
        "cannot download the backup to {} (TMPDIR): {error}",
        std::env::temp_dir().display()
    ))
}

/// Returns the URL of the S3 object `BUCKET/KEY`.
fn url_of(object: &str, region: &str, variables: &Variables) -> Result<String, Failure> {
    let named = object
        .split_once('/')
        .filter(|(bucket, key)| !bucket.is_empty() && !key.is_empty() && !key.ends_with('/'));
    let (bucket, key) =
        named.ok_or_else(|| Failure::usage("give the address of one backup: s3://BUCKET/KEY"))?;
    let key = key.split('/').map(aws_signature::encode).collect::<Vec<_>>().join("/");
    let bucket = aws_signature::encode(bucket);

    if let Some(endpoint) = aws::endpoint("S3", variables) {
        return Ok(format!("{}/{bucket}/{key}", endpoint.trim_end_matches('/')));
    }

    let host = aws::host("s3", &aws_signature::encode(region), variables);
    // A bucket with a dot goes into the path, because the wildcard of AWS's certificate stands for only one
    // label.
    Ok(if bucket.contains('.') {
        format!("https://{host}/{bucket}/{key}")
    } else {
        format!("https://{bucket}.{host}/{key}")
    })
}

/// Returns the region in the name of one of AWS's hosts.
fn region_in(host: &str) -> Option<&str> {
    let host =
        PARTITIONS.iter().find_map(|partition| host.strip_suffix(partition.domain)?.strip_suffix('.'))?;
    host.rsplit_once('.').map(|(_, region)| region).filter(|region| *region != "s3")
}

fn get(url: Url) -> Request {
    Request::get("the store", url).limit(SILENCE_MAX)
}

/// Builds a signed request for `url`. A region in the host's name takes precedence over `region`.
fn signed(mut url: Url, credentials: &Credentials, region: &str) -> Request {
    let encoded = |segment| aws_signature::encode(&percent_decode_str(segment).decode_utf8_lossy());
    let path = url.path().split('/').map(encoded).collect::<Vec<_>>().join("/");
    url.set_path(&path);
    let region = region_in(url.host_str().unwrap_or_default()).unwrap_or(region);
    credentials.signed("s3", region, get(url.clone()))
}

fn failed(error: conclave_cloud::Error) -> Failure {
    let cause = error.to_string();
    let failure = Failure::local(format!("cannot download the backup: {cause}"));
    if cause.contains(conclave_client::UNTRUSTED) {
        return failure
            .with_hint("Set AWS_CA_BUNDLE to a file with the certificate of the store's authority");
    }
    failure
}

fn refused(status: u16) -> Failure {
    let hint = match status {
        404 => "there is no such bucket or backup",
        301 | 307 | 400 => "set AWS_REGION to the region of the bucket",
        401 | 403 => {
            "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY to a key that may read it (s3:GetObject), and check its name"
        }
        _ => "try again, or see the store's own log",
    };
    Failure::local(format!("cannot download the backup: the store answered {status}: {hint}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_object_lies_at_aws_unless_an_endpoint_is_set() {
        let url = |object, name, value| url_of(object, "eu-west-1", &Variables::only(&[(name, value)])).ok();
        let at_aws = url("b/prod/a b+.snap", "", "");
        assert_eq!(at_aws.unwrap(), "https://b.s3.eu-west-1.amazonaws.com/prod/a%20b%2B.snap");
        assert_eq!(url("b.c/a", "", "").unwrap(), "https://s3.eu-west-1.amazonaws.com/b.c/a");
        assert_eq!(url("b/a", "AWS_ENDPOINT_URL", "http://minio:9000/").unwrap(), "http://minio:9000/b/a");
        assert_eq!(["b", "b/", "b/prod/", "/a"].map(|object| url(object, "", "")), [const { None }; 4]);
    }

    #[test]
    fn the_hosts_of_aws_name_their_region() {
        assert_eq!(region_in("b.s3.eu-west-1.amazonaws.com"), Some("eu-west-1"));
        assert_eq!(region_in("s3.eusc-de-east-1.amazonaws.eu"), Some("eusc-de-east-1"));
        assert_eq!(region_in("s3.cn-north-1.amazonaws.com.cn"), Some("cn-north-1"));
        assert_eq!(["b.s3.amazonaws.com", "s3.amazonaws.com", "minio.example"].map(region_in), [None; 3]);
    }
}
