//! Parses Key Vault's requests.

use conclave_kernel::cloud_apis::Api;
use conclave_kernel::{Error, Query};

use super::ACTIONS;
use super::errors::{bad_parameter, not_implemented};
use super::parameters::{API_VERSION, MAX_RESULTS, Parameters, SKIP_TOKEN, VAULT, VERSION, check_name};
use crate::cloud::Translated;

const PARAMETER_BYTES_MAX: usize = 512;

/// Whether a path is below `/secrets` or `/deletedsecrets`.
pub fn is_path(path: &str) -> bool {
    let rest = path.strip_prefix("/secrets").or_else(|| path.strip_prefix("/deletedsecrets"));
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Translates a request into a request to the mount. `vault` is the URL that the client used, without a path.
/// Any `api-version` is accepted, because secrets are the same in all.
///
/// # Errors
/// A refusal in Key Vault's terms.
pub fn request(
    method: &str,
    path: &str,
    query: &Query,
    vault: &str,
    body: &[u8],
) -> Result<Translated, Error> {
    let segments: Vec<&str> = path.trim_matches('/').splitn(4, '/').collect();
    let parameters = || Parameters::read(&mut serde_json::Deserializer::from_slice(body));
    let (action, folder, name, version) = match (method, &segments[..]) {
        ("POST", ["secrets", "restore"] | ["secrets", _, "backup"]) => {
            return Err(not_implemented(
                "Conclave makes no backups of single secrets: see 'conclave operator snapshot'.",
            ));
        }
        ("GET", ["secrets"]) => ("GetSecrets", "metadata", None, None),
        ("GET", ["secrets", name, "versions"]) => ("GetSecretVersions", "metadata", Some(name), None),
        ("GET", ["secrets", name] | ["secrets", name, _]) => {
            ("GetSecret", "data", Some(name), segments.get(2))
        }
        ("PUT", ["secrets", name]) => parameters().map(|_| ("SetSecret", "data", Some(name), None))?,
        ("PATCH", ["secrets", name] | ["secrets", name, _]) => {
            ("UpdateSecret", folder_of_update(&parameters()?), Some(name), segments.get(2))
        }
        ("DELETE", ["secrets", name]) => ("DeleteSecret", "metadata", Some(name), None),
        ("GET", ["deletedsecrets"]) => ("GetDeletedSecrets", "metadata", None, None),
        ("GET", ["deletedsecrets", name]) => ("GetDeletedSecret", "metadata", Some(name), None),
        ("DELETE", ["deletedsecrets", name]) => ("PurgeDeletedSecret", "metadata", Some(name), None),
        ("POST", ["deletedsecrets", name, "recover"]) => {
            ("RecoverDeletedSecret", "undelete", Some(name), None)
        }
        _ => return Err(bad_parameter("Key Vault has no operation with this method and path.")),
    };

    for part in name.into_iter().chain(version) {
        check_name(part)?;
    }
    if query.first("outContentType").is_some() {
        return Err(bad_parameter(
            "outContentType is for certificates, which Conclave does not keep as secrets.",
        ));
    }

    let row =
        ACTIONS.iter().find(|row| row.name == action && row.folder == folder).ok_or(Error::Unsupported)?;
    let mut request = Translated::new(Api::Azure, row, name.map_or("", |name| name))
        .with(VAULT, vault)
        .with(VERSION, version.map_or("", |version| version));

    // The listing operations are those whose names are plurals.
    if action.ends_with('s') {
        for parameter in [MAX_RESULTS, SKIP_TOKEN, API_VERSION] {
            let given = query.first(parameter).unwrap_or_default();
            if given.len() > PARAMETER_BYTES_MAX {
                return Err(bad_parameter(format!("{parameter} is too long.")));
            }
            request = request.with(parameter, given);
        }
    }
    if matches!(method, "PUT" | "PATCH") {
        request.body = body.to_vec();
    }
    Ok(request)
}

/// Chooses the folder of KV v2's API, such as `metadata`, by which an update is authorized. A caller who only enables
/// or disables a version needs only the right for that.
fn folder_of_update(given: &Parameters) -> &'static str {
    if given.has_properties() {
        return "metadata";
    }
    match given.attributes().enabled {
        Some(true) => "undelete",
        Some(false) => "delete",
        None => "metadata",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_goes_to_the_folder_of_what_it_does() {
        for (method, path, body, expected) in [
            ("GET", "/secrets/db/", "", Some("data/db")),
            ("GET", "/secrets/versions", "", Some("data/versions")),
            ("GET", "/secrets/db/versions", "", Some("metadata/db")),
            ("PUT", "/secrets/restore", r#"{"value": "x", "tags": null}"#, Some("data/restore")),
            (
                "PATCH",
                "/secrets/db/1",
                r#"{"attributes": {"enabled": false, "created": 1}}"#,
                Some("delete/db"),
            ),
            ("PATCH", "/secrets/db/", r#"{"attributes": {"enabled": true, "exp": 1}}"#, Some("metadata/db")),
            ("PATCH", "/secrets/db/", r#"{"attributes": {"exp": 999999999999}}"#, None),
            ("GET", "/secrets/../sys", "", None),
            ("GET", "/secrets/a%2Fb", "", None),
            ("GET", "/secrets//db", "", None),
            ("GET", "/secrets/a/b/c", "", None),
            ("DELETE", "/secrets", "", None),
        ] {
            let asked = request(method, path, &Query::default(), "https://kv", body.as_bytes());
            assert_eq!(asked.ok().map(|asked| asked.path).as_deref(), expected, "{method} {path}");
        }
        assert!(is_path("/deletedsecrets") && !is_path("/secrets-old") && !is_path("/v1/secrets"));
    }
}
