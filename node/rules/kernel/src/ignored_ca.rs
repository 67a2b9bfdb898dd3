//! Settings that name a CA, but turn off the TLS verification that would use it.
//!
//! Naming a CA demands verified TLS. So new settings of that kind are refused, or the server is verified
//! anyway. Settings that an earlier release has stored keep working, because an upgrade must cause no outage,
//! and `doctor` reports them.

use crate::error::Error;
use crate::finding::Finding;

/// A setting for verifying a server that has no effect because of another setting.
#[derive(Clone, PartialEq, Eq)]
pub struct IgnoredCa {
    /// The name of the ignored setting, such as `tls_ca`.
    pub setting: &'static str,
    /// The change that gives the setting its effect, such as "set starttls=true".
    pub remedy: &'static str,
    /// The server's address and the setting's value. They show whether a write has changed the settings, and
    /// are never printed, because an address may contain a password.
    pub values: [String; 2],
}

impl IgnoredCa {
    /// Describes the CA certificates of a server that is reached by plain HTTP. Returns `None` if there are no
    /// certificates, or if `url` uses TLS.
    pub fn of_url(setting: &'static str, authorities: &str, url: &str) -> Option<Self> {
        let is_plain = url.split_once("://").is_some_and(|(scheme, _)| scheme.eq_ignore_ascii_case("http"));
        if !is_plain || authorities.is_empty() {
            return None;
        }

        Some(Self {
            setting,
            remedy: "use an address with https://",
            values: [url.to_owned(), authorities.to_owned()],
        })
    }

    /// Checks the settings that a write would store, and returns a warning if they ignore their CA.
    /// `accepted` describes the stored settings, which a write may leave as they are.
    ///
    /// # Errors
    /// [`Error::Invalid`]: the write has new settings that ignore their CA.
    pub fn check(written: Option<Self>, accepted: Option<Self>) -> Result<Option<String>, Error> {
        let Some(written) = written else { return Ok(None) };
        if accepted.as_ref() == Some(&written) {
            return Ok(Some(written.warning()));
        }

        let Self { setting, remedy, .. } = written;
        Err(Error::invalid(format!(
            "{setting} demands verified TLS, which these settings turn off: {remedy}, or make {setting} empty"
        )))
    }

    /// Like [`IgnoredCa::check`], for a request that may be part of an import. An import is never refused,
    /// because the settings work at the other server.
    pub fn check_request(
        is_import: bool,
        written: Option<Self>,
        stored: Option<Self>,
    ) -> Result<Option<String>, Error> {
        let accepted = if is_import { written.clone() } else { stored };
        Self::check(written, accepted)
    }

    pub fn warning(&self) -> String {
        format!("{} has no effect, so the server is not verified: {}", self.setting, self.remedy)
    }

    /// Returns the finding of `doctor`. `holder` names what has the settings, such as an API path.
    pub fn finding(&self, holder: &str) -> Finding {
        let Self { setting, remedy, .. } = self;
        let problem = format!(
            "{setting} of {holder} has no effect, so an attacker on the network can impersonate the server"
        );
        Finding::new("unverified-tls", problem, format!("Check that the server has TLS, and {remedy}"))
    }
}
