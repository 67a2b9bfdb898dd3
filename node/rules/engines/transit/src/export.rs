//! `export/` returns exportable keys in clear, and `byok-export/` returns them wrapped for another cluster.

use std::collections::BTreeMap;

use conclave_kernel::{Context, Error, Mount, Plan, Query, Reply};
use conclave_keys::key_type::Family;
use conclave_keys::prepared::PreparedKey;
use conclave_keys::{ec, pem, rsa};
use conclave_schema::{Request, Response};
use zeroize::Zeroizing;

use crate::key::{self, Key, Loaded, Version};
use crate::{import, text};

#[derive(Request)]
pub struct ExportQuery {
    /// The encoding. Default: the usual one for the type of key.
    #[api(choice = "raw der pem")]
    format: String,
}

#[derive(Request)]
pub struct WrappedExportQuery {
    /// The hash of OAEP in the wrapping. Default: `SHA256`.
    #[api(choice = import::OAEP_HASHES)]
    hash: String,
}

#[derive(Response)]
pub struct ExportedKey {
    name: String,
    #[api(rename = "type")]
    key_type: String,
    /// By version.
    keys: BTreeMap<String, Zeroizing<String>>,
}

/// The part of the key that is exported.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Encryption,
    Signing,
    Hmac,
    Public,
    Certificates,
}

impl Kind {
    fn named(name: &str) -> Result<Self, Error> {
        match name {
            "encryption-key" => Ok(Self::Encryption),
            "signing-key" => Ok(Self::Signing),
            "hmac-key" => Ok(Self::Hmac),
            "public-key" => Ok(Self::Public),
            "certificate-chain" => Ok(Self::Certificates),
            _ => Err(Error::invalid(
                "invalid export type: must be encryption-key, signing-key, hmac-key, public-key or \
                 certificate-chain",
            )),
        }
    }

    /// Checks that `key` has this part, and allows its export.
    fn check(self, key: &Key) -> Result<(), Error> {
        let refusal = match self {
            Self::Encryption if !key.key_type.encrypts() => Some("encryption not supported for the key"),
            Self::Signing | Self::Public | Self::Certificates if !key.key_type.signs() => {
                Some("the key is symmetric: it has no public key, and cannot sign")
            }
            Self::Encryption | Self::Signing | Self::Hmac if !key.exportable => {
                Some("private key material is not exportable")
            }
            _ => None,
        };
        refusal.map_or(Ok(()), |refusal| Err(Error::invalid(refusal)))
    }
}

/// The encoding of an exported key.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Format {
    /// The default encoding of OpenBao and Vault for the type of key.
    Usual,
    Raw,
    Der,
    Pem,
}

/// `export/KIND/NAME` and `export/KIND/NAME/VERSION`.
///
/// # Errors
/// [`Error::NotFound`]: there is no such key. [`Error::Invalid`]: it must not be exported, or not like this.
pub fn export(
    ctx: &Context<'_>,
    mount: &Mount,
    (kind, name, version): (&str, &str, &str),
    query: &Query,
) -> Result<Plan, Error> {
    let kind = Kind::named(kind)?;
    let format = match ExportQuery::parse(&query.first_fields())?.format.as_str() {
        "" => Format::Usual,
        "raw" => Format::Raw,
        "der" => Format::Der,
        "pem" => Format::Pem,
        _ => return Err(Error::invalid("invalid format: must be raw, der or pem")),
    };

    let loaded = key::load(ctx, mount, name)?.ok_or(Error::NotFound)?;
    loaded.key.expect_usable()?;
    kind.check(&loaded.key)?;
    answer(&loaded, version, |version| write(&loaded.key, version, kind, format))
}

