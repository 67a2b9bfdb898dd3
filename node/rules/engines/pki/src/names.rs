//! Gathers the names of a certificate from a request and its CSR. `policy.rs` checks whether the role allows them.

use std::net::IpAddr;

use conclave_api::pki::{NameFields, OtherNames};
use conclave_kernel::Error;
use conclave_schema::Request;

use crate::role::{Role, SerialNumberSource};
use crate::x509::csr::Csr;
use crate::x509::der::{self, SEQUENCE};
use crate::x509::name::{COMMON_NAME, GeneralName, SERIAL_NUMBER, USER_ID, host_name};
use crate::x509::template::{Identity, NAMES_MAX};

#[derive(Request)]
pub struct UserIds {
    /// Values for the subject's `UID` attribute.
    #[api(drop_blanks)]
    user_ids: Vec<String>,
}

/// The requested names of a certificate. An empty string means that the name is absent.
#[derive(Default)]
pub struct Names {
    pub common_name: String,
    pub serial_number: String,
    pub user_ids: Vec<String>,
    pub alternative: Vec<GeneralName>,
}

/// Converts an email address or a host name to an alternative name. Returns `None` if `text` is neither.
fn alternative_name(text: &str) -> Option<GeneralName> {
    if text.contains('@') {
        Some(GeneralName::Email(text.to_owned()))
    } else {
        host_name(text).map(GeneralName::Dns)
    }
}

/// Returns the trimmed, non-empty items of a request's field, and refuses a field with too many.
fn trimmed_items(texts: &[String], field: &str) -> Result<Vec<String>, Error> {
    if texts.len() > NAMES_MAX {
        return Err(Error::invalid(format!("{field} has at most {NAMES_MAX} names")));
    }
    Ok(texts.iter().map(|text| text.trim().to_owned()).filter(|text| !text.is_empty()).collect())
}

/// Parses the field `other_sans`.
fn other_names(given: &OtherNames) -> Result<Vec<GeneralName>, Error> {
    let other = |text: &String| {
        GeneralName::parse_other(text).map(|(oid, value)| GeneralName::Other { oid, value: value.to_owned() })
    };
    trimmed_items(&given.other_sans, "other_sans")?.iter().map(other).collect()
}

/// Returns the CSR's subject and alternative names as they are, together with the request's `other_sans`.
pub fn verbatim_identity(csr: &Csr, given: &OtherNames) -> Result<Identity, Error> {
    Identity::new(csr.subject.clone(), [csr.names.clone(), other_names(given)?].concat())
}

/// Parses the alternative names that a request lists: `alt_names`, and the fields `ip_sans` and `uri_sans`.
fn requested_names(given: &NameFields, alt_names: &[String]) -> Result<Vec<GeneralName>, Error> {
    let mut names = Vec::new();
    for (number, name) in (1..).zip(alt_names) {
        let name = alternative_name(name).ok_or_else(|| {
            Error::invalid(format!("entry {number} of alt_names is neither a host name nor an email address"))
        })?;
        names.push(name);
    }

    for address in trimmed_items(&given.ip_sans.get()?, "ip_sans")? {
        let address = address
            .parse::<IpAddr>()
            .map_err(|_| Error::invalid("a value of ip_sans is not a valid IP address"))?;
        names.push(GeneralName::Ip(address.to_canonical()));
    }

    let uris = trimmed_items(&given.uri_sans.get()?, "uri_sans")?;
    names.extend(uris.into_iter().map(GeneralName::Uri));
    Ok(names)
}

