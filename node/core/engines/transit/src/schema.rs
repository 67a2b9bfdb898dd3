//! The fields and parameters of the engine's requests.

use conclave_kernel::backend::schema::{
    Field, Groups, boolean, choice, duration, ignored, integer, objects, secret, text,
};

const KEY_TYPES: &str = "aes256-gcm96 aes128-gcm96 chacha20-poly1305 xchacha20-poly1305 ed25519 ecdsa-p256 \
    ecdsa-p384 ecdsa-p521 rsa-2048 rsa-3072 rsa-4096 hmac";
const SYMMETRIC_TYPES: &str = "aes256-gcm96 aes128-gcm96 chacha20-poly1305 xchacha20-poly1305";
const HASHES: &str = "sha1 sha2-224 sha2-256 sha2-384 sha2-512 sha3-224 sha3-256 sha3-384 sha3-512 none";
const OAEP_HASHES: &str = "SHA1 SHA224 SHA256 SHA384 SHA512";

pub const ENCRYPT: Groups = &[PLAINTEXT, CONTEXT, CIPHER, VERSION, PADDING, BATCH, PARTIAL];
pub const DECRYPT: Groups = &[CIPHERTEXT, CONTEXT, CIPHER, PADDING, BATCH, PARTIAL];
pub const REWRAP: Groups = &[CIPHERTEXT, CONTEXT, CIPHER, VERSION, PADDINGS, BATCH];
pub const DATA_KEY: Groups = &[BITS, CONTEXT, CIPHER, VERSION, PADDING];
pub const SIGN: Groups = &[INPUT, CONTEXT, SCHEME, VERSION];
pub const VERIFY: Groups = &[PROOF, INPUT, CONTEXT, SCHEME];
pub const HMAC: Groups = &[INPUT, VERSION];

const PLAINTEXT: &[Field] = &[
    secret("plaintext", "The data, in base64."),
    choice("type", SYMMETRIC_TYPES, "Type of the key, if this request creates it. Default: `aes256-gcm96`."),
    boolean("convergent_encryption", "If it creates the key: equal data gives equal ciphertexts."),
    ignored("iv"),
];

const CIPHERTEXT: &[Field] = &[text("ciphertext", "What `encrypt` has returned.")];

pub const CONTEXT: &[Field] =
    &[text("context", "For a key with `derived`: what to derive it for, in base64.")];

const CIPHER: &[Field] = &[
    text("associated_data", "Data in base64 that is not encrypted, and must be the same to decrypt."),
    // Each operation takes these, also one that has no use for them.
    ignored("name nonce key_version padding_scheme batch_input partial_failure_response_code"),
];

const VERSION: &[Field] = &[integer("key_version", "The version of the key. Default: the latest.")];

const PADDING: &[Field] = &[choice("padding_scheme", "oaep pkcs1v15", "For RSA keys. Default: `oaep`.")];

const PADDINGS: &[Field] = &[
    choice("decrypt_padding_scheme", "oaep pkcs1v15", "For RSA keys: that of the input. Default: `oaep`."),
    choice("encrypt_padding_scheme", "oaep pkcs1v15", "For RSA keys: that of the result. Default: `oaep`."),
];

const BATCH: &[Field] =
    &[objects("batch_input", "Up to 10000 items, each with its own fields, and a `reference` to get back.")];

const PARTIAL: &[Field] =
    &[integer("partial_failure_response_code", "The status if only some items fail. Default: 400.")];

const BITS: &[Field] =
    &[integer("bits", "Size of the data key: 128, 256 or 512. Default: 256."), ignored("plaintext")];

pub const FORM_IN_PATH: &[Field] =
    &[choice("form", "plaintext wrapped", "Whether the data key is also returned in clear.")];

const INPUT: &[Field] = &[
    text("input", "The data, in base64."),
    choice("hash_algorithm", HASHES, "The hash, unless the path names one. Default: `sha2-256`."),
    text("algorithm", "Another name of `hash_algorithm`."),
    objects("batch_input", "Up to 10000 items with `input`, `context`, `signature`, `hmac` or `reference`."),
    ignored("name urlalgorithm key_version"),
];

pub const HASH_IN_PATH: &[Field] = &[text("hash", "The hash, such as `sha2-512`.")];

const SCHEME: &[Field] = &[
    boolean("prehashed", "The input is a hash already."),
    choice("signature_algorithm", "pss pkcs1v15", "For RSA keys. Default: `pss`."),
    text("salt_length", "For PSS: `auto`, `hash` or a number of bytes. Default: `auto`."),
    choice("marshaling_algorithm", "asn1 jws", "Encoding of the signature. Default: `asn1`."),
    ignored("signature_context"),
];

