//! The certificates of `pkiCert`: issued by a server, or found in the file that the template wrote before the agent restarted.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use conclave_api::pki::PkiLeaf;
use conclave_toolkit::json::lenient;
use jiff::Timestamp;
use serde_json::{Value as Json, json};
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::pem::parse_x509_pem;

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
const DASHES: &str = "-----";

/// A certificate with its key and its authorities, each in PEM.
#[derive(Default)]
pub struct Certificate {
    leaf: String,
    key: String,
    authorities: Vec<String>,
    common_name: String,
    /// The certificate's DNS names, email addresses, IP addresses and URIs.
    alternative_names: BTreeSet<String>,
    /// The serial number in hex, with colons.
    pub serial: String,
    /// The ID of the issuer's key in hex, or empty if the certificate does not name it.
    pub authority_key_id: String,
    /// The start of the validity period. Like `not_after`, it is in Unix seconds.
    not_before: i64,
    not_after: i64,
}

impl Certificate {
    /// Parses the certificate in the data of a response, if the data has one in PEM.
    pub fn from_response(data: &Json) -> Option<Self> {
        let PkiLeaf { signed, key, ca_chain, .. } = lenient(data);
        let key = key.map(|key| key.private_key).unwrap_or_default();
        Self::parse(&[signed.certificate.as_str(), &key, &signed.issuing_ca, &ca_chain.concat()].concat())
    }

    /// Reads the certificate in a file, if it has the requested names. The file must also hold the private
    /// key, which the template may need.
    pub fn from_file(file: &Path, request: &BTreeMap<String, String>) -> Option<Self> {
        let stored = Self::parse(&std::fs::read_to_string(file).ok()?)?;
        (!stored.key.is_empty() && stored.has_requested_names(request)).then_some(stored)
    }

    /// Whether the certificate has exactly the names that the fields of `request` ask for.
    fn has_requested_names(&self, request: &BTreeMap<String, String>) -> bool {
        let lists = ["alt_names", "ip_sans", "uri_sans"].into_iter().filter_map(|field| request.get(field));
        let wanted: BTreeSet<String> = lists
            .flat_map(|list| list.split(','))
            .map(normalize_name)
            .filter(|name| !name.is_empty())
            .collect();

        // The server may repeat the common name among the alternative names.
        let common_name = normalize_name(&self.common_name);
        request.get("common_name").is_none_or(|name| *name == self.common_name)
            && wanted.symmetric_difference(&self.alternative_names).all(|name| *name == common_name)
    }

    /// Parses PEM blocks into a leaf, a key and CA certificates. Returns `None` unless the text has exactly
    /// one leaf certificate.
    fn parse(text: &str) -> Option<Self> {
        let mut found = Self::default();
        for rest in text.split(BEGIN).skip(1) {
            let (content, rest) = rest.split_once(END)?;
            let (label, _) = rest.split_once(DASHES)?;
            let block = format!("{BEGIN}{content}{END}{label}{DASHES}\n");
            let (_, pem) = parse_x509_pem(block.as_bytes()).ok()?;

            if label.ends_with("PRIVATE KEY") {
                found.key = block;
                continue;
            }

            let certificate = pem.parse_x509().ok()?;
            if certificate.is_ca() {
                if !found.authorities.contains(&block) {
                    found.authorities.push(block);
                }
                continue;
            }

            if !found.leaf.is_empty() && found.leaf != block {
                return None;
            }

            let name = certificate.subject().iter_common_name().find_map(|name| name.as_str().ok());
            found.common_name = name.unwrap_or_default().to_owned();
            let names = certificate.subject_alternative_name().ok().flatten();
            found.alternative_names =
                names.iter().flat_map(|names| &names.value.general_names).filter_map(name_text).collect();

            // Leading zero bytes only pad the DER encoding of the serial number.
            let digits = certificate.raw_serial().iter().skip_while(|byte| **byte == 0);
            found.serial = digits.map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().join(":");

            let key_id =
                certificate.extensions().iter().find_map(|extension| match extension.parsed_extension() {
                    ParsedExtension::AuthorityKeyIdentifier(id) => id.key_identifier.as_ref(),
                    _ => None,
                });
            found.authority_key_id = key_id.map(|id| hex::encode(id.0)).unwrap_or_default();

            found.not_before = certificate.validity().not_before.timestamp();
            found.not_after = certificate.validity().not_after.timestamp();
            found.leaf = block;
        }
        (!found.leaf.is_empty()).then_some(found)
    }

    /// Returns the time until the fraction `threshold` of the certificate's lifetime has passed, or `None` if
    /// it has passed already.
    pub fn time_until_threshold(&self, threshold: f64, now: Timestamp) -> Option<Duration> {
        let lifetime_s = self.not_after - self.not_before;
        let age_s = now.as_second() - self.not_before;
        Duration::try_from_secs_f64(lifetime_s as f64 * threshold - age_s as f64).ok()
    }

    /// Returns the time until the certificate expires.
    pub fn time_left(&self, now: Timestamp) -> Duration {
        self.time_until_threshold(1.0, now).unwrap_or_default()
    }

    /// Returns the fields as templates see them. Each is also available below `Data`: `.Cert` equals
    /// `.Data.Cert`.
    pub fn fields(&self) -> Json {
        let issuer = self.authorities.first().map_or("", String::as_str);
        let mut fields =
            json!({"Cert": self.leaf, "Key": self.key, "CA": issuer, "CAChain": self.authorities});
        fields["Data"] = fields.clone();
        fields
    }
}

/// Returns a name in the canonical form in which requests and certificates are compared.
fn normalize_name(name: &str) -> String {
    let name = name.trim();
    match name.parse::<IpAddr>() {
        Ok(address) => address.to_canonical().to_string(),
        Err(_) => url::Host::parse(name.trim_end_matches('.'))
            .map_or_else(|_| name.to_owned(), |host| host.to_string()),
    }
}

fn name_text(name: &GeneralName<'_>) -> Option<String> {
    match *name {
        GeneralName::DNSName(text) | GeneralName::RFC822Name(text) | GeneralName::URI(text) => {
            Some(normalize_name(text))
        }
        GeneralName::IPAddress(bytes) => {
            let address = <[u8; 4]>::try_from(bytes)
                .map(IpAddr::from)
                .or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from));
            Some(address.ok()?.to_canonical().to_string())
        }
        _ => None,
    }
}
