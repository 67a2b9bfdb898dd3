//! Generates passwords for database users and for rotated secrets.

use std::sync::LazyLock;

use conclave_access::policy::password::PasswordPolicy;
use conclave_access::policy::password_api;
use conclave_kernel::{Context, Error};
use zeroize::Zeroizing;

/// Vault's default policy: 20 characters, with at least one lower-case letter, upper-case letter, digit and
/// hyphen.
static STANDARD: LazyLock<PasswordPolicy> = LazyLock::new(|| {
    let rule = |charset: &str| format!("rule \"charset\" {{ charset = \"{charset}\" min-chars = 1 }}\n");
    let rules = ["abcdefghijklmnopqrstuvwxyz", "ABCDEFGHIJKLMNOPQRSTUVWXYZ", "0123456789", "-"].map(rule);
    PasswordPolicy::parse(&format!("length = 20\n{}", rules.concat())).expect("the policy is right")
});

/// Generates a password by the named policy, or by Vault's default policy if the name is empty.
pub fn generate(ctx: &mut Context<'_>, policy: &str) -> Result<Zeroizing<String>, Error> {
    if policy.is_empty() {
        return STANDARD.generate(ctx.rng);
    }
    password_api::generate(ctx, policy)
}
