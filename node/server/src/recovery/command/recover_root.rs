//! `conclave operator recover-root`: proves to a running node that the caller has its data and its seal.
//!
//! It only reads the node's files. The node's side, and the protocol, are in `recovery/routes/root_token.rs`.

use std::ffi::OsString;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use clap::Parser as _;
use conclave_api::cluster::offline::RecoveredRootToken;
use conclave_proto::secret::Secret;
use conclave_schema::Encode as _;
use conclave_toolkit::own_node::OwnNode;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::certificates::IdentityStore;
use crate::config::{ApiTls, Config, ServerArgs};
use crate::membership::config::{Pem, Target};
use crate::membership::patience;
use crate::membership::proof::{Offer, random_text};
use crate::membership::routes::handshake::send;
use crate::membership::transport::Http;
use crate::recovery::routes::root_token::{
    CHALLENGE_PATH, CONTEXT, Challenge, EncryptedRootToken, PROMOTION_PATH, Proof, ProofKey, TOKEN_PATH,
    promotion_text,
};
use crate::seal::auto::Seal;

const PROMOTION_TIMEOUT: Duration = Duration::from_secs(120);

/// Returns a new root token with its accessor and lifetime. If `own` asks for a promotion, returns its report
/// instead.
///
/// # Errors
/// A message for the operator.
pub fn run(own: &OwnNode) -> Result<Value, String> {
    let words = [OsString::from("conclave server")].into_iter().chain(own.server_flags.iter().cloned());
    let args = ServerArgs::try_parse_from(words).map_err(|error| error.to_string())?;
    let config = Config::load(args).map_err(|error| {
        format!("{error}. Give this command the node's -config, and its environment variables")
    })?;
    let identity = IdentityStore::peek(&config.data_dir)
        .map_err(|error| format!("{error}. Run this command as the node's user"))?;
    let identity = identity.filter(|identity| identity.peer().is_some()).ok_or_else(|| {
        format!("{} is not the data directory of a cluster member", config.data_dir.display())
    })?;

    conclave_tls::install();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| error.to_string())?;
    let attempt = |key| runtime.block_on(recover(own, &config, &key));
    let recovered = attempt(ProofKey::for_node_key(identity.key())).or_else(|reason| {
        match IdentityStore::peek(&config.data_dir) {
            // The node has replaced its key meanwhile.
            Ok(Some(now)) if now.certificate_pem() != identity.certificate_pem() => {
                attempt(ProofKey::for_node_key(now.key()))
            }
            _ => Err(reason),
        }
    });

    // Do not wait for the runtime's tasks, because a call to another seal may still hang.
    runtime.shutdown_background();
    recovered
}

async fn recover(own: &OwnNode, config: &Config, data_key: &ProofKey) -> Result<Value, String> {
    let (node, Challenge { nonce, offers }) = fetch_challenge(own, config, data_key).await?;
    let key = data_key.and_seal(&unwrap_secret(&config.seals, &offers).await?);

    if let Some(mut request) = own.promotion.clone() {
        let proof = key.prove(&promotion_text(&request), nonce);
        request.insert("proof".to_owned(), json!(proof));
        let body = Some(json!(request).to_string().into_bytes());
        let answer: Result<Value, _> = send(&Http, &node, PROMOTION_PATH, body, PROMOTION_TIMEOUT).await;
        return answer
            .map(|mut answer| answer["data"].take())
            .map_err(|reason| format!("{}: {reason}", node.url()));
    }

    let recovered: EncryptedRootToken = post(&node, TOKEN_PATH, &key.prove(TOKEN_PATH, nonce)).await?;
    let token = key.decrypt(&recovered).ok_or("the response does not come from the node")?;
    Ok(RecoveredRootToken { token, accessor: recovered.accessor, ttl: recovered.ttl }.to_json())
}

/// Fetches a challenge from the first address at which the node with this data answers.
async fn fetch_challenge(
    own: &OwnNode,
    config: &Config,
    data_key: &ProofKey,
) -> Result<(Target, Challenge), String> {
    let mut addresses = if own.tries_listener { listener_urls(config) } else { Vec::new() };
    addresses.extend(own.addresses.iter().cloned());
    addresses.dedup();

    let purpose = if own.promotion.is_some() { PROMOTION_PATH } else { CHALLENGE_PATH };
    let mut reasons = String::new();
    for address in addresses {
        let mut node = Target::at(&address).map_err(|error| format!("-address: {error}"))?;
        node.tls.certificate = own.client_cert.clone().map(Pem::File);
        node.tls.key = own.client_key.clone().map(Pem::File);
        match post(&node, CHALLENGE_PATH, &data_key.prove(purpose, random_text())).await {
            Ok(challenge) => return Ok((node, challenge)),
            Err(reason) => reasons.push_str(&format!("{reason}\n")),
        }
    }

    Err(format!(
        "{reasons}Nothing was changed. The node of {} itself must answer (see -address), run this release, be \
         unsealed, and for a root token have a majority",
        config.data_dir.display()
    ))
}

fn listener_urls(config: &Config) -> Vec<String> {
    let hosts = match config.api_listen.ip() {
        IpAddr::V4(any) if any.is_unspecified() => vec![Ipv4Addr::LOCALHOST.into()],
        // Try IPv4 too: a container with IPv6 turned off can listen on `[::]`, but has no `::1`.
        IpAddr::V6(any) if any.is_unspecified() => {
            vec![Ipv6Addr::LOCALHOST.into(), Ipv4Addr::LOCALHOST.into()]
        }
        host => vec![host],
    };
    let scheme = if config.tls == ApiTls::Disabled { "http" } else { "https" };
    hosts
        .into_iter()
        .map(|host| format!("{scheme}://{}", SocketAddr::new(host, config.api_listen.port())))
        .collect()
}

async fn post<T: DeserializeOwned>(node: &Target, path: &str, proof: &Proof) -> Result<T, String> {
    let answer = send(&Http, node, path, Some(json!(proof).to_string().into_bytes()), patience::STEP).await;
    answer.map_err(|reason| format!("{}: {reason}", node.url()))
}

/// Unwraps the node's secret with the first seal that works. All offers are tried concurrently.
async fn unwrap_secret(seals: &[Seal], offers: &[Offer]) -> Result<Secret<[u8; 32]>, String> {
    let attempts = offers.iter().map(|offer| async move {
        let name = &offer.seal;
        let seal = seals.iter().find(|seal| seal.name() == name.as_str());
        let seal = seal.ok_or_else(|| format!("The seal {name} is not in this command's settings"))?;
        seal.unwrap(CONTEXT, &offer.wrapped).await.map_err(|error| format!("The seal {name}: {error}"))
    });

    let mut attempts = attempts.collect::<FuturesUnordered<_>>();
    let mut reasons = String::new();
    while let Some(attempt) = attempts.next().await {
        match attempt {
            Ok(secret) => return Ok(secret),
            Err(reason) => reasons.push_str(&format!("{reason}\n")),
        }
    }
    Err(format!(
        "{reasons}Nothing was changed. Give this command the node's -config or -seal-key-file, and its \
         environment variables"
    ))
}
