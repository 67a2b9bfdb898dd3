//! An AES or RSA key in a hardware security module (HSM), by PKCS#11.
//!
//! An HSM may require read-write sessions and choose GCM's nonce itself, as AWS CloudHSM does. That is tested only with
//! a mock module. Vault's `generate_key` and `hmac_` settings are not used.

mod module;

use std::sync::Arc;

use conclave_proto::secret::Secret;
use cryptoki::context::Pkcs11;
use cryptoki::error::{Error, RvError};
use cryptoki::mechanism::aead::GcmParams;
use cryptoki::mechanism::rsa::{PkcsMgfType, PkcsOaepParams, PkcsOaepSource};
use cryptoki::mechanism::{Mechanism, MechanismType};
use cryptoki::object::{Attribute, KeyType, ObjectClass, ObjectHandle};
use cryptoki::session::{Session, UserType};
use cryptoki::slot::Slot;
use cryptoki::types::AuthPin;
use parking_lot::Mutex;
use zeroize::Zeroizing;

use self::module::to_kms_error;
use crate::envelope::{Encrypted, random};
use crate::error::{KmsError, SettingError};
use crate::settings::{Settings, Source, missing};

const NONCE_BYTES: usize = 12;
const TAG_BYTES: usize = 16;
const TAG_BITS: u16 = 128;

type Operation = fn(&Key, &Session, &[u8]) -> Result<Vec<u8>, KmsError>;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Cipher {
    AesGcm,
    RsaOaep,
}

pub struct Pkcs11Key {
    library: String,
    pin: Source,
    key: Arc<Key>,
}

/// What the module's thread needs to find and use the key.
struct Key {
    slot: Option<u64>,
    token_label: Option<String>,
    label: Option<String>,
    id: Option<Vec<u8>>,
    /// The configured cipher. Without one, the type of the key decides.
    cipher: Option<Cipher>,
    oaep_hash: (MechanismType, PkcsMgfType),
    /// A PIN that the token has refused. It is never tried again, because a token locks itself after a few
    /// wrong PINs.
    refused_pin: Mutex<Option<Secret<String>>>,
}

/// Parses a decimal number, or a hexadecimal one that begins with `0x`.
fn number(text: &str) -> Option<u64> {
    match text.to_ascii_lowercase().strip_prefix("0x") {
        Some(digits) => u64::from_str_radix(digits, 16).ok(),
        None => text.parse().ok(),
    }
}

/// Returns a setting, or the equivalent variable of OpenBao or Vault.
fn text(settings: &mut Settings, key: &str) -> Option<String> {
    let [bao, vault] = ["BAO", "VAULT"].map(|prefix| format!("{prefix}_HSM_{}", key.to_ascii_uppercase()));
    settings.text(key, &[&bao, &vault])
}

/// Parses a setting with `read`, and fails if it is set but invalid.
fn parse_setting<T>(
    settings: &mut Settings,
    key: &str,
    expected: &str,
    read: impl Fn(&str) -> Option<T>,
) -> Result<Option<T>, SettingError> {
    let invalid = || SettingError::new(key, format!("must be {expected}"));
    text(settings, key).map(|text| read(&text.to_ascii_lowercase()).ok_or_else(invalid)).transpose()
}

impl Pkcs11Key {
    pub fn new(settings: &mut Settings) -> Result<Self, SettingError> {
        let library = text(settings, "lib").or_else(|| settings.text("module", &[]));
        let library = library.ok_or_else(|| missing("lib", &["VAULT_HSM_LIB"]))?;
        let pin = settings.source("pin", &["BAO_HSM_PIN", "VAULT_HSM_PIN"])?;

        let cipher = parse_setting(
            settings,
            "mechanism",
            "CKM_AES_GCM (0x1087) or CKM_RSA_PKCS_OAEP (0x0009)",
            |name| match (name.trim_start_matches("ckm_"), number(name)) {
                ("aes_gcm", _) | (_, Some(0x1087)) => Some(Cipher::AesGcm),
                ("rsa_pkcs_oaep", _) | (_, Some(0x0009)) => Some(Cipher::RsaOaep),
                _ => None,
            },
        )?;
        let oaep_hash =
            parse_setting(settings, "rsa_oaep_hash", "sha1, sha224, sha256, sha384 or sha512", |name| {
                match name {
                    "sha1" => Some((MechanismType::SHA1, PkcsMgfType::MGF1_SHA1)),
                    "sha224" => Some((MechanismType::SHA224, PkcsMgfType::MGF1_SHA224)),
                    "sha256" => Some((MechanismType::SHA256, PkcsMgfType::MGF1_SHA256)),
                    "sha384" => Some((MechanismType::SHA384, PkcsMgfType::MGF1_SHA384)),
                    "sha512" => Some((MechanismType::SHA512, PkcsMgfType::MGF1_SHA512)),
                    _ => None,
                }
            })?;

        let key = Key {
            slot: parse_setting(settings, "slot", "a number", number)?,
            token_label: text(settings, "token_label").or_else(|| settings.text("token", &[])),
            label: text(settings, "key_label").or_else(|| settings.text("label", &[])),
            id: parse_setting(settings, "key_id", "hexadecimal", |id| {
                hex::decode(id.trim_start_matches("0x")).ok()
            })?,
            cipher,
            oaep_hash: oaep_hash.unwrap_or((MechanismType::SHA256, PkcsMgfType::MGF1_SHA256)),
            refused_pin: Mutex::default(),
        };

        if key.slot.is_none() && key.token_label.is_none() {
            return Err(SettingError::new("token_label", "or slot is required"));
        }
        if key.label.is_none() && key.id.is_none() {
            return Err(SettingError::new("key_label", "or key_id is required"));
        }
        Ok(Self { library, pin: pin.ok_or_else(|| missing("pin", &["VAULT_HSM_PIN"]))?, key: Arc::new(key) })
    }

