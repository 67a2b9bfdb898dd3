//! The verdicts of `openssl verify`, and of an OpenBao on loopback.

use std::fmt::Debug;
use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fs, thread};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use conclave_tls::{Identity, Usage, Verify, client_config, provider};
use rustls::pki_types::CertificateDer;
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConnection, ServerConfig, ServerConnection, StreamOwned};
use tempfile::TempDir;

use crate::draft::{Chain, Draft, KEYS, LEAF_KEY};
use crate::suite::installed;

const PATIENCE: Duration = Duration::from_secs(60);

pub fn openssl(chain: &Chain) -> Result<(), String> {
    let folder = TempDir::new().unwrap();
    fs::write(folder.path().join("trusted"), pem(&chain.trusted)).unwrap();
    fs::write(folder.path().join("shown"), pem(&chain.shown)).unwrap();
    let purpose = if chain.usage == Usage::Client { "sslclient" } else { "sslserver" };
    let output = Command::new("openssl")
        .args([
            "verify",
            "-partial_chain",
            "-purpose",
            purpose,
            "-trusted",
            "trusted",
            "-untrusted",
            "shown",
            "shown",
        ])
        .current_dir(&folder)
        .output()
        .expect("openssl is installed");
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
}

pub struct OpenBao {
    process: Child,
    address: SocketAddr,
    /// A role's first certificate must be an authority for the client's purpose. This one has signed nothing.
    filler: CertificateDer<'static>,
    _home: TempDir,
}

impl OpenBao {
    pub fn start() -> Self {
        let home = TempDir::new().unwrap();
        let address = SocketAddr::from(([127, 0, 0, 1], conclave_ports::unused_pair().unwrap()));
        let process = Command::new(installed("venv/bin/bao"))
            .args(["server", "-dev-tls", "-dev-no-store-token", "-dev-root-token-id=root"])
            .args([
                format!("-dev-listen-address={address}"),
                format!("-dev-tls-cert-dir={}", home.path().display()),
            ])
            .stdout(Stdio::null())
            .stderr(fs::File::create(home.path().join("log")).unwrap())
            .spawn()
            .unwrap();
        let (filler, log) = (Draft::new("CN=filler", 0, "ca"), home.path().join("log"));
        let bao = Self { process, address, filler: filler.signed_by(&filler), _home: home };
        let began = Instant::now();
        for method in ["cert", "jwt"] {
            while let Err(error) = bao.post(&format!("sys/auth/{method}"), &[("type", method)], None) {
                assert!(began.elapsed() < PATIENCE, "{error}\n{}", fs::read_to_string(&log).unwrap());
                thread::sleep(Duration::from_millis(100));
            }
        }
        bao
    }

    pub fn verify(&self, chain: &Chain) -> Result<(), String> {
        let trusted = pem(std::slice::from_ref(&self.filler)) + &pem(&chain.trusted);
        let identity = identity(chain);
        if chain.usage == Usage::Server {
            return self.visit(&trusted, identity.resolver());
        }
        self.post("auth/cert/certs/role", &[("certificate", &trusted), ("token_type", "batch")], None)
            .unwrap();
        self.post("auth/cert/login", &[("name", "role")], Some(&identity))
    }

    /// Whether it completes a handshake with an OIDC provider that has this certificate.
    fn visit(&self, trusted: &str, certificate: Arc<SingleCertAndKey>) -> Result<(), String> {
        handshake_with(certificate, |url| {
            self.post(
                "auth/jwt/config",
                &[("oidc_discovery_url", url), ("oidc_discovery_ca_pem", trusted)],
                None,
            )
        })
    }

    fn post(&self, path: &str, fields: &[(&str, &str)], identity: Option<&Identity>) -> Result<(), String> {
        let fields: Vec<_> = fields.iter().map(|(name, value)| format!("{name:?}:{value:?}")).collect();
        let body = format!("{{{}}}", fields.join(","));
        let request = format!(
            "POST /v1/{path} HTTP/1.0\r\nX-Vault-Token: root\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        let answer = self.exchange(&request, identity).map_err(|error| error.to_string())?;
        if answer.starts_with("HTTP/1.0 20") {
            Ok(())
        } else {
            Err(answer.lines().last().unwrap_or_default().to_owned())
        }
    }

    fn exchange(&self, request: &str, identity: Option<&Identity>) -> io::Result<String> {
        let client =
            ClientConnection::new(client_config(Verify::Nothing, identity).into(), self.address.ip().into())
                .unwrap();
        let (mut stream, mut answer) =
            (StreamOwned::new(client, TcpStream::connect(self.address)?), String::new());
        stream.sock.set_nodelay(true)?;
        stream.sock.set_read_timeout(Some(PATIENCE))?;
        stream.write_all(request.as_bytes())?;
        stream.read_to_string(&mut answer)?;
        Ok(answer)
    }
}

impl Drop for OpenBao {
    fn drop(&mut self) {
        let _ended = self.process.kill().and_then(|()| self.process.wait());
    }
}

/// Whether OpenBao's command line takes a server with this chain for `host`. It connects on loopback.
pub fn bao_command(chain: &Chain, host: &str) -> Result<(), String> {
    let folder = TempDir::new().unwrap();
    fs::write(folder.path().join("trusted"), pem(&chain.trusted)).unwrap();
    handshake_with(identity(chain).resolver(), |url| {
        Command::new(installed("venv/bin/bao"))
            .args([
                "status",
                "-ca-cert=trusted",
                &format!("-address={url}"),
                &format!("-tls-server-name={host}"),
            ])
            .env_clear()
            .env("HOME", folder.path())
            .env("BAO_MAX_RETRIES", "0")
            .current_dir(&folder)
            .output()
    })
}

/// Serves one handshake with this certificate, and returns whether the client completed it. `connect` gets
/// the server's URL.
fn handshake_with<T: Debug>(
    certificate: Arc<SingleCertAndKey>,
    connect: impl FnOnce(&str) -> T,
) -> Result<(), String> {
    let config =
        ServerConfig::builder_with_provider(provider().into()).with_safe_default_protocol_versions().unwrap();
    let mut server =
        ServerConnection::new(config.with_no_client_auth().with_cert_resolver(certificate).into()).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());

    let (sender, verdict) = std::sync::mpsc::sync_channel(1);
    thread::spawn(move || sender.send(server.complete_io(&mut listener.accept().unwrap().0)));
    let answer = connect(&url);
    let verdict =
        verdict.recv_timeout(PATIENCE).unwrap_or_else(|_| panic!("it has not connected: {answer:?}"));
    verdict.map(drop).map_err(|error| error.to_string())
}

fn identity(chain: &Chain) -> Identity {
    Identity::from_pem(pem(&chain.shown).as_bytes(), KEYS[LEAF_KEY].serialize_pem().as_bytes()).unwrap()
}

pub fn pem(certificates: &[CertificateDer<'_>]) -> String {
    let blocks = certificates.iter().map(|der| {
        let lines: Vec<_> = der.chunks(48).map(|line| BASE64_STANDARD.encode(line)).collect();
        ["-----BEGIN CERTIFICATE-----", &lines.join("\n"), "-----END CERTIFICATE-----\n"].join("\n")
    });
    blocks.collect()
}