impl Names {
    /// Gathers the names from a request and its CSR. For each kind of name, the role decides whether the request or the
    /// CSR supplies it.
    pub fn from_request(
        role: &Role,
        given: &NameFields,
        UserIds { user_ids }: &UserIds,
        csr: Option<&Csr>,
        warnings: &mut Vec<String>,
    ) -> Result<Self, Error> {
        let mut names = Self {
            common_name: given.common_name.clone(),
            serial_number: given.serial_number.get()?,
            user_ids: trimmed_items(user_ids, "user_ids")?,
            ..Self::default()
        };
        let alt_names = trimmed_items(&given.alt_names.get()?, "alt_names")?;

        // Complete the subject from the CSR, as far as the role allows.
        if let Some(csr) = csr {
            if role.use_csr_common_name && !names.common_name.is_empty() {
                warnings.push("the common_name field was provided but the role is set with \"use_csr_common_name\" set to true".to_owned());
            }
            if role.use_csr_common_name && !csr.common_name.is_empty() {
                names.common_name.clone_from(&csr.common_name);
            }
            if names.serial_number.is_empty() && role.serial_number_source != SerialNumberSource::Json {
                names.serial_number.clone_from(&csr.serial_number);
            }
            if names.user_ids.is_empty() {
                names.user_ids.clone_from(&csr.user_ids);
            }
        }
        if names.common_name.is_empty() && role.require_cn {
            return Err(Error::invalid(
                "the common_name field is required, or must be provided in a CSR with \"use_csr_common_name\" set to true, \
                 unless \"require_cn\" is set to false",
            ));
        }

        // The alternative names come from either the CSR or the request. The common name is repeated among
        // them unless the request excludes it.
        let repeated_name = if given.exclude_cn_from_sans.get()? {
            None
        } else {
            alternative_name(&names.common_name).filter(GeneralName::is_well_formed)
        };
        if role.use_csr_sans
            && let Some(csr) = csr
        {
            if !alt_names.is_empty() {
                warnings.push(
                    "the alt_names field was provided but the role is set with \"use_csr_sans\" set to true"
                        .to_owned(),
                );
            }
            let checkable = csr.names.iter().filter(|name| !matches!(name, GeneralName::Opaque(_)));
            names.alternative.extend(checkable.cloned());
            if names.alternative.len() < csr.names.len() {
                warnings.push(
                    "alternative names of the CSR that no role can check were left out: sign-verbatim keeps them"
                        .to_owned(),
                );
            }
            names.alternative.extend(repeated_name);
        } else {
            names.alternative.extend(repeated_name);
            names.alternative.extend(requested_names(given, &alt_names)?);
        }

        names.alternative.extend(other_names(&given.other)?);
        Ok(names)
    }

    /// Removes the common name from the DNS names if it has no dot. This is for CAs, whose common name is
    /// usually a title: a title of one word is not a host name.
    pub fn without_title(mut self) -> Self {
        if !self.common_name.contains('.') {
            self.alternative
                .retain(|name| !matches!(name, GeneralName::Dns(host) if *host == self.common_name));
        }
        self
    }

    /// Encodes the subject, beginning with the attributes that the role adds.
    pub fn into_identity(mut self, role: &Role, warnings: &mut Vec<String>) -> Result<Identity, Error> {
        let is_repeated =
            alternative_name(&self.common_name).is_some_and(|name| self.alternative.contains(&name));
        let mut long_common_name = None;
        if self.common_name.chars().count() > COMMON_NAME.chars_max && is_repeated {
            warnings.push(
                "the common name is longer than RFC 5280 allows, so it is only among the alternative names"
                    .to_owned(),
            );
            long_common_name = Some(std::mem::take(&mut self.common_name));
        }

        let mut parts = role.subject_parts()?;
        let single = [(COMMON_NAME, &self.common_name), (SERIAL_NUMBER, &self.serial_number)];
        for (attribute, value) in single.into_iter().chain(self.user_ids.iter().map(|id| (USER_ID, id))) {
            if !value.is_empty() {
                parts.push(attribute.encode(value)?);
            }
        }
        warnings.extend(role.subject_warning());

        let mut identity = Identity::new(der::list(SEQUENCE, parts), self.alternative)?;
        identity.long_common_name = long_common_name;
        Ok(identity)
    }
}
