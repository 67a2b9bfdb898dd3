//! The profiles of AWS's shared files, `~/.aws/credentials` and `~/.aws/config`.

use std::collections::BTreeMap;
use std::path::PathBuf;

use conclave_proto::secret::Secret;

use super::sts::{Role, Sts};
use super::{Credentials, Options, keys_from_variables, metadata};
use crate::cache::Expiring;
use crate::{Error, Variables, read_file};

/// The most roles that are assumed in a chain.
const ROLES_MAX: usize = 5;
/// Keys that are not supported, because they need a person or run a program.
const UNSUPPORTED: [&str; 5] =
    ["credential_process", "sso_session", "sso_start_url", "login_session", "mfa_serial"];

pub struct Profiles {
    /// The profile that is used.
    name: String,
    /// Whether a profile other than the default was chosen. Such a profile must exist.
    is_named: bool,
    files: Vec<PathBuf>,
    /// The values, by profile and key.
    values: BTreeMap<(String, String), Secret<String>>,
}

impl Profiles {
    pub async fn read(options: &Options, variables: &Variables) -> Result<Self, Error> {
        let file = |variable, name| {
            let usual = || Some(PathBuf::from(variables.get("HOME")?).join(".aws").join(name));
            variables.get(variable).map(PathBuf::from).or_else(usual)
        };
        let credentials =
            options.credentials_file.clone().or_else(|| file("AWS_SHARED_CREDENTIALS_FILE", "credentials"));
        let name = options.profile.clone().or_else(|| variables.get("AWS_PROFILE"));
        let mut profiles = Self {
            is_named: name.as_ref().is_some_and(|name| name != "default"),
            name: name.unwrap_or_else(|| "default".to_owned()),
            files: Vec::new(),
            values: BTreeMap::new(),
        };

        // The later file wins.
        for (path, is_config) in [(file("AWS_CONFIG_FILE", "config"), true), (credentials, false)] {
            let Some(path) = path else { continue };
            // A service often may not enter its home folder, so an error counts as a missing file.
            if tokio::fs::try_exists(&path).await.unwrap_or(false) {
                let text = read_file("AWS's shared file", &path).await?;
                profiles.values.extend(parse(text.expose(), is_config));
            }
            profiles.files.push(path);
        }
        Ok(profiles)
    }

    fn value(&self, profile: &str, key: &str) -> Option<String> {
        self.values.get(&(profile.to_owned(), key.to_owned())).map(|value| value.expose().clone())
    }

    pub fn region(&self) -> Option<String> {
        self.value(&self.name, "region")
    }

    /// Describes where credentials were looked for.
    pub fn describe_search(&self) -> String {
        let files: Vec<_> = self.files.iter().map(|file| file.display().to_string()).collect();
        let files =
            if files.is_empty() { "no file, since HOME is not set".to_owned() } else { files.join(" and ") };
        format!("the profile {} in {files}", self.name)
    }

    fn keys(&self, profile: &str) -> Result<Option<Credentials>, Error> {
        let Some(key_id) = self.value(profile, "aws_access_key_id") else { return Ok(None) };
        let secret_key = self.value(profile, "aws_secret_access_key");
        let secret_key = secret_key.ok_or_else(|| invalid(profile, "has no aws_secret_access_key"))?;
        Ok(Some(Credentials::new(key_id, secret_key, self.value(profile, "aws_session_token"))))
    }

