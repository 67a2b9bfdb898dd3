//! `sys/config/outbound`: where the nodes may connect when a member of a project has chosen the destination.
//!
//! Such a destination must be public, because any maintainer could otherwise send requests into the nodes' own
//! network. An administrator can open private networks.

use std::net::IpAddr;

use conclave_proto::log::Txn;
use conclave_schema::payload::Payload;
use conclave_schema::{Request, Response};
use ipnet::IpNet;
use url::{Host, Url};
use zeroize::Zeroizing;

use crate::context::Context;
use crate::crypto::{Kind, plain_key};
use crate::error::Error;
pub use crate::external_call::Outbound;
use crate::external_call::networks::{canonical, is_public, local_range};
use crate::external_call::{ExternalRequest, OutboundCall, Task};
use crate::plan::{Plan, Reply};
use crate::{stored, webhook};

/// Why a destination is refused, and what to do about it.
pub const CLOSED: &str = "its address is not public. An administrator can open a private network: \
                          conclave write sys/config/outbound allowed_networks=CIDR";

#[derive(Request)]
pub struct OutboundRequest {
    /// The private networks that deploy hooks, guarded keys, syncs and rotators may reach.
    /// Link-local addresses cannot be opened.
    allowed_networks: Option<Vec<IpNet>>,
    /// CAs to trust besides those of the node's system, in PEM.
    ca_cert: Option<String>,
}

#[derive(Response)]
pub struct OutboundSettings {
    allowed_networks: Vec<String>,
    ca_cert: String,
}

impl Outbound {
    pub fn load(ctx: &Context<'_>) -> Result<Self, Error> {
        Self::require(ctx, &mut Txn::default())
    }

    /// Loads the settings, and makes `txn` require that they stay unchanged.
    pub fn require(ctx: &Context<'_>, txn: &mut Txn) -> Result<Self, Error> {
        let found = stored::load::<Self>(ctx.view, ctx.barrier, &plain_key(Kind::Outbound), 0)?;
        txn.require(plain_key(Kind::Outbound), found.as_ref().map_or(0, |found| found.revision));
        Ok(found.map(|found| found.value).unwrap_or_default())
    }

    /// Returns the task of a request that obeys these settings.
    pub fn task(&self, method: &'static str, body: Zeroizing<Vec<u8>>) -> Task {
        Task::Outbound(Box::new(OutboundCall { method, body, settings: self.clone() }))
    }

    /// Makes a webhook's request obey these settings.
    pub fn restrict(&self, request: ExternalRequest) -> ExternalRequest {
        let body = if let Task::Post(body) = request.task { body } else { Zeroizing::default() };
        ExternalRequest { task: self.task("POST", body), ..request }
    }

    /// Whether a node may connect to `address`.
    pub fn allows(&self, address: IpAddr) -> bool {
        let address = canonical(address);
        let mut opening = self.allowed_networks.iter().filter(|network| network.contains(&address));
        if address.is_loopback() {
            // A wide network such as `0.0.0.0/0` does not open the node's own machine.
            return opening.any(is_loopback);
        }
        local_range(address).is_none() && (is_public(address) || opening.next().is_some())
    }

    /// Refuses a URL whose host is an address that is not allowed. A host's name can be judged only when a node
    /// connects.
    pub fn check_url(&self, url: &str) -> Result<(), Error> {
        let address = match Url::parse(url).ok().as_ref().and_then(Url::host) {
            Some(Host::Ipv4(address)) => address.into(),
            Some(Host::Ipv6(address)) => address.into(),
            _ => return Ok(()),
        };
        if self.allows(address) {
            Ok(())
        } else {
            Err(Error::invalid(format!("url is refused, because {CLOSED}")))
        }
    }
}

fn is_loopback(network: &IpNet) -> bool {
    network.network().is_loopback() && network.broadcast().is_loopback()
}

pub fn read(ctx: &Context<'_>) -> Result<Reply<OutboundSettings>, Error> {
    let Outbound { allowed_networks, authorities } = Outbound::load(ctx)?;
    let allowed_networks = allowed_networks.iter().map(IpNet::to_string).collect();
    Ok(Reply::of(&OutboundSettings { allowed_networks, ca_cert: authorities }))
}

/// Changes the settings. Fields that the body omits keep their values.
pub fn write(ctx: &mut Context<'_>, payload: Payload<'_, OutboundRequest>) -> Result<Plan, Error> {
    let request = payload.parse()?;
    let mut txn = Txn::default();
    let mut settings = Outbound::require(ctx, &mut txn)?;

    if let Some(networks) = request.allowed_networks {
        let is_local =
            |network: &IpNet| local_range(network.network()).is_some_and(|local| local.contains(network));
        if let Some(closed) = networks.iter().find(|network| is_local(network) && !is_loopback(network)) {
            return Err(Error::invalid(format!(
                "{closed} is link-local or belongs to a metadata service, and cannot be opened: leave it out"
            )));
        }
        settings.allowed_networks = networks;
    }
    if let Some(pem) = request.ca_cert {
        settings.authorities = webhook::checked_authorities(pem)?;
    }

    stored::put(ctx, &mut txn, &plain_key(Kind::Outbound), "outbound", &settings, 0)?;
    Ok(Plan { txn, reply: Reply { needs_newest_format: true, ..Reply::no_content() } })
}

pub fn delete(ctx: &Context<'_>) -> Result<Plan, Error> {
    let mut txn = Txn::default();
    if ctx.view.stamp(&plain_key(Kind::Outbound))?.is_some() {
        txn.delete(plain_key(Kind::Outbound));
    }
    Ok(Plan { txn, reply: Reply::no_content() })
}

/// Only the decision is tested here: nothing is sent.
#[cfg(test)]
mod tests {
    use super::*;

    const PUBLIC: &str = "1.2.3.4 172.32.0.1 100.128.0.1 ::ffff:1.2.3.4 64:ff9b::1.2.3.4 2a00::1";
    const PRIVATE: &str = "10.0.0.1 172.31.0.1 192.168.1.1 100.64.0.1 198.18.0.1 240.0.0.1 ::ffff:10.0.0.1 \
                           64:ff9b::10.0.0.1 64:ff9b:1::1 fd00::1 fec0::1 2002:a00:1:: 2001::1";
    const LOOPBACK: &str = "127.0.0.1 ::1 ::ffff:127.0.0.1";
    const LOCAL: &str = "0.0.0.0 :: 169.254.7.7 ::ffff:169.254.7.7 64:ff9b::169.254.7.7 ::127.0.0.1 fe80::1 \
                         100.100.100.200 168.63.129.16 fd00:ec2::7 224.0.0.1 255.255.255.255";

    #[test]
    fn only_public_and_opened_addresses_are_allowed_in_any_spelling() {
        for (networks, expected) in [
            ("", [true, false, false, false]),
            ("0.0.0.0/0 ::/0", [true, true, false, false]),
            ("127.0.0.0/8 ::1/128 169.254.0.0/16 fe80::/10", [true, false, true, false]),
        ] {
            let allowed_networks = networks.split_whitespace().map(|text| text.parse().unwrap()).collect();
            let settings = Outbound { allowed_networks, ..Outbound::default() };
            for (addresses, is_allowed) in [PUBLIC, PRIVATE, LOOPBACK, LOCAL].into_iter().zip(expected) {
                for address in addresses.split_whitespace() {
                    assert_eq!(
                        settings.allows(address.parse().unwrap()),
                        is_allowed,
                        "{address} with {networks}"
                    );
                }
            }
        }
    }
}
