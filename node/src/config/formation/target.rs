//! The API of another node, and how its certificate is checked.

use std::net::IpAddr;
use std::path::PathBuf;

use conclave_drivers::trust::{self, Check};
use conclave_kernel::external_change::TlsSettings;
use conclave_proto::secret::Secret;
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use url::Url;
use zeroize::Zeroizing;

/// Longest address, in bytes.
const URL_BYTES_MAX: usize = 512;

#[derive(Debug, Clone)]
pub struct Target {
    pub(super) url: String,
    pub(super) host: String,
    pub(super) port: u16,
    pub tls: Tls,
}

#[derive(Debug, Clone, Default)]
pub struct Tls {
    pub authorities: Option<Pem>,
    pub server_name: Option<String>,
    pub certificate: Option<Pem>,
    pub key: Option<Pem>,
}

#[derive(Debug, Clone)]
pub enum Pem {
    Text(Secret<String>),
    /// Read for each connection, since certificates are renewed.
    File(PathBuf),
}

impl Target {
    /// An address without a scheme is taken as `https://`.
    pub fn at(address: &str) -> Result<Self, &'static str> {
        const EXPECTED: &str = "it must be the URL of a node's API, such as https://node1:8200";
        let address = address.trim().trim_end_matches('/');
        let text = if address.contains("://") { address.to_owned() } else { format!("https://{address}") };
        let url = Url::parse(&text).map_err(|_| EXPECTED)?;
        let is_plain = matches!(url.scheme(), "http" | "https")
            && text.len() <= URL_BYTES_MAX
            && (url.username(), url.password(), url.path(), url.query()) == ("", None, "/", None);
        match (url.host_str(), url.port_or_known_default()) {
            (Some(host), Some(port)) if is_plain => Ok(Self {
                url: format!("{}://{host}:{port}", url.scheme()),
                host: host.to_owned(),
                port,
                tls: Tls::default(),
            }),
            _ => Err(EXPECTED),
        }
    }

    /// In one spelling, with its port.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// As a certificate names it.
    pub fn host(&self) -> &str {
        self.host.trim_matches(['[', ']'])
    }

    pub fn is_loopback(&self) -> bool {
        self.host == "localhost" || self.host().parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
    }

    /// Its host with another port.
    pub fn at_port(&self, port: u16) -> String {
        format!("{}:{port}", self.host)
    }

    /// Host and port.
    pub fn authority(&self) -> String {
        self.at_port(self.port)
    }

    /// The TLS of a connection to it; `None`: plain HTTP. Without an authority or a name to check, any certificate
    /// will do: a new node has a self-signed one, and nodes prove themselves by their seal.
    pub fn tls_client(&self) -> Result<Option<(ClientConfig, ServerName<'static>)>, String> {
        if self.url.starts_with("http://") {
            return Ok(None);
        }
        let Tls { authorities, server_name, certificate, key } = &self.tls;
        if certificate.is_some() != key.is_some() {
            return Err("leader_client_cert and leader_client_key must be given together".to_owned());
        }
        let own = Zeroizing::new(format!("{}\n{}", *read(certificate.as_ref())?, *read(key.as_ref())?));
        let settings = TlsSettings {
            authorities: read(authorities.as_ref())?.to_string(),
            certificate: if key.is_some() { own } else { Zeroizing::default() },
            ..TlsSettings::default()
        };
        if authorities.is_some() && settings.authorities.is_empty() {
            return Err("leader_ca_cert is empty".to_owned());
        }
        let check = if authorities.is_some() || server_name.is_some() { Check::Name } else { Check::Nothing };
        let config = trust::client_config(&settings, check).map_err(|error| {
            let error = error.replace("tls_ca", "leader_ca_cert").replace("private_key", "leader_client_key");
            error.replace("tls_certificate", "leader_client_cert")
        })?;
        let name = server_name.as_deref().unwrap_or(self.host());
        let name = ServerName::try_from(name.to_owned());
        Ok(Some((config, name.map_err(|_| "the server's name is neither a DNS name nor an IP address")?)))
    }
}

fn read(pem: Option<&Pem>) -> Result<Zeroizing<String>, String> {
    Ok(Zeroizing::new(match pem {
        None => String::new(),
        Some(Pem::Text(text)) => text.expose().clone(),
        Some(Pem::File(path)) => std::fs::read_to_string(path)
            .map_err(|error| format!("{} cannot be read: {error}", path.display()))?,
    }))
}
