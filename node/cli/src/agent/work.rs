//! Connects the agent's parts, and runs them until one ends.

use conclave_client::{Client, Environment};
use tokio::sync::watch;

use super::access::{Access, AgentCache};
use super::config::{Cache, Config, Connection};
use super::reports::Reports;
use super::undelivered::Undelivered;
use super::{delivery, login, proxy};
use crate::failure::Failure;

/// Returns an exit code. `environment`: with the flags.
pub async fn work(
    mut config: Config,
    environment: Environment,
    reports: &Reports,
    exits: bool,
) -> Result<i32, Failure> {
    let given = environment.token.clone().filter(|_| config.method.is_none());
    if config.method.is_none() && given.is_none() && config.proxy.listeners.is_empty() {
        return Err(Failure::usage("there is no token: configure auto_auth, or set CONCLAVE_TOKEN"));
    }
    let (access, received) = watch::channel(given.map_or(Access::Pending, Access::Token));
    let client = client(&config.connection, environment)?;
    if let Some((method, ttl)) =
        config.method.as_ref().and_then(|method| Some((method, method.wrap_ttl.as_ref()?)))
    {
        login::deliver_wrapped(&client, method, ttl, &config.sinks).await?;
        return if exits { Ok(0) } else { std::future::pending().await };
    }
    let proxy = std::mem::take(&mut config.proxy);
    let disk = match &proxy.cache {
        Some(Cache { folder: Some(folder), offline_max, .. }) => {
            Some(AgentCache::open(folder, *offline_max)?)
        }
        _ => None,
    };
    let cache = disk.as_ref().zip(config.method.as_ref()).map(|(disk, method)| disk.own(method));
    let lasting = cache.clone().map_or_else(|| client.clone(), |cache| client.with_offline_cache(cache));
    let undelivered = Undelivered::default();
    let login = async {
        match &config.method {
            None => std::future::pending().await,
            Some(method) => {
                login::keep_logged_in(client.clone(), method, &config.sinks, &access, cache.as_ref()).await
            }
        }
    };
    let serving = async {
        if proxy.listeners.is_empty() && proxy.aws.is_none() {
            return std::future::pending().await;
        }
        proxy::serve(proxy, disk, cache.clone(), client.clone(), received.clone()).await
    };
    tokio::select! {
        ended = login => ended.map(|()| 0),
        ended = serving => ended.map(|()| 0),
        ended = delivery::deliver(&config, &lasting, received.clone(), reports, &undelivered, exits) => ended,
    }
}

/// A client without a token. The environment comes first, as in Vault Agent.
fn client(connection: &Connection, mut environment: Environment) -> Result<Client, Failure> {
    environment.token = None;
    let mut builder = Client::builder();
    if environment.addresses.is_empty() {
        builder = builder.addresses(&connection.addresses);
    }
    environment.ca_cert = environment.ca_cert.or_else(|| connection.ca_cert.clone());
    environment.ca_path = environment.ca_path.or_else(|| connection.ca_path.clone());
    environment.client_cert = environment.client_cert.or_else(|| connection.client_cert.clone());
    environment.client_key = environment.client_key.or_else(|| connection.client_key.clone());
    environment.server_name = environment.server_name.or_else(|| connection.server_name.clone());
    environment.skip_verify |= connection.skip_verify;
    Ok(builder.environment(environment).build()?)
}
