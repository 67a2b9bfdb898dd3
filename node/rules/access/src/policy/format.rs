//! `conclave policy fmt` in the full program, which checks a policy's rules as well as its syntax.

use super::api::with_line_ends;
use super::document::DocumentError;
use super::parse::Policy;

/// Formats a policy in HCL. Its meaning does not change.
///
/// # Errors
/// The text is not a valid policy, or is in JSON.
pub fn format(text: &str) -> Result<String, DocumentError> {
    Policy::parse(&with_line_ends(text.to_owned()))?;
    conclave_hcl::format_policy(text)
}

#[cfg(test)]
mod tests {
    #[test]
    fn what_is_no_policy_is_refused() {
        assert_eq!(super::format("\npath \"a\" { foo = 1 }").unwrap_err().line, Some(2));
    }
}
