//! Makes the command's clients trust the proxy's authority, beside all that they have trusted before.
//!
//! Most of these variables replace a client's own certificates. So each gets a bundle with what it named before, or else
//! with the usual certificates.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use conclave_cloud::Variables as Environment;
use conclave_proto::pem;
use conclave_tls::Roots;
use rustls::pki_types::CertificateDer;

use crate::private_folder::PrivateFolder;

/// The variable that messages name.
pub const BUNDLE_VARIABLE: &str = "SSL_CERT_FILE";
pub const GIT_VARIABLE: &str = "GIT_SSL_CAINFO";
/// The variables that replace a client's certificates. Each list has the variable, and then those that the client reads
/// in its absence.
const REPLACING: [&[&str]; 3] =
    [&[BUNDLE_VARIABLE], &["CURL_CA_BUNDLE", BUNDLE_VARIABLE], &["REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE"]];
/// The variables that add to a client's certificates.
const ADDING: [&str; 2] = ["NODE_EXTRA_CA_CERTS", "DENO_CERT"];
/// The variables that matter only if they are set, because they then take precedence over the others.
const OVERRIDING: [&str; 5] =
    ["AWS_CA_BUNDLE", "CARGO_HTTP_CAINFO", "PIP_CERT", "npm_config_cafile", "NPM_CONFIG_CAFILE"];

pub struct Trust {
    pub variables: Vec<(String, String)>,
    /// The path of the bundle for git.
    pub git_bundle: String,
    /// What the clients have trusted before. The proxy verifies the servers of direct requests with it, in their place.
    pub earlier_roots: Roots,
}

/// Where the earlier certificates of a bundle come from.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Base {
    Nothing,
    Usual,
    /// A file or a folder.
    Path(String),
}

/// The bundles that are written so far.
struct Bundles<'a> {
    authority: &'a str,
    folder: &'a PrivateFolder,
    paths: BTreeMap<Base, String>,
    /// The earlier certificates of all bundles.
    earlier: String,
}

impl Trust {
    /// Writes the bundles into `folder`. `authority` is the certificate of the proxy's authority.
    pub fn write(earlier: &Environment, authority: &str, folder: &PrivateFolder) -> io::Result<Self> {
        let named = |names: &[&str]| names.iter().find_map(|name| earlier.get(name)).map(Base::Path);
        let replacing = REPLACING.map(|names| (names[0], named(names).unwrap_or(Base::Usual)));
        let adding = ADDING.map(|name| (name, named(&[name]).unwrap_or(Base::Nothing)));
        let overriding = OVERRIDING.into_iter().filter_map(|name| Some((name, named(&[name])?)));

        let mut bundles = Bundles { authority, folder, paths: BTreeMap::new(), earlier: String::new() };
        let mut variables = Vec::new();
        for (name, base) in replacing.into_iter().chain(adding).chain(overriding) {
            variables.push((name.to_owned(), bundles.path(base)?));
        }
        let git_bundle = bundles.path(named(&[GIT_VARIABLE]).unwrap_or(Base::Usual))?;

        let is_customized = bundles.paths.keys().any(|base| matches!(base, Base::Path(_)));
        let earlier_roots = if is_customized || Roots::system().certificates().is_err() {
            Roots::from_pem(bundles.earlier.as_bytes()).unwrap_or_else(|_| Roots::system())
        } else {
            Roots::system()
        };
        Ok(Self { variables, git_bundle, earlier_roots })
    }
}

impl Bundles<'_> {
    /// Returns the path of the bundle that has `base` and the authority.
    fn path(&mut self, base: Base) -> io::Result<String> {
        if let Some(path) = self.paths.get(&base) {
            return Ok(path.clone());
        }

        let earlier = match &base {
            Base::Nothing => String::new(),
            Base::Usual => usual_certificates(),
            // The client could not have read it either, and the authority must be trusted all the same.
            Base::Path(path) => read(Path::new(path)).unwrap_or_else(|error| {
                warn!("Warning: cannot read the certificates in {path}: {error}");
                String::new()
            }),
        };
        let name = format!("certificates-{}.pem", self.paths.len());
        let path = self.folder.write(&name, &format!("{}{earlier}\n", self.authority))?;

        self.earlier.extend([earlier.as_str(), "\n"]);
        self.paths.insert(base, path.clone());
        Ok(path)
    }
}

/// Reads a file as it is, because a client may understand more of it than this program does, or all files of a folder.
fn read(path: &Path) -> io::Result<String> {
    if !path.is_dir() {
        return Ok(conclave_proto::text_file::decode_lossy(&std::fs::read(path)?).to_string());
    }
    let roots = Roots::read(path).map_err(io::Error::other)?;
    Ok(encode(roots.certificates().map_err(io::Error::other)?))
}

/// Returns the certificates for a client that no variable has given any. Such a client has used the system's, or a copy
/// of Mozilla's.
fn usual_certificates() -> String {
    let system = Roots::system();
    let listed = system.certificates().unwrap_or_default();

    // Windows lists only the authorities that it has needed so far, and small containers have none.
    let is_complete = !cfg!(windows) && system.is_systems_own() && !listed.is_empty();
    if is_complete {
        return encode(listed);
    }
    encode(listed) + &encode(webpki_root_certs::TLS_SERVER_ROOT_CERTS)
}

fn encode(certificates: &[CertificateDer<'_>]) -> String {
    certificates.iter().map(|der| pem::write("CERTIFICATE", der)).collect()
}
