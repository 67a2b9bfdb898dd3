//! Passwords that engines make: of the users of databases, and of secrets that are rotated.

use std::sync::LazyLock;

use conclave_access::policy::password::PasswordPolicy;
use conclave_access::policy::password_api;
use conclave_kernel::{Context, Error};
use zeroize::Zeroizing;

/// As Vault's: 20 letters, digits and hyphens, with one of each.
static STANDARD: LazyLock<PasswordPolicy> = LazyLock::new(|| {
    let rule = |charset: &str| format!("rule \"charset\" {{ charset = \"{charset}\" min-chars = 1 }}\n");
    let rules = ["abcdefghijklmnopqrstuvwxyz", "ABCDEFGHIJKLMNOPQRSTUVWXYZ", "0123456789", "-"].map(rule);
    PasswordPolicy::parse(&format!("length = 20\n{}", rules.concat())).expect("the policy is right")
});

/// Makes a password by the policy with this name; empty: as Vault does without one.
pub fn generate(ctx: &mut Context<'_>, policy: &str) -> Result<Zeroizing<String>, Error> {
    if policy.is_empty() {
        return STANDARD.generate(ctx.rng);
    }
    password_api::generate(ctx, policy)
}
