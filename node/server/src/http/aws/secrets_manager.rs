//! Turns an action of Secrets Manager into a call on the secret's path, in the mount of its region.

use conclave_kernel::backend::read_rights::targets_json;
use conclave_kernel::{Context, Error, MountTable};
use conclave_kv::aws::{self, Target};
use conclave_proto::path_names::PathNames;
use serde_json::{Map, Value, json};

use super::caller::Caller;
use super::error::{Api, AwsError, Reason};
use crate::failure::Failure;
use crate::http::wire_api::Exchange;
use crate::pipeline::Body;

pub const TARGET: &str = "x-amz-target";
pub const CONTENT_TYPE: &str = "application/x-amz-json-1.1";
/// The limit for a body. A value has up to 65,536 characters, which JSON may write with twelve bytes each.
pub const BODY_BYTES_MAX: usize = 1024 * 1024;
const NOT_FOUND: &str = "ResourceNotFoundException";

/// A request whose signature is correct, or a request of an agent.
pub struct Signed<'a> {
    exchange: &'a Exchange,
    body: &'a Body,
    caller: Caller,
    /// Whether the reads are part of a `BatchGetSecretValue`, which policies may deny separately from single
    /// reads.
    pub is_batch: bool,
    /// The mount for secrets that are named without an ARN. `None` means the mount of the caller's region.
    pub own_mount: Option<String>,
    /// The path of the last call that has succeeded.
    pub path: String,
    /// The targets that the last successful call has read through references, as JSON.
    pub targets: Option<String>,
    /// The names of the renamed secrets that the last successful call has read.
    pub renamed_paths: Vec<PathNames>,
}

