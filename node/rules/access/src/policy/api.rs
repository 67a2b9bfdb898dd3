//! `sys/policies/acl` and its older form `sys/policy`: reading and writing policies as OpenBao does.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use conclave_api::policy::{AclPolicy, AclPolicyInfo, AclPolicyRequest};
pub use conclave_hcl::policy::with_line_ends;
use conclave_kernel::backend::PathRule;
use conclave_kernel::{Context, Error, Plan, Reply};
use conclave_schema::list::Keys;
use conclave_schema::{Deferred, Request, Response};
use serde_json::{Map, Value};

use super::terms::Terms;
use super::{lint, name, store};

/// The requests about policies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum PolicyRequest {
    List,
    Read,
    Write,
    Delete,
}

/// Which of the two APIs is used. They differ in the field that has the policy's text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Form {
    /// `sys/policies/acl`: `policy`.
    Policies,
    /// `sys/policy`: `rules`, and in bodies `policy` as well.
    Policy,
}

/// A write of `sys/policy/NAME`.
#[derive(Request)]
pub struct LegacyPolicyRequest {
    /// The rules, in HCL, JSON or IAM's language.
    policy: String,
    /// An older name of `policy`.
    rules: Deferred<String>,
}

#[derive(Response)]
pub struct LegacyPolicy {
    rules: String,
    #[api(flatten)]
    info: AclPolicyInfo,
}

#[derive(Response)]
pub struct LegacyPolicyList {
    keys: Vec<String>,
    /// An older name of `keys`.
    policies: Vec<String>,
}

/// Plans a request about the policy `named`. For `below_mount`, see [`lint::lint`].
pub fn handle(
    ctx: &mut Context<'_>,
    request: PolicyRequest,
    form: Form,
    named: &str,
    body: &Map<String, Value>,
    below_mount: &dyn Fn(&PathRule<'_>) -> Vec<String>,
) -> Result<Plan, Error> {
    match request {
        PolicyRequest::List => {
            let keys: Vec<String> = store::names(ctx.view, ctx.barrier, ctx.now_ms)?
                .into_iter()
                .filter(|policy| policy != name::RESPONSE_WRAPPING)
                .collect();
            let reply = match form {
                Form::Policies => Reply::legacy(&Keys { keys }),
                Form::Policy => Reply::legacy(&LegacyPolicyList { policies: keys.clone(), keys }),
            };
            Ok(reply.into())
        }
        PolicyRequest::Read => {
            let named = name::normalised(named).map_err(|_| Error::NotFound)?;
            let stored = store::details(ctx.view, ctx.barrier, ctx.now_ms, &named)?.ok_or(Error::NotFound)?;
            Ok(show(form, &named, stored).into())
        }
        PolicyRequest::Write => {
            let named = name::normalised(named)?;
            let (text, mut warnings) = text_in(form, body)?;
            let terms = Terms::of(body, ctx.now_ms)?;
            let (policy, txn) = store::plan_write(ctx, &named, &text, &terms)?;

            warnings.extend(lint::lint(&policy, below_mount, ctx.now_ms));
            if terms.expires_at_ms > 0 && policy.has_denials() {
                let message = "when this policy expires, its denials end, too: other policies may then allow \
                               what it denies";
                warnings.push(message.to_owned());
            }

            let status = if warnings.is_empty() { 204 } else { 200 };
            Ok(Plan { txn, reply: Reply { warnings, ..Reply::empty(status) } })
        }
        PolicyRequest::Delete => {
            // No policy has such a name, and clients that clean up expect that to be no error.
            let Ok(named) = name::normalised(named) else { return Ok(Reply::no_content().into()) };
            let txn = store::plan_delete(ctx, &named)?;
            Ok(Plan { txn, reply: Reply::no_content() })
        }
    }
}

/// Builds the response to a read of a policy.
pub fn show(form: Form, named: &str, stored: store::PolicyDetails) -> Reply {
    let info = AclPolicyInfo {
        name: named.to_owned(),
        version: stored.version,
        cas_required: stored.cas_required,
        modified: stored.modified,
        expiration: stored.expiration,
        allow_slashes_in_identity_templates: false,
        allow_wildcards_in_identity_templates: false,
    };
    match form {
        Form::Policies => Reply::legacy(&AclPolicy { policy: stored.text, info }),
        Form::Policy => Reply::legacy(&LegacyPolicy { rules: stored.text, info }),
    }
}

/// The first storage format whose releases can read the policy that a request writes; `None`: all can.
pub fn since_format(form: Form, body: &Map<String, Value>) -> Option<u32> {
    written(form, body)?.since_format()
}

/// The policy that a request writes, if it is valid.
pub fn written(form: Form, body: &Map<String, Value>) -> Option<super::Policy> {
    super::Policy::parse(&text_in(form, body).ok()?.0).ok()
}

/// Returns the policy's text from a request, decoded if it is in base64, and warnings for the client.
pub(crate) fn text_in(form: Form, body: &Map<String, Value>) -> Result<(String, Vec<String>), Error> {
    let mut warnings = Vec::new();
    let text = match form {
        Form::Policies => AclPolicyRequest::parse(body)?.policy.unwrap_or_default(),
        Form::Policy => {
            let LegacyPolicyRequest { policy, rules } = LegacyPolicyRequest::parse(body)?;
            if policy.is_empty() {
                warnings.push("'rules' is deprecated, please use 'policy' instead".to_owned());
                rules.get()?
            } else {
                policy
            }
        }
    };
    if text.is_empty() {
        return Err(Error::invalid("'policy' parameter not supplied or empty"));
    }
    Ok((decoded(text), warnings))
}

/// Decodes a text if it is in base64, and normalizes its line ends.
pub(super) fn decoded(text: String) -> String {
    let decoded = BASE64.decode(text.trim()).ok().and_then(|bytes| String::from_utf8(bytes).ok());
    with_line_ends(decoded.unwrap_or(text))
}
