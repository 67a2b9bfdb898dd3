//! Reads certificates and private keys from PEM texts and files. No error message quotes their contents.
//!
//! Files may have CRLF, byte order marks, indentation, and text or keys between the certificates. They may be in UTF-16
//! with a byte order mark, or joined without a newline. Fields of the API take neither indentation nor encrypted keys.
//! DER and `TRUSTED CERTIFICATE` must be converted, as by `openssl x509`.

use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::{fmt, fs, io};

use conclave_proto::text_file;
use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SigningKey, SingleCertAndKey};
use zeroize::Zeroizing;

use crate::certificate::Certificate;

const NO_CERTIFICATE: &str = "it contains no certificate in PEM format";
const NOT_TEXT: &str =
    "it is binary, such as DER, or UTF-16 without a byte order mark: save it as PEM in UTF-8";

/// Why a setting of TLS cannot be used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error(pub(crate) String);

impl Error {
    fn in_file(self, path: &Path) -> Self {
        Self(format!("{}: {self}", path.display()))
    }

    fn unreadable(path: &Path, error: &io::Error) -> Self {
        Self(format!("it cannot be read: {error}")).in_file(path)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Error {}

/// Trusted certificates: of authorities, or of single peers. The default has none.
#[derive(Debug, Clone, Default)]
pub struct Roots {
    listed: Arc<[CertificateDer<'static>]>,
    is_system: bool,
}

impl Roots {
    /// Returns the operating system's trusted certificates. There are hundreds, so they are read only when a
    /// handshake first needs them.
    pub fn system() -> Self {
        Self { is_system: true, ..Self::default() }
    }

    /// Returns these certificates together with the operating system's, if it has any.
    #[must_use]
    pub fn with_system(&self) -> Self {
        let system = Self::system();
        Self {
            listed: [&self.listed[..], system.certificates().unwrap_or_default()].concat().into(),
            is_system: false,
        }
    }

    /// Whether these are the operating system's own certificates, and no variable has put others in their place.
    pub fn is_systems_own(&self) -> bool {
        self.is_system
            && ["SSL_CERT_FILE", "SSL_CERT_DIR"].iter().all(|name| std::env::var_os(name).is_none())
    }

    /// # Errors
    /// There is no certificate, or a damaged one.
    pub fn from_pem(pem: &[u8]) -> Result<Self, Error> {
        Ok(Self { listed: non_empty(certificates(pem)?)?.into(), is_system: false })
    }

    /// Reads a file, or all files of a directory.
    ///
    /// # Errors
    /// As [`Roots::from_pem`], or a file cannot be read.
    pub fn read(path: &Path) -> Result<Self, Error> {
        if !path.is_dir() {
            return Self::from_pem(&read_pem(path)?).map_err(|error| error.in_file(path));
        }

        let entries = fs::read_dir(path).map_err(|error| Error::unreadable(path, &error))?;
        let mut all = Vec::new();
        for file in entries.flatten().map(|entry| entry.path()).filter(|file| file.is_file()) {
            all.extend(certificates(&read(&file)?).map_err(|error| error.in_file(&file))?);
        }
        Ok(Self { listed: non_empty(all).map_err(|error| error.in_file(path))?.into(), is_system: false })
    }

    /// Returns the trusted certificates. The operating system's are read on the first call.
    ///
    /// # Errors
    /// The operating system's certificates are wanted, and it has none.
    pub fn certificates(&self) -> Result<&[CertificateDer<'static>], Error> {
        static SYSTEM: OnceLock<Vec<CertificateDer<'static>>> = OnceLock::new();
        if !self.is_system {
            return Ok(&self.listed);
        }
        if let Some(system) = SYSTEM.get() {
            return Ok(system);
        }

        // A failure is not remembered, so that installing the system's certificates needs no restart.
        let system = non_empty(rustls_native_certs::load_native_certs().certs)
            .map_err(|_| Error("this system has no trusted certificate authorities".to_owned()))?;
        Ok(SYSTEM.get_or_init(|| system))
    }
}

/// A certificate, followed by its chain, and its private key.
#[derive(Debug, Clone)]
pub struct Identity(Arc<CertifiedKey>);

impl Identity {
    /// Parses a certificate chain and its private key. `chain` and `key` may be the same PEM text.
    ///
    /// # Errors
    /// The certificate or the key is missing or unusable, or they do not belong together.
    pub fn from_pem(chain: &[u8], key: &[u8]) -> Result<Self, Error> {
        Self::pair(non_empty(certificates(chain)?)?, private_key(key)?)
            .ok_or_else(|| Error("the private key does not belong to the certificate".to_owned()))
    }

    /// # Errors
    /// As [`Identity::from_pem`], or a file cannot be read.
    pub fn read(chain_file: &Path, key_file: &Path) -> Result<Self, Error> {
        let chain = certificates(&read_pem(chain_file)?)
            .and_then(non_empty)
            .map_err(|error| error.in_file(chain_file))?;
        let key = private_key(&read_pem(key_file)?).map_err(|error| error.in_file(key_file))?;

        let chain_file = chain_file.display();
        let key_file = key_file.display();
        Self::pair(chain, key).ok_or_else(|| {
            Error(format!("the key in {key_file} does not belong to the certificate in {chain_file}"))
        })
    }

    pub fn certified_key(&self) -> Arc<CertifiedKey> {
        Arc::clone(&self.0)
    }

    /// Returns a resolver for a server or a client that always presents this certificate.
    pub fn resolver(&self) -> Arc<SingleCertAndKey> {
        Arc::new(self.certified_key().into())
    }

    /// Combines a chain with a key, if the key belongs to the first certificate. rustls's own check is not
    /// used, because it refuses every certificate that webpki cannot parse.
    fn pair(chain: Vec<CertificateDer<'static>>, key: Arc<dyn SigningKey>) -> Option<Self> {
        let leaf = Certificate::parse(chain.first()?).ok()?;
        if key.public_key()?.as_ref() != leaf.public_key {
            return None;
        }
        Some(Self(Arc::new(CertifiedKey::new(chain, key))))
    }
}

/// Returns all certificates in a PEM text, which may have other blocks too.
///
/// # Errors
/// One of the certificates is damaged.
pub fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, Error> {
    let pem = blocks(pem, b" CERTIFICATE-----");
    let all = CertificateDer::pem_slice_iter(&pem)
        .map(|der| der.ok().filter(|der| Certificate::parse(der).is_ok()));
    all.collect::<Option<_>>()
        .ok_or_else(|| Error("it is not valid PEM, or a certificate in it is damaged".to_owned()))
}

/// The first private key in a PEM text, unless it has a passphrase.
pub fn private_key_der(pem: &[u8]) -> Option<Zeroizing<PrivateKeyDer<'static>>> {
    PrivateKeyDer::from_pem_slice(&blocks(pem, b" PRIVATE KEY-----")).ok().map(Zeroizing::new)
}

fn non_empty(all: Vec<CertificateDer<'static>>) -> Result<Vec<CertificateDer<'static>>, Error> {
    if all.is_empty() { Err(Error(NO_CERTIFICATE.to_owned())) } else { Ok(all) }
}

fn private_key(pem: &[u8]) -> Result<Arc<dyn SigningKey>, Error> {
    let key = private_key_der(pem)
        .ok_or_else(|| Error("it contains no private key in PEM format without a passphrase".to_owned()))?;
    any_supported_type(&key).map_err(|_| {
        Error("the private key must be RSA of 2048 to 8192 bits, P-256, P-384, P-521 or Ed25519".to_owned())
    })
}

/// Extracts the PEM blocks whose first line ends with `suffix`, in the form that the parser needs. The parser
/// would silently skip a block that does not start at the beginning of a line, and would fail at the headers
/// of an encrypted key even when only certificates are wanted.
fn blocks(pem: &[u8], suffix: &[u8]) -> Zeroizing<Vec<u8>> {
    const BEGIN: &[u8] = b"-----BEGIN ";

    // PEM is ASCII, and any other character could hide a block, such as the byte order mark of a joined file.
    let mut text = text_file::decode_lossy(pem);
    text.retain(|character| character.is_ascii());
    let pem = text.as_bytes();

    let lines = pem.split(|byte| matches!(byte, b'\r' | b'\n')).map(<[u8]>::trim_ascii).flat_map(|line| {
        // Concatenating files without a final newline puts an END and a BEGIN marker on one line.
        let mut joint = 0;
        if line.starts_with(b"-----END ") {
            joint = line.windows(BEGIN.len()).position(|part| part == BEGIN).unwrap_or(0);
        }
        let (first, second) = line.split_at(joint);
        [first, second]
    });

    // Reserve enough space at once, because a reallocation would leave a copy of a key in memory.
    let mut wanted = Zeroizing::new(Vec::with_capacity(pem.len() * 2));
    let mut is_wanted = false;
    for line in lines.filter(|line| !line.is_empty()) {
        if line.starts_with(BEGIN) {
            is_wanted = line.ends_with(suffix);
        }
        if is_wanted {
            wanted.extend_from_slice(line);
            wanted.push(b'\n');
        }
    }
    wanted
}

/// Reads a file that must be PEM. If it has no block because it is not text, the error says so.
fn read_pem(path: &Path) -> Result<Zeroizing<Vec<u8>>, Error> {
    let bytes = read(path)?;
    let text = text_file::decode_lossy(&bytes);
    if text.contains('\0') && !text.contains("-----BEGIN ") {
        return Err(Error(NOT_TEXT.to_owned()).in_file(path));
    }
    Ok(bytes)
}

fn read(path: &Path) -> Result<Zeroizing<Vec<u8>>, Error> {
    fs::read(path).map(Zeroizing::new).map_err(|error| Error::unreadable(path, &error))
}
