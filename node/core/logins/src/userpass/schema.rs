//! The fields and parameters of the method's requests.

use conclave_kernel::backend::schema::{Field, ignored, secret, texts};

pub const LOGIN: &[Field] = &[secret("password", "The user's password.").required(), ignored("username")];

pub const CHANGE: &[Field] = &[
    secret("current_password", "The password so far.").required(),
    secret("password", "The new password.").required(),
];

pub const PRESENT_FACTORS: &[Field] = &[
    secret("current_password", "The caller's password.").required(),
    secret("current_passcode", "A code of the device so far, if logins require one."),
];

pub const PASSWORD: &[Field] = &[
    secret("password", "The new password."),
    secret("password_hash", "A bcrypt hash, in place of `password`."),
    ignored("username"),
];

pub const POLICIES: &[Field] = &[
    texts("token_policies", "Policies of the user's tokens."),
    texts("policies", "Older name of `token_policies`."),
    ignored("username"),
];
