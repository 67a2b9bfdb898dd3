//! Where `snapshot verify` and `restore` find a backup: in a file, at `s3://BUCKET/KEY`, or at the URL that a schedule's status shows.
//!
//! Credentials, region, endpoint and authorities come from the variables of AWS's own tools.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use conclave_proto::aws_signature::{self, Key, Scope, Unsigned};
use conclave_toolkit::failure::Failure;
use percent_encoding::percent_decode_str;
use reqwest::{Certificate, Client, RequestBuilder, Response};
use tempfile::NamedTempFile;
use url::Url;

/// How long the store may be silent.
const SILENCE_MAX: Duration = Duration::from_secs(60);
const REGION_DEFAULT: &str = "us-east-1";

type Variables<'v> = &'v (dyn Fn(&str) -> Option<String> + Sync);

/// A backup on this machine.
pub enum BackupFile {
    Given(PathBuf),
    /// It is deleted when this is dropped.
    Downloaded(NamedTempFile),
}

impl BackupFile {
    /// Downloads the backup if `source` is the address of one.
    pub async fn of(source: &Path) -> Result<Self, Failure> {
        let variable =
            &|name: &str| Some(std::env::var(name).ok()?.trim().to_owned()).filter(|text| !text.is_empty());
        let text = source.to_str().unwrap_or_default();
        let url = match text.split_once("://") {
            Some(("file", path)) => return Ok(Self::Given(path.into())),
            Some(("s3", object)) => url_of(object, variable)?,
            Some(("http" | "https", _)) => text.to_owned(),
            _ => return Ok(Self::Given(source.to_owned())),
        };
        let url = Url::parse(&url)
            .map_err(|error| Failure::usage(format!("the backup's URL is invalid: {error}")))?;
        download(request(&client(variable)?, url, variable)).await.map(Self::Downloaded)
    }

    pub fn path(&self) -> &Path {
        match self {
            Self::Given(path) => path,
            Self::Downloaded(file) => file.path(),
        }
    }
}

/// The URL of `BUCKET/KEY`.
fn url_of(object: &str, variable: Variables<'_>) -> Result<String, Failure> {
    let named = object
        .split_once('/')
        .filter(|(bucket, key)| !bucket.is_empty() && !key.is_empty() && !key.ends_with('/'));
    let (bucket, key) =
        named.ok_or_else(|| Failure::usage("give the address of one backup: s3://BUCKET/KEY"))?;
    let key = key.split('/').map(aws_signature::encode).collect::<Vec<_>>().join("/");
    let bucket = aws_signature::encode(bucket);
    if let Some(endpoint) = variable("AWS_ENDPOINT_URL_S3").or_else(|| variable("AWS_ENDPOINT_URL")) {
        return Ok(format!("{}/{bucket}/{key}", endpoint.trim_end_matches('/')));
    }
    let region = aws_signature::encode(&region(variable));
    let host = format!("s3.{region}.amazonaws.com{}", if region.starts_with("cn-") { ".cn" } else { "" });
    // The wildcard of AWS's certificate stands for one label.
    Ok(if bucket.contains('.') {
        format!("https://{host}/{bucket}/{key}")
    } else {
        format!("https://{bucket}.{host}/{key}")
    })
}

fn region(variable: Variables<'_>) -> String {
    variable("AWS_REGION")
        .or_else(|| variable("AWS_DEFAULT_REGION"))
        .unwrap_or_else(|| REGION_DEFAULT.to_owned())
}

/// The region that one of AWS's hosts names.
fn region_in(host: &str) -> Option<&str> {
    let host = host.strip_suffix(".cn").unwrap_or(host).strip_suffix(".amazonaws.com")?;
    host.rsplit_once('.').map(|(_, region)| region).filter(|region| *region != "s3")
}

fn client(variable: Variables<'_>) -> Result<Client, Failure> {
    // This fails only if a provider is installed already.
    drop(rustls::crypto::ring::default_provider().install_default());
    let mut builder = Client::builder()
        .connect_timeout(SILENCE_MAX)
        .read_timeout(SILENCE_MAX)
        .redirect(reqwest::redirect::Policy::none())
        .no_proxy();
    let authorities = match variable("AWS_CA_BUNDLE") {
        Some(path) => Certificate::from_pem_bundle(crate::input::read_file(&path)?.as_bytes())
            .map_err(|_| Failure::usage("the file of AWS_CA_BUNDLE has no certificates in PEM"))?,
        None => {
            let system = rustls_native_certs::load_native_certs().certs;
            // One that cannot be parsed would fail the whole client.
            let usable =
                system.iter().filter(|der| rustls::RootCertStore::empty().add((*der).clone()).is_ok());
            usable.filter_map(|der| Certificate::from_der(der).ok()).collect()
        }
    };
    for authority in authorities {
        builder = builder.add_root_certificate(authority);
    }
    builder.build().map_err(|error| Failure::local(format!("cannot set up TLS: {error}")))
}

