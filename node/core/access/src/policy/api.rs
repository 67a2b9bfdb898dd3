//! `sys/policies/acl` and its older form `sys/policy`: reading and writing policies as OpenBao does.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
pub use conclave_hcl::policy::with_line_ends;
use conclave_kernel::backend::PathRule;
use conclave_kernel::{Context, Error, Plan, Reply, fields};
use serde_json::{Map, Value, json};

use super::terms::{LEAVES, Terms};
use super::{lint, name, store};

/// The requests about policies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum PolicyRequest {
    List,
    Read,
    Write,
    Delete,
}

/// The field for the policy's text in requests and answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Form {
    /// `sys/policies/acl`: `policy`.
    Policies,
    /// `sys/policy`: `rules`, and in bodies `policy` as well.
    Policy,
}

/// Plans what was asked of the policy `named`. `below_mount`: as for [`lint::lint`].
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
            let data = match form {
                Form::Policies => json!({ "keys": keys }),
                Form::Policy => json!({ "keys": keys, "policies": keys }),
            };
            Ok(Reply::json(&data).into())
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

/// The answer to a read.
pub fn show(form: Form, named: &str, stored: store::PolicyDetails) -> Reply {
    let mut data = json!({ "name": named, "version": stored.version, "cas_required": stored.cas_required });
    data[form.text_field()] = stored.text.into();
    for leave in LEAVES {
        data[leave] = false.into();
    }
    for (field, time) in [("modified", stored.modified), ("expiration", stored.expiration)] {
        if let Some(time) = time {
            data[field] = time.into();
        }
    }
    Reply::json(&data)
}

impl Form {
    fn text_field(self) -> &'static str {
        match self {
            Self::Policies => "policy",
            Self::Policy => "rules",
        }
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

/// The policy's text, which may be in base64, and warnings for the client.
pub(crate) fn text_in(form: Form, body: &Map<String, Value>) -> Result<(String, Vec<String>), Error> {
    let given = |name| Ok::<_, Error>(fields::text(body, name)?.filter(|text| !text.is_empty()));
    if let Some(text) = given("policy")? {
        return Ok((decoded(text), Vec::new()));
    }
    let old = if form == Form::Policy { given("rules")? } else { None };
    let text = old.ok_or_else(|| Error::invalid("'policy' parameter not supplied or empty"))?;
    Ok((decoded(text), vec!["'rules' is deprecated, please use 'policy' instead".to_owned()]))
}

/// A text that may come in base64.
pub(super) fn decoded(text: String) -> String {
    let decoded = BASE64.decode(text.trim()).ok().and_then(|bytes| String::from_utf8(bytes).ok());
    with_line_ends(decoded.unwrap_or(text))
}
