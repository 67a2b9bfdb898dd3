//! Finds out who has signed a request.

use std::sync::Arc;

use conclave_access::identity::ResolvedEntity;
use conclave_access::token;
use conclave_kernel::cloud_apis::CloudApis;
use conclave_kernel::{Context, Error, Operation, Query};
use conclave_proto::secret::Secret;
use conclave_system::cloud_api::access_key::{AccessKey, Credential};
use conclave_system::cloud_api::session::Session;
use conclave_system::cloud_api::signature::{Authorization, Headers};
use hyper::http::request::Parts;

use super::error::{Api, AwsError, Reason};
use crate::failure::Failure;
use crate::http::wire_api::Exchange;
use crate::pipeline::{Call, single_use_key};

const SESSION_TOKEN: &str = "x-amz-security-token";

/// A caller whose signature is correct, or an agent with a token. Each call checks whether the key or token still works.
pub struct Caller {
    signer: Signer,
    signature: [u8; 32],
    /// The region that the request was signed for.
    pub region: String,
    /// The settings of the cloud APIs, as this node knew them before any read barrier.
    pub settings: Arc<CloudApis>,
}

enum Signer {
    Key(Arc<AccessKey>),
    Session(Session),
    /// The agent signs nothing: it reads with its token.
    Agent(Secret<String>),
}

/// A caller in the terms of `GetCallerIdentity`.
pub struct Principal {
    pub arn: String,
    pub user_id: String,
}

impl Principal {
    pub fn from_session(session: &Session, account: &str) -> Self {
        let Session { role, name, .. } = session;
        Self {
            arn: format!("arn:aws:sts::{account}:assumed-role/{role}/{name}"),
            user_id: format!("{role}:{name}"),
        }
    }
}

/// A request's headers as its signature covers them.
struct SentHeaders<'a>(&'a Parts);

impl Headers for SentHeaders<'_> {
    fn values(&self, name: &str) -> impl Iterator<Item = &[u8]> {
        // HTTP/2 sends the host apart from the headers.
        let lacks_host = name == "host" && !self.0.headers.contains_key(name);
        let authority = if lacks_host { self.0.uri.authority() } else { None };
        let sent = self.0.headers.get_all(name).into_iter().map(|value| value.as_bytes());
        sent.chain(authority.map(|authority| authority.as_str().as_bytes()))
    }
}

impl Caller {
    /// Creates the caller for an agent's request, from its token. This caller must make no change, because it
    /// has no signature by which a replay could be recognized.
    pub async fn from_token(exchange: &Exchange, token: &str) -> Result<Self, Failure> {
        let signer = Signer::Agent(token.to_owned().into());
        Ok(Self { signer, signature: [0; 32], region: String::new(), settings: exchange.settings().await? })
    }

    /// Verifies a request's signature for `api`, and returns who has signed it.
    pub async fn verify(exchange: &Exchange, api: Api, body: &[u8]) -> Result<Self, AwsError> {
        let missing = || AwsError::new(Reason::NotSigned, "Missing Authentication Token");
        let authorization = Authorization::parse(exchange.header("authorization").ok_or_else(missing)?)?;
        if exchange.head.uri.query().is_some_and(|query| !query.is_empty()) {
            return Err(AwsError::new(
                Reason::Invalid,
                "The URL must have no query: send parameters in the body.",
            ));
        }

        let session_token = exchange.head.headers.get(SESSION_TOKEN).filter(|token| !token.is_empty());
        let (signer, settings, now_ms, agreed_ms) = exchange.read_state(|ctx| {
            let signer = match session_token {
                Some(token) => {
                    Session::open(ctx.barrier, authorization.key_id, token.as_bytes()).map(Signer::Session)
                }
                None => AccessKey::load(ctx.view, ctx.barrier, authorization.key_id)?.map(Signer::Key),
            };
            Ok((signer, CloudApis::load(ctx.view, ctx.barrier)?.value, ctx.now_ms, ctx.agreed_ms))
        })?;
        let string_to_sign =
            authorization.string_to_sign(api.name(), &SentHeaders(&exchange.head), body, agreed_ms)?;

        // This node's state may not have a new access key yet.
        let signer = match signer {
            None if session_token.is_none() => {
                Box::pin(exchange.access_key(authorization.key_id)).await?.map(Signer::Key)
            }
            found => found,
        };
        let signer = signer.ok_or_else(AwsError::unknown_key)?;

        let secret = match &signer {
            Signer::Session(session) => &session.secret,
            Signer::Agent(_) => return Err(AwsError::unknown_key()),
            Signer::Key(key) => match &key.credential {
                Credential::Secret(secret) => secret,
                Credential::PublicKey(_) => return Err(AwsError::unknown_key()),
            },
        };

        let cluster = exchange.service.unsealed_cluster()?;
        match &*cluster.seal.borrow_unsealed() {
            Some(unsealed) => {
                unsealed.caches.signing_keys.local().verify(&authorization, secret, &string_to_sign)?
            }
            None => return Err(Failure::Sealed.into()),
        }

        if matches!(&signer, Signer::Session(session) if session.expires_at_ms <= now_ms) {
            return Err(AwsError::new(
                Reason::Expired,
                "The security token included in the request is expired",
            ));
        }
        Ok(Self {
            signer,
            signature: authorization.signature,
            region: authorization.region.to_owned(),
            settings,
        })
    }

    fn token(&self) -> &str {
        match &self.signer {
            Signer::Key(key) => &key.token,
            Signer::Session(session) => &session.token,
            Signer::Agent(token) => token.expose(),
        }
    }

    /// Creates a call with the rights of this caller. A signature makes at most one change, whichever nodes
    /// it is sent to.
    pub fn call(
        &self,
        exchange: &Exchange,
        operation: Operation,
        path: String,
        query: Query,
    ) -> Result<Call, Failure> {
        let mut call = exchange.call(operation, path, query)?;
        call.headers.token = Some(self.token().to_owned().into());
        if call.changes() {
            call.headers.idempotency_key = Some(single_use_key(&self.signature));
        }
        Ok(call)
    }

    /// Returns the caller under the names that IAM policies use. Returns `None` if the caller's token has
    /// ended, or for the agent.
    pub fn principal(&self, ctx: &Context<'_>) -> Result<Option<Principal>, Error> {
        let account = &self.settings.aws_account_id;
        let key = match &self.signer {
            Signer::Session(session) => return Ok(Some(Principal::from_session(session, account))),
            Signer::Agent(_) => return Ok(None),
            Signer::Key(key) => key,
        };
        let Some(found) = token::find_token(ctx.view, ctx.barrier, &key.token, ctx.now_ms)? else {
            return Ok(None);
        };

        let owner = match found.entry.entity_id.as_str() {
            "" => None,
            id => ResolvedEntity::load(ctx.view, ctx.barrier, id)?,
        };
        let (name, user_id) = match owner {
            Some(owner) => (format!("user/{}", owner.entity.name), owner.entity.id),
            None if found.entry.role.is_empty() => (format!("user/{}", key.id), key.id.clone()),
            None => (format!("role/{}", found.entry.role), key.id.clone()),
        };
        Ok(Some(Principal { arn: format!("arn:aws:iam::{account}:{name}"), user_id }))
    }
}
