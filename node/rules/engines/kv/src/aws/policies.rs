//! A secret's resource policy: AWS's operations that write, read and check it.

use conclave_access::policy::iam::{Attachment, Document, Finding};
use conclave_kernel::{Context, Error, Operation, Plan};
use conclave_proto::log::Txn;
use serde_json::{Value, json};

use super::input::NEXT_TOKEN_CHARS;
use super::{Arns, Input, errors, find_existing, find_live, name_members};
use crate::cloud::{Request, Secret, reply};

const POLICY_CHARS_MAX: usize = 20_480;
/// The name of the only policy that clients can write.
const DEFAULT: &str = "default";

pub(super) fn get(ctx: &mut Context<'_>, request: &Request<'_>) -> Result<Plan, Error> {
    let name = policy_name(Input::from_request(request)?)?;
    let secret = find_live(ctx, request)?;
    let mut answer = policy_response(ctx, &secret, name)?;
    if !secret.meta.resource_policy.is_empty() {
        answer["ResourcePolicy"] = secret.meta.resource_policy.as_str().into();
    }
    Ok(reply(Txn::default(), &answer))
}

pub(super) fn list(ctx: &mut Context<'_>, request: &Request<'_>) -> Result<Plan, Error> {
    let input = Input::from_request(request)?;
    input.count("MaxResults", 100)?;
    if input.text("NextToken", NEXT_TOKEN_CHARS)?.is_some() {
        return Err(errors::bad_next_token());
    }
    let has_policy = !find_live(ctx, request)?.meta.resource_policy.is_empty();
    let policies = Vec::from_iter(has_policy.then(|| json!({ "PolicyName": DEFAULT })));
    Ok(reply(Txn::default(), &json!({ "ResourcePolicies": policies })))
}

pub(super) fn put(ctx: &mut Context<'_>, request: &Request<'_>) -> Result<Plan, Error> {
    let input = Input::from_request(request)?;
    let name = policy_name(input)?;
    let blocks_public = input.flag("BlockPublicPolicy")? == Some(true);
    let (text, document) = parse_document(input)?;
    let mut secret = load_for_change(ctx, request)?;

    for finding in document.findings(Some(&Arns::new(ctx, secret.mount)?.arn(&secret))) {
        match finding {
            Finding::Public(why) if blocks_public => {
                let message = format_args!("The BlockPublicPolicy parameter is set to true, and {why}.");
                return Err(errors::refusal("PublicPolicyException", message));
            }
            // A `Deny` statement that would have no effect is refused. This API has no warnings, so the author would
            // otherwise believe that the secret is protected.
            Finding::IdleDeny(why) => return Err(malformed_policy(&why)),
            Finding::Public(_) | Finding::IdleAllow(_) => {}
        }
    }

    conclave_access::principals::bind(
        ctx,
        &secret.meta.resource_policy,
        &document,
        &mut secret.meta.principal_bindings,
    )?;
    text.clone_into(&mut secret.meta.resource_policy);
    Ok(reply(secret.save(ctx)?, &policy_response(ctx, &secret, name)?))
}

pub(super) fn delete(ctx: &mut Context<'_>, request: &Request<'_>) -> Result<Plan, Error> {
    let name = policy_name(Input::from_request(request)?)?;
    let mut secret = load_for_change(ctx, request)?;
    secret.meta.resource_policy.clear();
    secret.meta.principal_bindings.clear();
    Ok(reply(secret.save(ctx)?, &policy_response(ctx, &secret, name)?))
}

pub(super) fn validate(ctx: &mut Context<'_>, request: &Request<'_>) -> Result<Plan, Error> {
    let (_, document) = parse_document(Input::from_request(request)?)?;
    let arn = match request.name {
        "" => None,
        _ => Some(Arns::new(ctx, request.mount)?.arn(&find_existing(ctx, request)?)),
    };
    let error = |finding| match finding {
        Finding::Public(why) => json!({ "CheckName": "BLOCK_PUBLIC_POLICY", "ErrorMessage": why }),
        Finding::IdleAllow(why) | Finding::IdleDeny(why) => {
            json!({ "CheckName": "RESOURCE_MISMATCH", "ErrorMessage": why })
        }
    };
    let errors: Vec<Value> = document.findings(arn.as_deref()).into_iter().map(error).collect();
    Ok(reply(
        Txn::default(),
        &json!({ "PolicyValidationPassed": errors.is_empty(), "ValidationErrors": errors }),
    ))
}

/// Loads the secret for a change of its policy. A policy can let anybody read the secret, so the right to change
/// metadata is not enough. The caller needs `sudo`, unless IAM statements allow the action.
fn load_for_change<'a>(ctx: &Context<'_>, request: &Request<'a>) -> Result<Secret<'a>, Error> {
    let secret = find_live(ctx, request)?;
    if !request.is_by_statements {
        let right = request.right(&secret, Operation::Write, "metadata").with_sudo(true);
        request.caller.acl().require(&right)?;
    }
    Ok(secret)
}

fn parse_document(input: Input<'_>) -> Result<(&str, Document), Error> {
    let text = input.required_text("ResourcePolicy", 1..=POLICY_CHARS_MAX)?;
    Ok((text, Document::parse(text, Attachment::Secret).map_err(|why| malformed_policy(&why))?))
}

fn malformed_policy(why: &str) -> Error {
    errors::refusal(
        "MalformedPolicyDocumentException",
        format_args!("This resource policy is not accepted: {why}."),
    )
}

fn policy_name(input: Input<'_>) -> Result<Option<&str>, Error> {
    match input.text("PolicyName", 1..=64)? {
        name @ (None | Some(DEFAULT)) => Ok(name),
        Some(_) => {
            Err(errors::invalid_parameter(format_args!("A secret has one resource policy, named {DEFAULT}.")))
        }
    }
}

fn policy_response(
    ctx: &Context<'_>,
    secret: &Secret<'_>,
    policy_name: Option<&str>,
) -> Result<Value, Error> {
    let mut answer = name_members(ctx, secret)?;
    if let Some(name) = policy_name {
        answer["PolicyName"] = name.into();
    }
    Ok(answer)
}
