//! The settings of a `seal` block, and the equivalent environment variables.

use std::collections::BTreeMap;

use conclave_cloud::http::is_loopback;
use conclave_cloud::{Variables, read_file};
use conclave_proto::secret::Secret;
use url::Url;

use crate::error::{KmsError, SettingError};

pub struct Settings {
    values: BTreeMap<String, Secret<String>>,
    pub variables: Variables,
    /// Whether the variables of Vault's client, such as `VAULT_TOKEN`, are meant for the seal.
    pub has_client_variables: bool,
    pub warnings: Vec<String>,
}

/// A secret that is given directly, or is in a file that another program keeps current.
#[derive(Clone)]
pub enum Source {
    Given(Secret<String>),
    /// The key of the setting, for error messages, and the file's path.
    File(&'static str, String),
}

impl Source {
    pub async fn read(&self) -> Result<Secret<String>, KmsError> {
        match self {
            Self::Given(secret) => Ok(secret.clone()),
            Self::File(key, path) => Ok(read_file(&format!("the file of {key},"), path).await?),
        }
    }
}

impl Settings {
    pub fn new(values: BTreeMap<String, Secret<String>>, variables: Variables) -> Self {
        Self { values, variables, has_client_variables: true, warnings: Vec::new() }
    }

    /// Consumes a setting. As in Vault, the first of `variables` that is set overrides it.
    pub fn text(&mut self, key: &str, variables: &[&str]) -> Option<String> {
        let given = self.values.remove(key).filter(|value| !value.expose().is_empty());
        let variable = variables.iter().find_map(|name| Some((name, self.variables.get(name)?)));
        let Some((name, value)) = variable else { return given.map(|value| value.expose().clone()) };

        if given.is_some_and(|given| !given.matches(value.as_bytes())) {
            self.warnings.push(format!("the variable {name} overrides {key}"));
        }
        Some(value)
    }

    pub fn required(&mut self, key: &str, variables: &[&str]) -> Result<String, SettingError> {
        self.text(key, variables).ok_or_else(|| missing(key, variables))
    }

    /// Consumes a required name that becomes one segment of a URL's path, or a label of its host.
    pub fn name(&mut self, key: &str, variables: &[&str]) -> Result<String, SettingError> {
        let name = self.required(key, variables)?;
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.:@".contains(&byte);
        if name.starts_with('.') || !name.bytes().all(is_plain) {
            return Err(SettingError::new(key, "must be a plain name, not a path or a URL"));
        }
        Ok(name)
    }

    pub fn flag(&mut self, key: &str, variables: &[&str]) -> Result<bool, SettingError> {
        match self.text(key, variables).map(|text| text.to_ascii_lowercase()).as_deref() {
            None | Some("false" | "f" | "0") => Ok(false),
            Some("true" | "t" | "1") => Ok(true),
            Some(_) => Err(SettingError::new(key, "must be true or false")),
        }
    }

    /// Consumes a secret, which may be given as `env://NAME`.
    pub fn secret(
        &mut self,
        key: &'static str,
        variables: &[&str],
    ) -> Result<Option<Secret<String>>, SettingError> {
        match self.source(key, variables)? {
            Some(Source::File(..)) => {
                Err(SettingError::new(key, "cannot be read from a file: use env://NAME"))
            }
            Some(Source::Given(secret)) => Ok(Some(secret)),
            None => Ok(None),
        }
    }

    /// Consumes a secret, which may be given as `env://NAME` or `file://PATH`.
    pub fn source(&mut self, key: &'static str, variables: &[&str]) -> Result<Option<Source>, SettingError> {
        let Some(text) = self.text(key, variables).map(Secret::new) else { return Ok(None) };
        Ok(Some(match text.expose().split_once("://") {
            Some(("file", path)) => Source::File(key, path.to_owned()),
            Some(("env", name)) => {
                let unset = || SettingError::new(key, "names a variable that is not set");
                Source::Given(Secret::new(self.variables.get(name).ok_or_else(unset)?))
            }
            _ => Source::Given(text),
        }))
    }

    /// Parses the service's address from the setting `key`. The scheme defaults to HTTPS.
    pub fn url(&mut self, key: &str, text: &str) -> Result<Url, SettingError> {
        let scheme = if text.contains("://") { "" } else { "https://" };
        let url = Url::parse(&format!("{scheme}{text}")).ok().filter(|url| {
            let is_bare = url.username().is_empty() && url.password().is_none() && url.query().is_none();
            ["http", "https"].contains(&url.scheme()) && is_bare
        });
        let url = url.ok_or_else(|| SettingError::new(key, "must be a URL such as https://HOST:PORT"))?;

        if url.scheme() == "http" && !is_loopback(&url) {
            self.warnings.push(format!(
                "{key} has no TLS: the key that opens the root key crosses the network in clear"
            ));
        }
        Ok(url)
    }

    /// Returns the warnings, including one for each setting that was not consumed.
    pub fn finish(mut self) -> Vec<String> {
        self.warnings.extend(self.values.keys().map(|key| format!("{key} is not used")));
        self.warnings
    }
}

/// Returns the error for a required setting that is not set.
pub fn missing(key: &str, variables: &[&str]) -> SettingError {
    let or = variables.last().map(|name| format!(", or the variable {name}")).unwrap_or_default();
    SettingError::new(key, format!("is required{or}"))
}
