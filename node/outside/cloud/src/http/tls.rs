//! TLS settings that name files.

use std::path::PathBuf;

use conclave_tls::{Identity, Roots, Verify};
use rustls::ClientConfig;
use url::Url;

use crate::Error;

/// How a server is verified, and which client certificate it is shown.
#[derive(Clone, Default)]
pub struct Tls {
    /// CA certificates to trust instead of the system's: the name of a setting, and the PEM file or folder
    /// that it names.
    pub authorities: Option<(&'static str, PathBuf)>,
    /// The files of the client's certificate and of its key.
    pub identity: Option<(PathBuf, PathBuf)>,
    /// The name to expect in the certificate instead of the URL's host.
    pub server_name: Option<String>,
    pub skip_verify: bool,
}

impl Tls {
    /// Builds the TLS configuration. The files are read only if `url` uses HTTPS.
    pub async fn config(&self, url: &Url) -> Result<ClientConfig, Error> {
        let tls = if url.scheme() == "https" { self.clone() } else { Self::default() };
        let read = tokio::task::spawn_blocking(move || tls.read()).await;
        read.map_err(|error| error.to_string()).flatten().map_err(Error::failed)
    }

    fn read(self) -> Result<ClientConfig, String> {
        let verify = match self.authorities {
            _ if self.skip_verify => Verify::Nothing,
            Some((setting, path)) => {
                Verify::Full(Roots::read(&path).map_err(|error| format!("{setting}: {error}"))?)
            }
            None => Verify::Full(Roots::system()),
        };
        let identity = self.identity.map(|(certificate, key)| Identity::read(&certificate, &key)).transpose();
        let identity = identity.map_err(|error| format!("the client certificate: {error}"))?;
        Ok(conclave_tls::client_config(verify, identity.as_ref()))
    }
}