    /// Returns the key's label or ID. The slot is left out, because its number differs from host to host.
    pub fn key_name(&self) -> String {
        self.key.label.clone().or_else(|| self.key.id.as_ref().map(hex::encode)).unwrap_or_default()
    }

    pub async fn encrypt(&self, plaintext: &[u8]) -> Result<Encrypted, KmsError> {
        let bytes = self.call(Key::encrypt, plaintext).await?.to_vec();
        // Keys of an HSM have no versions.
        Ok(Encrypted { key_version: "1".to_owned(), bytes })
    }

    pub async fn decrypt(&self, encrypted: &[u8]) -> Result<Zeroizing<Vec<u8>>, KmsError> {
        self.call(Key::decrypt, encrypted).await
    }

    /// Decrypts a ciphertext in OpenBao's format, in which the nonce of AES-GCM comes first.
    pub async fn decrypt_with_nonce_first(&self, encrypted: &[u8]) -> Result<Zeroizing<Vec<u8>>, KmsError> {
        let operation: Operation = |key, session, encrypted| {
            let (cipher, _) = key.find(session, ObjectClass::PRIVATE_KEY)?;
            if cipher == Cipher::AesGcm
                && let Some((nonce, ciphertext)) = encrypted.split_at_checked(NONCE_BYTES)
            {
                return key.decrypt(session, &[ciphertext, nonce].concat());
            }
            key.decrypt(session, encrypted)
        };
        self.call(operation, encrypted).await
    }

    /// Runs an operation on the module's thread, in a new session.
    async fn call(&self, operation: Operation, input: &[u8]) -> Result<Zeroizing<Vec<u8>>, KmsError> {
        let key = Arc::clone(&self.key);
        let pin = self.pin.read().await?;
        let input = Zeroizing::new(input.to_vec());
        let work = move |module: &Pkcs11| operation(&key, &key.log_in(module, &pin)?, &input);
        module::run(&self.library, Box::new(work)).await
    }
}

impl Key {
    /// Opens a session and logs in. Each call gets its own session, because a session does not survive a
    /// restart of the HSM.
    fn log_in(&self, module: &Pkcs11, pin: &Secret<String>) -> Result<Session, KmsError> {
        let pin_refused = || {
            KmsError::new(
                "the HSM refused the PIN: correct pin. It is not tried again, so that the token does not lock",
            )
        };
        if self.refused_pin.lock().as_ref().is_some_and(|refused| refused.matches(pin.expose().as_bytes())) {
            return Err(pin_refused());
        }

        let is_wanted = |slot: &Slot| {
            let has = |label: &String| module.get_token_info(*slot).is_ok_and(|token| token.label() == label);
            self.slot.is_none_or(|id| slot.id() == id) && self.token_label.as_ref().is_none_or(has)
        };
        let slot = module.get_slots_with_token().map_err(to_kms_error)?.into_iter().find(is_wanted);
        let slot =
            slot.ok_or_else(|| KmsError::new("the HSM has no such token: check token_label and slot"))?;

        // Older libraries of CloudHSM have no read-only sessions.
        let session =
            module.open_ro_session(slot).or_else(|_| module.open_rw_session(slot)).map_err(to_kms_error)?;
        match session.login(UserType::User, Some(&AuthPin::from(pin.expose().as_str()))) {
            Ok(()) | Err(Error::Pkcs11(RvError::UserAlreadyLoggedIn, _)) => Ok(session),
            Err(Error::Pkcs11(RvError::PinIncorrect | RvError::PinInvalid | RvError::PinLenRange, _)) => {
                *self.refused_pin.lock() = Some(pin.clone());
                Err(pin_refused())
            }
            Err(error) => Err(to_kms_error(error)),
        }
    }

