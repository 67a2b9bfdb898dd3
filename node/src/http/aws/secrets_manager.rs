//! Turns an action of Secrets Manager into a call on the secret's path, in the mount of its region.

use conclave_kv::aws::{self, Target};
use serde_json::{Map, Value, json};

use super::caller::Caller;
use super::error::{Api, AwsError, Reason};
use crate::failure::Failure;
use crate::http::wire_api::Exchange;
use crate::service::Body;

pub const TARGET: &str = "x-amz-target";
pub const CONTENT_TYPE: &str = "application/x-amz-json-1.1";
/// A value has up to 65,536 characters, which JSON may write with twelve bytes each.
pub const BODY_BYTES_MAX: usize = 1024 * 1024;
const NOT_FOUND: &str = "ResourceNotFoundException";

/// A request whose signature is right.
pub struct Signed<'a> {
    exchange: &'a Exchange,
    body: &'a Body,
    caller: Caller,
    /// Its reads are parts of a `BatchGetSecretValue`, which policies may deny apart from them.
    pub is_batch: bool,
}

pub fn fields(body: &Body) -> Result<&Map<String, Value>, AwsError> {
    body.json().map_err(|failure| match AwsError::from(failure) {
        AwsError { reason: Reason::Invalid, message, .. } => AwsError::new(Reason::Malformed, message),
        other => other,
    })
}

pub fn render_error(code: &str, message: &str) -> Vec<u8> {
    json!({ "__type": code, "Message": message }).to_string().into_bytes()
}

impl<'a> Signed<'a> {
    /// Also returns the name of the action.
    pub async fn verify(exchange: &'a Exchange, body: &'a Body) -> Result<(Self, &'a str), AwsError> {
        let action = exchange.header(TARGET).and_then(|target| target.strip_prefix("secretsmanager."));
        let action = action.ok_or_else(|| {
            AwsError::new(
                Reason::UnknownAction,
                "Of AWS's services, only Secrets Manager and STS are served here.",
            )
        })?;
        let caller = Caller::verify(exchange, Api::SecretsManager, body).await?;
        Ok((Self { exchange, body, caller, is_batch: false }, action))
    }

    /// Returns AWS's JSON. The fields of a change are those of the request's body.
    pub async fn perform(&mut self, action: &str, fields: &Map<String, Value>) -> Result<Vec<u8>, AwsError> {
        let mut target = aws::target(action, fields)?;
        let is_elsewhere = |error: &AwsError| error.reason == Reason::Denied || error.has_code(NOT_FOUND);
        let (fallback, mut outcome) = (target.fallback.take(), self.call_at_mount(&target).await);
        // An ARN may lack its suffix, and then the end of its name looks like one.
        if let Some(fallback) = fallback.filter(|_| outcome.as_ref().is_err_and(is_elsewhere)) {
            let second = Box::pin(self.call_at_mount(&fallback)).await;
            if !second.as_ref().is_err_and(is_elsewhere) {
                outcome = second;
            }
        }
        outcome.map_err(|error| self.explained(error, action, fields))
    }

    fn mount(&self, target: &Target) -> &str {
        let settings = &self.caller.settings;
        settings
            .mount_of(target.region.as_deref().unwrap_or(&self.caller.region))
            .unwrap_or(&settings.aws_mount)
    }

    /// A region may have been given another mount a moment ago, at another node. A change waits to know that; a read has its
    /// barrier anyway, and is made again if it went to the wrong mount.
    async fn call_at_mount(&mut self, target: &Target) -> Result<Vec<u8>, AwsError> {
        if target.operation.changes() {
            self.exchange.catch_up().await?;
        } else {
            let outcome = self.call(target).await;
            // A node that was sealed meanwhile has said so.
            if self.exchange.settings().ok().is_none_or(|now| now == self.caller.settings) {
                return outcome;
            }
        }
        self.caller.settings = self.exchange.settings()?;
        Box::pin(self.call(target)).await
    }

    async fn call(&self, target: &Target) -> Result<Vec<u8>, AwsError> {
        let (service, mount, mut query) = (&self.exchange.service, self.mount(target), target.query.clone());
        if self.is_batch {
            query.0.push(("batch".to_owned(), "true".to_owned()));
        }
        let mut call =
            self.caller.call(self.exchange, target.operation, [mount, &target.path].concat(), query)?;
        call.set_cloud(target.cloud);
        if call.changes() {
            call.body = Body::received(self.body.bytes().clone(), service.body_budget())?;
        }
        let mut reply = service.answer(&mut call).await.into_reply().map_err(|failure| {
            // The engine says in AWS's terms that a secret is missing.
            let failure = match failure.status() {
                404 | 405 => Failure::invalid(format!(
                    "There is no KV version 2 mount at {mount}: enable one, or change sys/config/cloud-apis."
                )),
                _ => failure,
            };
            AwsError::from(failure).recorded()
        })?;
        Ok(reply.data.as_deref_mut().map_or_else(|| b"{}".to_vec(), std::mem::take))
    }

    /// Begins a denial with AWS's words, which name the caller.
    fn explained(&self, mut error: AwsError, action: &str, fields: &Map<String, Value>) -> AwsError {
        if error.reason == Reason::Denied
            && let Ok(Some(caller)) = self.exchange.read_state(|ctx| self.caller.principal(ctx))
        {
            let resource =
                ["SecretId", "Name"].iter().find_map(|name| fields.get(*name)?.as_str()).unwrap_or("*");
            error.message = format!(
                "User: {} is not authorized to perform: secretsmanager:{action} on resource: {resource} ({})",
                caller.arn, error.message
            );
            // `policy explain` knows neither of these.
            if self.is_batch {
                error.message.push_str(". A Deny of BatchGetSecretValue refuses it too.");
            } else if action == "GetSecretValue" && fields.keys().any(|name| name.starts_with("Version")) {
                error.message.push_str(". A condition may allow only other versions.");
            }
        }
        error
    }
}
