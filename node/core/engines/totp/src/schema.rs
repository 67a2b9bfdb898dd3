//! The fields and parameters of the engine's requests.

use conclave_kernel::backend::schema::{Field, boolean, choice, duration, ignored, integer, secret, text};

pub const KEY: &[Field] = &[
    boolean("generate", "Make a new secret, instead of importing one."),
    secret("key", "The secret to import, in base32."),
    secret("url", "Or an `otpauth://` URL. Its settings win over the other fields."),
    text("issuer", "The service that the key is for. `generate` needs it."),
    text("account_name", "The account at that service. `generate` needs it."),
    choice("algorithm", "SHA1 SHA256 SHA512", "The hash. Default: `SHA1`."),
    integer("digits", "Length of a code: 6 or 8. Default: 6."),
    duration("period", "How often the code changes, up to 24h. Default: 30s."),
    integer("skew", "By how many periods a code may be off: 0 or 1. Default: 1."),
    integer("key_size", "Bytes of a new secret, up to 256. Default: 20."),
    boolean("exported", "Return a new secret as a URL and a QR code. Default: true."),
    integer("qr_size", "Width of the QR code in pixels; 0 for none. Default: 200."),
    ignored("name"),
];

pub const CODE: &[Field] = &[secret("code", "The code to check. Each is valid once.").required()];
