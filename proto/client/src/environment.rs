//! Settings from the environment: Conclave's own names first, then Vault's, then OpenBao's.

use std::path::PathBuf;
use std::time::Duration;

use conclave_proto::duration;
use conclave_proto::secret::Secret;

use crate::error::Error;

/// Prefixes of the variables, in order of precedence.
const PREFIXES: [&str; 3] = ["CONCLAVE_", "VAULT_", "BAO_"];

/// Variables of Vault's clients that this client does not support. They are refused: ignoring them could
/// send requests to another server, or trust another CA.
const UNSUPPORTED: [&str; 4] = ["AGENT_ADDR", "HTTP_PROXY", "PROXY_ADDR", "SRV_LOOKUP"];

/// The settings in the environment. An empty variable counts as unset.
#[derive(Debug, Default, Clone)]
pub struct Environment {
    /// `*_ADDR`: one address, or several, separated by commas.
    pub addresses: Vec<String>,
    /// `*_TOKEN`.
    pub token: Option<Secret<String>>,
    /// `*_CACERT`: a PEM file.
    pub ca_cert: Option<PathBuf>,
    /// `*_CACERT_BYTES`: the PEM text itself, used if no file is set.
    pub ca_cert_pem: Option<String>,
    /// `*_CAPATH`: a directory of PEM files.
    pub ca_path: Option<PathBuf>,
    /// `*_TLS_SERVER_NAME`: the name to expect in nodes' certificates.
    pub server_name: Option<String>,
    /// `*_CLIENT_CERT` and `*_CLIENT_KEY`: PEM files with the client certificate and its private key.
    pub client_cert: Option<PathBuf>,
    pub client_key: Option<PathBuf>,
    /// `*_SKIP_VERIFY`.
    pub skip_verify: bool,
    /// `*_CLIENT_TIMEOUT`: seconds, or a duration such as `90s` or `2m`.
    pub timeout: Option<Duration>,
}

impl Environment {
    /// Reads the settings from the variables of this process.
    pub fn read() -> Result<Self, Error> {
        Self::from(|name| std::env::var(name).ok())
    }

    /// As [`Environment::read`], from any source of variables.
    pub fn from(variable: impl Fn(&str) -> Option<String>) -> Result<Self, Error> {
        // Finds the variable with this suffix that takes precedence, and returns its name and value.
        let first = |suffix: &str| {
            PREFIXES.iter().find_map(|prefix| {
                let name = format!("{prefix}{suffix}");
                let value = variable(&name)?;
                (!value.is_empty()).then_some((name, value))
            })
        };

        let skip_verify = match first("SKIP_VERIFY") {
            None => false,
            Some((name, value)) => parse_bool(&value)
                .ok_or_else(|| Error::Configuration(format!("{name} must be true or false")))?,
        };

        if let Some((name, namespace)) = first("NAMESPACE")
            && !matches!(namespace.trim_matches('/'), "" | "root")
        {
            // A secret that is meant for one namespace must not be written to another.
            return Err(Error::Configuration(format!("namespaces are not supported: unset {name}")));
        }
        if let Some((name, _)) = UNSUPPORTED.iter().find_map(|suffix| first(suffix)) {
            return Err(Error::Configuration(format!("{name} is not supported: unset it")));
        }

        let timeout = match first("CLIENT_TIMEOUT") {
            None => None,
            Some((name, value)) => Some(parse_timeout(&value).ok_or_else(|| {
                Error::Configuration(format!("{name} must be a number of seconds, or a duration such as 90s"))
            })?),
        };

        Ok(Self {
            addresses: first("ADDR").map(|(_, list)| split_addresses(&list)).unwrap_or_default(),
            token: first("TOKEN").map(|(_, token)| Secret::new(token.trim().to_owned())),
            ca_cert: first("CACERT").map(|(_, path)| path.into()),
            ca_cert_pem: first("CACERT_BYTES").map(|(_, pem)| pem),
            ca_path: first("CAPATH").map(|(_, path)| path.into()),
            server_name: first("TLS_SERVER_NAME").map(|(_, name)| name),
            client_cert: first("CLIENT_CERT").map(|(_, path)| path.into()),
            client_key: first("CLIENT_KEY").map(|(_, path)| path.into()),
            skip_verify,
            timeout,
        })
    }
}

/// Parses a boolean as Go's `ParseBool` does, which Vault's own client uses.
fn parse_bool(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}

/// Parses a time limit. 0 is refused, because it would let no request through.
fn parse_timeout(text: &str) -> Option<Duration> {
    duration::parse(text).ok().filter(|timeout| !timeout.is_zero())
}

pub(crate) fn split_addresses(list: &str) -> Vec<String> {
    list.split(',').map(str::trim).filter(|address| !address.is_empty()).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn environment(variables: &[(&str, &str)]) -> Result<Environment, Error> {
        Environment::from(|name| {
            variables.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).to_owned())
        })
    }

    #[test]
    fn conclave_wins_over_vault_and_vault_over_bao() {
        let found = environment(&[
            ("BAO_ADDR", "https://b"),
            ("VAULT_ADDR", "https://v"),
            ("CONCLAVE_ADDR", ""),
            ("BAO_TOKEN", "s.b"),
            ("VAULT_CACERT", "/v.pem"),
            ("CONCLAVE_CACERT", "/c.pem"),
        ])
        .unwrap();
        assert_eq!(found.addresses, ["https://v"]);
        assert_eq!(found.token.unwrap().expose(), "s.b");
        assert_eq!(found.ca_cert.unwrap(), PathBuf::from("/c.pem"));
        assert!(!found.skip_verify);
    }

    #[test]
    fn what_cannot_be_followed_is_refused_and_not_ignored() {
        for (name, value) in
            [("VAULT_NAMESPACE", "team/"), ("BAO_CLIENT_TIMEOUT", "soon"), ("VAULT_PROXY_ADDR", "http://p")]
        {
            assert!(environment(&[(name, value)]).unwrap_err().to_string().contains(name));
        }
        assert!(environment(&[("VAULT_NAMESPACE", "root")]).is_ok());
        for (text, ms) in
            [("30", 30_000), ("90s", 90_000), ("1m30s", 90_000), ("500ms", 500), ("2h", 7_200_000)]
        {
            let found = environment(&[("VAULT_CLIENT_TIMEOUT", text)]).unwrap();
            assert_eq!(found.timeout, Some(Duration::from_millis(ms)), "{text}");
        }
    }

    #[test]
    fn several_addresses_stand_between_commas() {
        let found = environment(&[("CONCLAVE_ADDR", "https://a:8200, https://b:8200,")]).unwrap();
        assert_eq!(found.addresses, ["https://a:8200", "https://b:8200"]);
    }

    #[test]
    fn a_switch_that_is_neither_true_nor_false_is_an_error() {
        assert!(environment(&[("VAULT_SKIP_VERIFY", "1")]).unwrap().skip_verify);
        assert!(
            environment(&[("VAULT_SKIP_VERIFY", "yes")])
                .unwrap_err()
                .to_string()
                .contains("VAULT_SKIP_VERIFY")
        );
    }

    #[test]
    fn the_token_is_never_printed() {
        let found = environment(&[("VAULT_TOKEN", "canary-token")]).unwrap();
        assert!(!format!("{found:?}").contains("canary"));
    }
}
