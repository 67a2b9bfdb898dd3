//! A role's settings for OCSP.

use conclave_kernel::external_call::is_url;
use conclave_kernel::{Error, fields};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::SERVERS_MAX;
use crate::cert::parsed::{self, Certificate};

/// Maximum size of the certificates in PEM, in bytes, and their maximum number.
const PEM_BYTES_MAX: usize = 32 * 1024;
const CERTIFICATES_MAX: usize = 8;
const MAX_AGE: &str = "ocsp_this_update_max_age";

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Settings {
    pub is_enabled: bool,
    /// PEM: authorities to trust besides the certificate's issuer, for signatures of responses and
    /// for TLS.
    pub ca_certificates: String,
    /// URLs of responders that replace those in the certificate.
    pub servers: Vec<String>,
    /// A certificate is accepted if its revocation status is unknown.
    pub fail_open: bool,
    /// All responders must confirm the certificate, not only the first one that answers.
    pub queries_all: bool,
    /// How old the status in a response may be.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub age_s_max: Option<u64>,
}

impl Settings {
    pub fn show(&self, shown: &mut Map<String, Value>) {
        let servers = if self.servers.is_empty() { Value::Null } else { json!(self.servers) };
        for (name, value) in [
            ("ocsp_enabled", self.is_enabled.into()),
            ("ocsp_ca_certificates", self.ca_certificates.as_str().into()),
            ("ocsp_servers_override", servers),
            ("ocsp_fail_open", self.fail_open.into()),
            ("ocsp_query_all_servers", self.queries_all.into()),
        ] {
            shown.insert(name.to_owned(), value);
        }
        shown.extend(self.age_s_max.map(|seconds| (MAX_AGE.to_owned(), seconds.into())));
    }

    /// Sets the fields that `body` has.
    pub fn apply(&mut self, body: &Map<String, Value>) -> Result<(), Error> {
        for (name, place) in [
            ("ocsp_enabled", &mut self.is_enabled),
            ("ocsp_fail_open", &mut self.fail_open),
            ("ocsp_query_all_servers", &mut self.queries_all),
        ] {
            *place = fields::boolean(body, name)?.unwrap_or(*place);
        }
        if let Some(seconds) = fields::seconds(body, MAX_AGE)? {
            self.age_s_max = (seconds > 0).then_some(seconds);
        }
        if let Some(pem) = fields::text(body, "ocsp_ca_certificates")? {
            self.ca_certificates = pem;
            let count = self.certificates()?.len();
            if self.ca_certificates.len() > PEM_BYTES_MAX || count > CERTIFICATES_MAX {
                let message = format!(
                    "ocsp_ca_certificates has at most {CERTIFICATES_MAX} certificates and \
                     {PEM_BYTES_MAX} bytes"
                );
                return Err(Error::invalid(message));
            }
        }
        if let Some(servers) = fields::texts(body, "ocsp_servers_override")? {
            if servers.len() > SERVERS_MAX || !servers.iter().all(|server| is_url(server)) {
                let message = format!("ocsp_servers_override has at most {SERVERS_MAX} http or https URLs");
                return Err(Error::invalid(message));
            }
            self.servers = servers;
        }
        Ok(())
    }

    /// Parses `ca_certificates`.
    ///
    /// # Errors
    /// [`Error::Invalid`]: the text is not empty, and has no valid certificates.
    pub fn certificates(&self) -> Result<Vec<Certificate>, Error> {
        let parsed = parsed::all_of_pem(&self.ca_certificates);
        let parsed = parsed.filter(|all| self.ca_certificates.trim().is_empty() || !all.is_empty());
        parsed.ok_or_else(|| Error::invalid("ocsp_ca_certificates must be certificates in PEM"))
    }
}