    /// Returns the profile's credentials, or `None` if it configures none.
    pub async fn credentials(&self, sts: &Sts<'_>) -> Result<Option<Expiring<Credentials>>, Error> {
        let region = self.region();
        let sts = Sts { region: sts.region.or(region.as_deref()), ..*sts };

        // Follow `source_profile` until a profile has credentials, and collect the roles on the way.
        let mut name = self.name.clone();
        let mut roles = Vec::new();
        let mut found = loop {
            let value = |key| self.value(&name, key);
            let arn = value("role_arn");

            // In a `source_profile`, its own keys take precedence over its role, so that a profile can be its
            // own source.
            let is_source = !roles.is_empty();
            if let Some(keys) = self.keys(&name)?
                && (arn.is_none() || is_source)
            {
                break (keys, None);
            }
            if let Some(key) = UNSUPPORTED.into_iter().find(|key| value(key).is_some()) {
                let hint = "set the variables that `aws configure export-credentials --format env` prints";
                return Err(invalid(&name, &format!("has {key}, which is not supported: {hint}")));
            }

            let Some(arn) = arn else {
                if is_source {
                    return Err(invalid(&name, "is a source_profile, and has no credentials"));
                }
                if self.is_named && !self.values.keys().any(|(profile, _)| *profile == name) {
                    return Err(Error::invalid(format!(
                        "there are no credentials in {}",
                        self.describe_search()
                    )));
                }
                return Ok(None);
            };

            let role =
                Role { arn, session_name: value("role_session_name"), external_id: value("external_id") };
            if let Some(file) = value("web_identity_token_file") {
                break sts.assume_with_web_identity(&role, "web_identity_token_file", &file).await?;
            }
            roles.push(role);
            match value("source_profile") {
                Some(source) if roles.len() <= ROLES_MAX => name = source,
                Some(_) => return Err(invalid(&name, "has a source_profile that leads to no credentials")),
                None => break source_credentials(&name, value("credential_source"), sts.variables).await?,
            }
        };

        // Assume the roles in reverse order, beginning with the one nearest to the credentials.
        for role in roles.iter().rev() {
            found = sts.assume(role, &found.0).await?;
        }
        Ok(Some(found))
    }
}

/// Fetches the credentials from a profile's `credential_source`.
async fn source_credentials(
    profile: &str,
    source: Option<String>,
    variables: &Variables,
) -> Result<Expiring<Credentials>, Error> {
    let found = match source.as_deref() {
        Some("Environment") => keys_from_variables(variables)?.map(|keys| (keys, None)),
        Some("EcsContainer") => metadata::container_credentials(variables).await?,
        Some("Ec2InstanceMetadata") => Some(metadata::instance_credentials(variables).await?),
        _ => None,
    };
    found.ok_or_else(|| {
        invalid(profile, "has a role_arn, and no source_profile or credential_source with credentials")
    })
}

fn invalid(profile: &str, problem: &str) -> Error {
    Error::invalid(format!("the AWS profile {profile} {problem}"))
}

/// Parses a shared file. Unknown lines are skipped, because other programs use the files too.
fn parse(text: &str, is_config: bool) -> Vec<((String, String), Secret<String>)> {
    let mut values = Vec::new();
    let mut profile = None;
    let mut is_nested = false;
    for line in text.lines() {
        let is_indented = line.starts_with([' ', '\t']);
        let comment = [" #", " ;", "\t#", "\t;"].iter().filter_map(|mark| line.find(mark)).min();
        let line = line[..comment.unwrap_or(line.len())].trim();

        if let Some((section, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            profile = match section.trim() {
                name if !is_config || name == "default" => Some(name),
                section => section.strip_prefix("profile ").map(str::trim),
            };
            is_nested = false;
        } else if let Some(profile) = profile
            && let Some((key, value)) = line.split_once('=')
            && !line.starts_with(['#', ';'])
            && !(is_nested && is_indented)
        {
            // A key without a value opens the indented settings of one service.
            is_nested = value.is_empty();
            if !is_nested {
                let key = key.trim().to_ascii_lowercase();
                values.push(((profile.to_owned(), key), Secret::new(value.trim().to_owned())));
            }
        }
    }
    values
}

#[cfg(test)]
mod tests {
    proptest::proptest! {
        #[test]
        fn no_text_hides_the_profile_that_follows_it(text in "[\\[\\]=#; \t\r\naé]{0,60}", is_config: bool) {
            let values = super::parse(&format!("{text}\n[default]\nregion = a"), is_config);
            let ((profile, key), value) = values.last().unwrap();
            assert_eq!([profile, key, value.expose()], ["default", "region", "a"]);
        }
    }
}