/// Parses a request's body as a JSON object.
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
    pub fn new(exchange: &'a Exchange, body: &'a Body, caller: Caller) -> Self {
        Self {
            exchange,
            body,
            caller,
            is_batch: false,
            own_mount: None,
            path: String::new(),
            targets: None,
            renamed_paths: Vec::new(),
        }
    }

    /// Verifies the request's signature. Also returns the name of the action.
    pub async fn verify(exchange: &'a Exchange, body: &'a Body) -> Result<(Self, &'a str), AwsError> {
        let action = exchange.header(TARGET).and_then(|target| target.strip_prefix("secretsmanager."));
        let action = action.ok_or_else(|| {
            AwsError::new(
                Reason::UnknownAction,
                "Of AWS's services, only Secrets Manager and STS are served here.",
            )
        })?;

        let caller = Caller::verify(exchange, Api::SecretsManager, body).await?;
        Ok((Self::new(exchange, body, caller), action))
    }

    /// Performs an action and returns AWS's JSON. For a change, `fields` must be those of the request's body.
    pub async fn perform(&mut self, action: &str, fields: &Map<String, Value>) -> Result<Vec<u8>, AwsError> {
        let target = aws::target(action, fields)?;
        let outcome = match &target.fallback {
            None => self.call_at_mount(&target).await,
            Some(fallback) => Box::pin(self.call_either(&target, fallback)).await,
        };
        outcome.map_err(|error| self.explain_denial(error, action, fields))
    }

    /// Performs an action for an ambiguous ARN. The end of the ARN may be its suffix (`target`), or part of
    /// the secret's name (`fallback`).
    async fn call_either(&mut self, target: &Target, fallback: &Target) -> Result<Vec<u8>, AwsError> {
        let is_elsewhere = |error: &AwsError| error.reason == Reason::Denied || error.has_code(NOT_FOUND);

        // This node's state may lag before a call, but is current after one. So if a call finds nothing,
        // check again which reading is meant.
        if self.means_fallback(target).await? {
            return match self.call_at_mount(fallback).await {
                Err(error) if error.reason == Reason::Denied => self.call_at_mount(target).await,
                Err(error) if error.has_code(NOT_FOUND) && !self.means_fallback(target).await? => {
                    self.call_at_mount(target).await
                }
                outcome => outcome,
            };
        }

        let outcome = self.call_at_mount(target).await;
        // Try the second reading if it is meant after all. A deletion always tries it, because a forced
        // deletion succeeds only once both readings have found nothing.
        if outcome.as_ref().is_err_and(is_elsewhere)
            && (target.cloud.name == "DeleteSecret" || self.means_fallback(target).await?)
        {
            let second = self.call_at_mount(fallback).await;
            if !second.as_ref().is_err_and(is_elsewhere) {
                return second;
            }
        }
        outcome
    }

    async fn means_fallback(&self, target: &Target) -> Result<bool, Failure> {
        self.look_up(target, Target::means_fallback).await
    }

    /// Runs `ask` for a target on a recent state. Uses the cached mount table, unless this node is behind.
    pub async fn look_up<T>(
        &self,
        target: &Target,
        ask: fn(&Target, &Context<'_>, &MountTable, &str) -> Result<T, Error>,
    ) -> Result<T, Failure> {
        let cluster = self.exchange.service.unsealed_cluster()?;
        let cached =
            cluster.seal.borrow_unsealed().as_ref().and_then(|unsealed| unsealed.caches.mounts.load_full());
        let cached = if self.exchange.is_behind() { None } else { cached };

        self.exchange
            .read_recent(|ctx| match &cached {
                Some(table) => ask(target, ctx, table, self.mount(target)),
                None => ask(target, ctx, &MountTable::load(ctx.view, ctx.barrier)?, self.mount(target)),
            })
            .await
    }

    /// Returns the mount of a target: the mount of its ARN's region, or else `own_mount`, or else the mount of
    /// the caller's region.
    fn mount(&self, target: &Target) -> &str {
        if target.region.is_none()
            && let Some(own) = &self.own_mount
        {
            return own;
        }

        let settings = &self.caller.settings;
        let region = target.region.as_ref().unwrap_or(&self.caller.region);
        settings.mount_of(region).unwrap_or(&settings.aws_mount)
    }

    /// Calls a target in the mount of its region. Another node may have just given the region another mount.
    /// So a change first waits for the current settings. A read catches up anyway, and is repeated if the
    /// settings turn out to have changed.
    async fn call_at_mount(&mut self, target: &Target) -> Result<Vec<u8>, AwsError> {
        self.caller.settings = if target.operation.changes() {
            self.exchange.current_settings().await?
        } else {
            let outcome = self.call(target).await;
            match self.exchange.settings().await {
                Ok(now) if now != self.caller.settings => now,
                // If the node was sealed meanwhile, the outcome already says so.
                Ok(_) | Err(Failure::Sealed) => return outcome,
                Err(failure) => return outcome.and(Err(AwsError::from(failure).mark_recorded())),
            }
        };
        Box::pin(self.call(target)).await
    }

    async fn call(&mut self, target: &Target) -> Result<Vec<u8>, AwsError> {
        let service = &self.exchange.service;
        let mount = self.mount(target);
        let mut query = target.query_in(&self.caller.region, &self.caller.settings);
        if self.is_batch {
            query.0.push(("batch".to_owned(), "true".to_owned()));
        }

        let mut call =
            self.caller.call(self.exchange, target.operation, [mount, &target.path].concat(), query)?;
        call.set_cloud(target.cloud);
        if call.changes() {
            call.body = Body::received(self.body.bytes().clone(), service.body_budget())?;
        }

        let mut reply = self.exchange.answer(&mut call).await.map_err(|failure| {
            // The engine reports a missing secret in AWS's terms, so a plain 404 or 405 means that the mount
            // is missing.
            let failure = match failure.status() {
                404 | 405 => Failure::invalid(format!(
                    "There is no KV version 2 mount at {mount}: enable one, or change sys/config/cloud-apis."
                )),
                _ => failure,
            };
            AwsError::from(failure).mark_recorded()
        })?;

        self.path = std::mem::take(&mut call.path);
        self.renamed_paths = std::mem::take(&mut reply.renamed_paths);
        self.targets = targets_json(&reply.headers).map(str::to_owned);
        Ok(reply.data.as_deref_mut().map_or_else(|| b"{}".to_vec(), std::mem::take))
    }

    /// Prefixes a denial with AWS's wording, which names the caller.
    fn explain_denial(&self, mut error: AwsError, action: &str, fields: &Map<String, Value>) -> AwsError {
        if error.reason == Reason::Denied
            && let Ok(Some(caller)) = self.exchange.read_state(|ctx| self.caller.principal(ctx))
        {
            let resource =
                ["SecretId", "Name"].iter().find_map(|name| fields.get(*name)?.as_str()).unwrap_or("*");
            error.message = format!(
                "User: {} is not authorized to perform: secretsmanager:{action} on resource: {resource} ({})",
                caller.arn, error.message
            );

            // Add hints for the two causes that `policy explain` does not know.
            if self.is_batch {
                error.message.push_str(". A Deny of BatchGetSecretValue refuses it too.");
            } else if action == "GetSecretValue" && fields.keys().any(|name| name.starts_with("Version")) {
                error.message.push_str(". A condition may allow only other versions.");
            }
        }
        error
    }
}
