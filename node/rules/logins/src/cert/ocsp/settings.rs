//! A role's settings for OCSP.

use conclave_kernel::Error;
use conclave_kernel::external_call::is_url;
use conclave_schema::{Request, Response};
use serde::{Deserialize, Serialize};

use super::SERVERS_MAX;
use crate::cert::parsed::{self, Certificate};
use crate::setting::{null_if_empty, update};

/// Maximum size of the certificates in PEM, in bytes, and their maximum number.
const PEM_BYTES_MAX: usize = 32 * 1024;
const CERTIFICATES_MAX: usize = 8;

#[derive(Request)]
pub struct OcspSettingsRequest {
    /// Ask an OCSP responder whether the certificate is revoked. Renewals ask too, unless the mount has
    /// `disable_binding`.
    ocsp_enabled: Option<bool>,
    /// Further CAs to trust for the responders' signatures and TLS certificates, in PEM.
    ocsp_ca_certificates: Option<String>,
    /// URLs of responders, in place of those in the certificate.
    #[api(drop_blanks)]
    ocsp_servers_override: Option<Vec<String>>,
    /// Accept the certificate if no responder gives a valid answer.
    ocsp_fail_open: Option<bool>,
    /// Whether all responders must confirm the certificate, and not only the first that answers.
    ocsp_query_all_servers: Option<bool>,
}

#[derive(Response)]
pub struct OcspSettings {
    ocsp_enabled: bool,
    ocsp_ca_certificates: String,
    ocsp_servers_override: Option<Vec<String>>,
    ocsp_fail_open: bool,
    ocsp_query_all_servers: bool,
    /// The maximum age of the `thisUpdate` in a responder's answer, in seconds.
    #[api(omit_empty)]
    ocsp_this_update_max_age: Option<u64>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Settings {
    pub is_enabled: bool,
    /// PEM: authorities to trust besides the certificate's issuer, for signatures of responses and
    /// for TLS.
    pub ca_certificates: String,
    /// URLs of responders that replace those in the certificate.
    pub servers: Vec<String>,
    /// Whether a certificate is accepted if its revocation status is unknown.
    pub fail_open: bool,
    /// Whether all responders must confirm the certificate, not only the first one that answers.
    pub queries_all: bool,
    /// Maximum age of the status in a response, in seconds; `None`: any age.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub age_s_max: Option<u64>,
}

impl Settings {
    pub fn show(&self) -> OcspSettings {
        OcspSettings {
            ocsp_enabled: self.is_enabled,
            ocsp_ca_certificates: self.ca_certificates.clone(),
            ocsp_servers_override: null_if_empty(&self.servers),
            ocsp_fail_open: self.fail_open,
            ocsp_query_all_servers: self.queries_all,
            ocsp_this_update_max_age: self.age_s_max,
        }
    }

    /// Sets the given fields.
    pub fn apply(&mut self, given: OcspSettingsRequest, max_age_s: Option<u64>) -> Result<(), Error> {
        update(&mut self.is_enabled, given.ocsp_enabled);
        update(&mut self.fail_open, given.ocsp_fail_open);
        update(&mut self.queries_all, given.ocsp_query_all_servers);
        if let Some(seconds) = max_age_s {
            self.age_s_max = (seconds > 0).then_some(seconds);
        }

        if let Some(pem) = given.ocsp_ca_certificates {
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

        if let Some(servers) = given.ocsp_servers_override {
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
    /// [`Error::Invalid`]: a certificate cannot be parsed, or the text is not blank but has no certificate.
    pub fn certificates(&self) -> Result<Vec<Certificate>, Error> {
        let parsed = parsed::parse_pem(&self.ca_certificates);
        let parsed = parsed.filter(|all| self.ca_certificates.trim().is_empty() || !all.is_empty());
        parsed.ok_or_else(|| Error::invalid("ocsp_ca_certificates must be certificates in PEM"))
    }
}