/// Signed if there are credentials, unless the URL has a query: then it is presigned.
fn request(client: &Client, mut url: Url, variable: Variables<'_>) -> RequestBuilder {
    let keys = variable("AWS_ACCESS_KEY_ID").zip(variable("AWS_SECRET_ACCESS_KEY"));
    let Some((id, secret)) = keys.filter(|_| url.query().is_none()) else { return client.get(url) };
    let encoded = |segment| aws_signature::encode(&percent_decode_str(segment).decode_utf8_lossy());
    let path = url.path().split('/').map(encoded).collect::<Vec<_>>().join("/");
    url.set_path(&path);
    let name = url.host_str().unwrap_or_default();
    let region = region_in(name).map_or_else(|| region(variable), str::to_owned);
    let host = url.port().map_or_else(|| name.to_owned(), |port| format!("{name}:{port}"));
    let (body_sha256, session) = (aws_signature::hash(b""), variable("AWS_SESSION_TOKEN"));
    let mut headers = vec![("x-amz-content-sha256", body_sha256.as_str())];
    headers.extend(session.as_deref().map(|token| ("x-amz-security-token", token)));
    let signed = aws_signature::sign(
        &Key { id: &id, secret: &secret },
        Scope { service: "s3", region: &region, host: &host },
        Unsigned { method: "GET", path: &path, query: "", headers: &headers, body_sha256: &body_sha256 },
        u64::try_from(jiff::Timestamp::now().as_millisecond()).unwrap_or_default(),
    );
    signed
        .into_iter()
        .flatten()
        .fold(client.get(url), |request, (name, value)| request.header(name, value.as_str()))
}

async fn download(request: RequestBuilder) -> Result<NamedTempFile, Failure> {
    let unwritable = |error: std::io::Error| {
        let folder = std::env::temp_dir();
        Failure::local(format!("cannot download the backup to {} (TMPDIR): {error}", folder.display()))
    };
    let mut response = request.send().await.map_err(unanswered)?;
    if response.status() != 200 {
        return Err(refused(&response));
    }
    let mut file = tempfile::Builder::new().prefix("downloaded-backup-").tempfile().map_err(unwritable)?;
    while let Some(chunk) = response.chunk().await.map_err(unanswered)? {
        file.write_all(&chunk).map_err(unwritable)?;
    }
    Ok(file)
}

/// Without the URL, which may be a credential.
fn unanswered(error: reqwest::Error) -> Failure {
    let error = error.without_url();
    let mut cause: &dyn std::error::Error = &error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    let failure = Failure::local(format!("cannot download the backup: {cause}"));
    if cause.to_string().contains("UnknownIssuer") {
        return failure
            .with_hint("Set AWS_CA_BUNDLE to a file with the certificate of the store's authority");
    }
    failure
}

fn refused(response: &Response) -> Failure {
    let status = response.status().as_u16();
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
        let url = |object: &str, name: &'static str, value: &'static str| {
            url_of(object, &move |asked| (asked == name).then(|| value.to_owned())).ok()
        };
        let at_aws = url("b/prod/a b+.snap", "AWS_REGION", "eu-west-1");
        assert_eq!(at_aws.unwrap(), "https://b.s3.eu-west-1.amazonaws.com/prod/a%20b%2B.snap");
        assert_eq!(url("b.c/a", "", "").unwrap(), "https://s3.us-east-1.amazonaws.com/b.c/a");
        assert_eq!(url("b/a", "AWS_ENDPOINT_URL", "http://minio:9000/").unwrap(), "http://minio:9000/b/a");
        assert_eq!(["b", "b/", "b/prod/", "/a"].map(|object| url(object, "", "")), [const { None }; 4]);
    }

    #[test]
    fn the_hosts_of_aws_name_their_region() {
        assert_eq!(region_in("b.s3.eu-west-1.amazonaws.com"), Some("eu-west-1"));
        assert_eq!(region_in("s3.cn-north-1.amazonaws.com.cn"), Some("cn-north-1"));
        assert_eq!(["b.s3.amazonaws.com", "s3.amazonaws.com", "minio.example"].map(region_in), [None; 3]);
    }
}