    /// Finds the one key that the settings name. `half` selects the public or the private half of an RSA key.
    fn find(&self, session: &Session, half: ObjectClass) -> Result<(Cipher, ObjectHandle), KmsError> {
        let mut found = Vec::new();
        for (cipher, class, kind) in
            [(Cipher::AesGcm, ObjectClass::SECRET_KEY, KeyType::AES), (Cipher::RsaOaep, half, KeyType::RSA)]
        {
            if self.cipher.is_none_or(|wanted| wanted == cipher) {
                let mut template = vec![Attribute::Class(class), Attribute::KeyType(kind)];
                template.extend(self.label.clone().map(|label| Attribute::Label(label.into_bytes())));
                template.extend(self.id.clone().map(Attribute::Id));

                let keys = session.find_objects(&template).map_err(to_kms_error)?;
                found.extend(keys.into_iter().map(|key| (cipher, key)));
            }
        }

        match found[..] {
            [key] => Ok(key),
            [] => Err(KmsError::new(
                "the HSM has no such AES key or RSA key pair: create it, or check key_label, key_id and mechanism",
            )),
            _ => Err(KmsError::new("the HSM has several keys of this label: set key_id")),
        }
    }

    fn oaep(&self) -> Mechanism<'static> {
        let (hash, mask_function) = self.oaep_hash;
        Mechanism::RsaPkcsOaep(PkcsOaepParams::new(hash, mask_function, PkcsOaepSource::empty()))
    }

    fn encrypt(&self, session: &Session, plaintext: &[u8]) -> Result<Vec<u8>, KmsError> {
        let (cipher, key) = self.find(session, ObjectClass::PUBLIC_KEY)?;
        if cipher == Cipher::RsaOaep {
            return session.encrypt(&self.oaep(), key, plaintext).map_err(oaep_error);
        }

        let encrypt = |mut nonce: [u8; NONCE_BYTES]| -> Result<Vec<u8>, KmsError> {
            let mut encrypted = session.encrypt(&gcm(&mut nonce)?, key, plaintext).map_err(to_kms_error)?;
            // Some HSMs choose the nonce themselves: they overwrite ours, or append theirs.
            if encrypted.len() == plaintext.len() + TAG_BYTES {
                encrypted.extend(nonce);
            }
            Ok(encrypted)
        };

        // CloudHSM accepts only a nonce of zeros, which it overwrites, so that is the fallback. If an HSM
        // keeps the zeros, the result is dropped, because a nonce that is used twice breaks GCM.
        let zeros = [0; NONCE_BYTES];
        encrypt(random::<NONCE_BYTES>()?).or_else(|refusal| {
            encrypt(zeros).ok().filter(|encrypted| !encrypted.ends_with(&zeros)).ok_or(refusal)
        })
    }

    fn decrypt(&self, session: &Session, encrypted: &[u8]) -> Result<Vec<u8>, KmsError> {
        let (cipher, key) = self.find(session, ObjectClass::PRIVATE_KEY)?;
        let decrypted = match (cipher, encrypted.split_last_chunk::<NONCE_BYTES>()) {
            (Cipher::RsaOaep, _) => session.decrypt(&self.oaep(), key, encrypted),
            (Cipher::AesGcm, Some((ciphertext, nonce))) if ciphertext.len() > TAG_BYTES => {
                let mut nonce = *nonce;
                session.decrypt(&gcm(&mut nonce)?, key, ciphertext)
            }
            (Cipher::AesGcm, _) => return Err(KmsError::damaged()),
        };
        decrypted.map_err(|error| {
            KmsError::new(format!(
                "{}: check that this is the key that wrapped the root key",
                to_kms_error(error)
            ))
        })
    }
}

fn gcm(nonce: &mut [u8]) -> Result<Mechanism<'_>, KmsError> {
    GcmParams::new(nonce, &[], std::ffi::c_ulong::from(TAG_BITS).into())
        .map(Mechanism::AesGcm)
        .map_err(to_kms_error)
}

fn oaep_error(error: Error) -> KmsError {
    KmsError::new(format!(
        "{}: check that it supports this rsa_oaep_hash; SoftHSM knows only sha1",
        to_kms_error(error)
    ))
}