const PROOF: &[Field] = &[
    text("signature", "What `sign` has returned."),
    text("hmac", "Or what `hmac` has returned."),
    ignored("cmac mac_length"),
];

pub const RANDOM_IN_PATH: &[Field] =
    &[text("path", "A number of bytes, `platform`, `seal` or `all`, or `SOURCE/BYTES`.")];

pub const KEY: &[Field] = &[
    boolean("exportable", "The key can be exported. This cannot be turned off again."),
    boolean("allow_plaintext_backup", "An exportable key can be backed up. This cannot be turned off again."),
    duration("auto_rotate_period", "Time between automatic rotations, at least 1h. 0: none."),
    ignored("name"),
];

pub const NEW_KEY: &[Field] = &[
    choice("type", KEY_TYPES, "Type of the key. Default: `aes256-gcm96`."),
    boolean("derived", "Each `context` gets a key of its own."),
    ignored("context"),
];

pub const GENERATION: &[Field] = &[
    boolean("convergent_encryption", "With `derived`: equal data gives equal ciphertexts."),
    integer("key_size", "Bytes of a key of the type `hmac`, from 32 to 512. Default: 32."),
    ignored("external_key_ref hybrid_key_type_ec hybrid_key_type_pqc managed_key_id managed_key_name"),
    ignored("parameter_set"),
];

pub const KEY_CONFIG: &[Field] = &[
    boolean("deletion_allowed", "The key can be deleted."),
    integer("min_decryption_version", "Older versions neither decrypt nor verify."),
    integer("min_encryption_version", "Older versions neither encrypt nor sign."),
];

pub const TRIM: &[Field] =
    &[integer("min_available_version", "The oldest version to keep.").required(), ignored("name")];

pub const MATERIAL: &[Field] = &[
    text("ciphertext", "The key, wrapped for this mount's `wrapping_key`, in base64."),
    choice("hash_function", OAEP_HASHES, "The hash of OAEP in the wrapping. Default: `SHA256`."),
    text("public_key", "Or only a public key, in PEM."),
];

pub const IMPORT: &[Field] = &[
    boolean("allow_rotation", "The cluster may generate further versions."),
    ignored("convergent_encryption"),
];

pub const IMPORT_VERSION: &[Field] =
    &[integer("version", "A version that lacks its private key, to complete it."), ignored("name")];

pub const CSR: &[Field] = &[text("csr", "A CSR in PEM, whose subject and extensions are copied.")];

pub const CHAIN: &[Field] =
    &[text("certificate_chain", "The certificates in PEM, the key's own first.").required()];

pub const CERTIFIED_VERSION: &[Field] =
    &[integer("version", "The version of the key. Default: the latest."), ignored("name")];

pub const CONFIG: &[Field] = &[boolean("disable_upsert", "`encrypt` does not create missing keys.")];

pub const CACHE: &[Field] = &[integer("size", "0, or at least 10. It is only stored.")];

pub const EXPORT: &[Field] = &[
    choice("kind", "encryption-key signing-key hmac-key public-key certificate-chain", "What to export."),
    choice("format", "raw der pem", "The encoding. Default: the usual one for the type of key."),
];

pub const WRAPPED_EXPORT: &[Field] = &[
    text("destination", "The RSA key in this mount that wraps the other."),
    choice("hash", OAEP_HASHES, "The hash of OAEP in the wrapping. Default: `SHA256`."),
];

pub const VERSION_IN_PATH: &[Field] = &[text("version", "A version of the key, or `latest`.")];

pub const BACKUP: &[Field] = &[choice(
    "format",
    "openbao vault",
    "Which server will restore it. Default: `openbao`, which suits Conclave.",
)];

pub const RESTORE: &[Field] = &[
    secret("backup", "What `backup` has returned.").required(),
    boolean("force", "Replace a key of the same name."),
    ignored("name"),
];

pub const DERIVATION: &[Field] = &[
    text("base_key_name", "This side's ECDSA key.").required(),
    integer("base_key_version", "Its version. Default: the latest."),
    text("peer_public_key", "The other side's public key, in PEM.").required(),
    choice("derived_key_type", SYMMETRIC_TYPES, "Type of the new key. Default: `aes256-gcm96`."),
    choice("key_derivation_algorithm", "ecdh", "How the sides agree on the key."),
];