/// `byok-export/DESTINATION/SOURCE` and `.../VERSION`: returns the key SOURCE, wrapped so that only the
/// holder of the RSA key DESTINATION can read it.
pub fn export_wrapped(
    ctx: &mut Context<'_>,
    mount: &Mount,
    (destination, name, version): (&str, &str, &str),
    query: &Query,
) -> Result<Plan, Error> {
    let missing = |which: &str| Error::invalid(format!("no such {which} key for the export"));
    let destination = key::load(ctx, mount, destination)?.ok_or_else(|| missing("destination"))?;
    let loaded = key::load(ctx, mount, name)?.ok_or_else(|| missing("source"))?;
    destination.key.expect_usable()?;
    loaded.key.expect_usable()?;
    if !loaded.key.exportable {
        return Err(Error::invalid("key is not exportable"));
    }

    let hash = import::hash_function(&WrappedExportQuery::parse(&query.first_fields())?.hash)?;
    let PreparedKey::Rsa(_, wrapping) = destination.ready(destination.key.latest_version)? else {
        return Err(Error::invalid("the destination key must be an RSA key"));
    };
    answer(&loaded, version, |version| {
        let secret = version.material.secret_der(loaded.key.key_type)?;
        Ok(text::encode(&import::wrap(ctx, wrapping, hash, &secret)?).to_string())
    })
}

/// Exports one version or, if `version` is empty, all versions that may still decrypt. `write` encodes a
/// version.
fn answer(
    loaded: &Loaded,
    version: &str,
    mut write: impl FnMut(&Version) -> Result<String, Error>,
) -> Result<Plan, Error> {
    let key = &loaded.key;
    let mut keys = BTreeMap::new();
    if version.is_empty() {
        for (number, version) in key.versions.range(key.min_decryption_version..) {
            keys.insert(number.to_string(), write(version)?.into());
        }
    } else {
        let number = match version {
            "latest" => key.latest_version,
            number => {
                let number = number.strip_prefix('v').unwrap_or(number).parse();
                number.map_err(|_| Error::invalid("invalid key version"))?
            }
        };
        if number < key.min_decryption_version {
            return Err(Error::invalid("version for export is below minimum decryption version"));
        }
        keys.insert(number.to_string(), write(key.version(number)?)?.into());
    }

    let data = ExportedKey { name: key.name.clone(), key_type: key.key_type.name().to_owned(), keys };
    Ok(Reply::legacy(&data).into())
}

/// Encodes the part `kind` of one version. The private key of a version that has only a public key is empty.
fn write(key: &Key, version: &Version, kind: Kind, format: Format) -> Result<String, Error> {
    let material = &version.material;
    let family = key.key_type.family();
    let of_bytes = |bytes: &[u8]| match format {
        Format::Usual | Format::Raw => Ok(text::encode(bytes).to_string()),
        Format::Der | Format::Pem => Err(Error::invalid("unknown format for this key; supported is raw")),
    };
    let of_der = |label: &str, der: &[u8]| match format {
        Format::Der => Ok(text::encode(der).to_string()),
        Format::Raw => Err(Error::invalid("unknown format for this key; supported are der and pem")),
        // As in OpenBao, only RSA keys end with a newline.
        _ if family == Family::Rsa => Ok(pem::write(label, der)),
        _ => Ok(pem::write(label, der).trim_end().to_owned()),
    };

    match kind {
        Kind::Hmac => of_bytes(&version.hmac),
        Kind::Certificates if version.certificates.is_empty() => {
            Err(Error::invalid("selected key version does not have a certificate chain imported"))
        }
        Kind::Certificates => Ok(version.certificate_chain()),
        Kind::Public if family == Family::Ed25519 && matches!(format, Format::Usual | Format::Raw) => {
            of_bytes(material.public())
        }
        Kind::Public => of_der("PUBLIC KEY", &material.public_der(key.key_type)?),
        _ if !material.has_secret() => Ok(String::new()),
        _ if matches!(family, Family::Aead | Family::Hmac) => of_bytes(material.secret()),
        // As in Go, the private key is the seed followed by the public key.
        _ if family == Family::Ed25519 && matches!(format, Format::Usual | Format::Raw) => {
            of_bytes(&[material.secret(), material.public()].concat())
        }
        _ if family == Family::Ec && format == Format::Usual => {
            of_der("EC PRIVATE KEY", &ec::secret_der(key.key_type, material.secret(), true)?)
        }
        _ if family == Family::Rsa && format == Format::Usual => {
            of_der("RSA PRIVATE KEY", &rsa::pkcs1_der(&rsa::private(material.secret())?)?)
        }
        _ => of_der("PRIVATE KEY", &material.secret_der(key.key_type)?),
    }
}
