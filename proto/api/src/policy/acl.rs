//! `sys/policies/acl/NAME`.

use conclave_schema::{Request, Response};

#[derive(Request)]
#[api(client, ignored = "rules")]
pub struct AclPolicyRequest {
    /// The rules, in HCL, JSON or IAM's language.
    #[api(required)]
    pub policy: Option<String>,
}

#[derive(Request)]
#[api(client)]
pub struct PolicyVersionQuery {
    /// Read this version from the history. Default: the newest.
    pub version: Option<u64>,
}

#[derive(Response)]
pub struct AclPolicy {
    pub policy: String,
    #[api(flatten)]
    pub info: AclPolicyInfo,
}

/// A policy without its text, because `sys/policy` sends the text under another name.
#[derive(Response)]
pub struct AclPolicyInfo {
    pub name: String,
    pub version: u64,
    pub cas_required: bool,
    #[api(omit_empty)]
    pub modified: Option<String>,
    #[api(omit_empty)]
    pub expiration: Option<String>,
    /// Always false.
    pub allow_slashes_in_identity_templates: bool,
    /// Always false.
    pub allow_wildcards_in_identity_templates: bool,
}
