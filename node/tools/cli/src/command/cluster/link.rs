//! The link of the first administrator, which also tells a machine that knows no cluster how to reach this one:
//! `https://n1.example:8200/ui/invite?cluster=FINGERPRINT#CODE`.

use conclave_api::cluster::create::Connection;
use conclave_client::{Client, Request};
use conclave_schema::Response as _;
use conclave_toolkit::failure::Failure;
use conclave_toolkit::project_file::Cluster;

use crate::session::Session;
use crate::trust;

const PAGE: &str = "/ui/invite";
const QUERY: &str = "?cluster=";
/// Stands for the fingerprint if the cluster's own CA has not issued the API's certificate.
const PUBLIC: &str = "public";

pub struct Link<'a> {
    /// Empty for a bare code.
    pub origin: &'a str,
    fingerprint: Option<&'a str>,
    pub code: &'a str,
}

impl<'a> Link<'a> {
    pub fn parse(text: &'a str) -> Self {
        // A pasted link may be surrounded by quotes, brackets or other punctuation.
        let text = text.trim_matches(|sign: char| !sign.is_ascii_alphanumeric());
        let (page, code) = text.rsplit_once('#').unwrap_or(("", text));
        let (origin, query) = page.rsplit_once(PAGE).unwrap_or_default();
        Self { origin, fingerprint: query.strip_prefix(QUERY), code }
    }

    pub fn print(connection: &Connection, code: &str) -> String {
        let origin = connection.addresses.first().map_or("", |address| address.trim_end_matches('/'));
        let fingerprint = connection.ca_cert.as_deref().map_or_else(|| PUBLIC.to_owned(), trust::fingerprint);
        format!("{origin}{PAGE}{QUERY}{fingerprint}#{code}")
    }

    /// Asks the link's node for the settings of its cluster. Returns `None` for a link without a fingerprint.
    pub async fn cluster(&self, session: &Session) -> Result<Option<Cluster>, Failure> {
        let Some(fingerprint) = self.fingerprint else { return Ok(None) };
        let mut cluster = Cluster { addresses: vec![self.origin.to_owned()], ..Cluster::default() };
        if fingerprint != PUBLIC {
            // Nothing secret is sent, and only the certificate that the link names is believed.
            let offered = connection(&session.client_of(&cluster, false)?).await?.ca_cert;
            cluster.ca_cert =
                Some(offered.filter(|pem| trust::fingerprint(pem) == fingerprint).ok_or_else(|| {
                    Failure::refused(format!(
                        "{} is not the cluster that has made this link: ask for a new one",
                        self.origin
                    ))
                })?);
        }

        let members = connection(&session.client_of(&cluster, true)?).await?.addresses;
        cluster
            .addresses
            .extend(members.into_iter().filter(|address| address.trim_end_matches('/') != self.origin));
        Ok(Some(cluster))
    }
}

pub async fn connection(client: &Client) -> Result<Connection, Failure> {
    Ok(Connection::from_json(client.send(Request::get("sys/cluster/connection")).await?.body())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_is_read_as_people_paste_it() {
        for (text, origin, fingerprint) in [
            ("<https://n1:8200/ui/invite?cluster=ab#cvi_1>.", "https://n1:8200", Some("ab")),
            ("'https://lb/vault/ui/invite#cvi_1'", "https://lb/vault", None),
            ("#cvi_1", "", None),
            ("cvi_1\n", "", None),
        ] {
            let link = Link::parse(text);
            assert_eq!((link.origin, link.fingerprint, link.code), (origin, fingerprint, "cvi_1"));
        }
    }
}
