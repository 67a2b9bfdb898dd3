//! Requests from one simulated node to the API of another, over the same partitions as the cluster port's.
//!
//! A request or its answer may be late, wait for a partition to heal, or be lost with its connection.

use std::sync::Arc;

use anyhow::Result;
use bytes::Bytes;
use conclave_server::membership::config::Target;
use conclave_server::membership::transport::{Exchanged, Transport};
use conclave_server::pipeline::Body;
use futures::future::BoxFuture;
use http::Method;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::oneshot;

use crate::host::{Host, Slot, name};
use crate::net::Net;
use crate::random::Dice;
use crate::request;

/// The range of delays for a request, and again for its answer.
const DELAY_US: (u64, u64) = (500, 40_000);
/// How long a request or an answer waits for a partition to heal.
const PATIENCE_US: u64 = 2_000_000;
const ANSWERS_LOST_IN_THOUSAND: u64 = 30;
/// How long the faults of a first start last.
pub const TROUBLE_US: u64 = 5_000_000;

struct Exchange {
    from: u64,
    to: String,
    path: String,
    body: Option<Bytes>,
    reply: oneshot::Sender<Exchanged>,
    /// When the request arrives, and later when its answer does. `None` until that delay has been drawn.
    due_us: Option<u64>,
    /// Set once the request has arrived. The receiver puts its answer here.
    slot: Option<Slot>,
}

#[derive(Default)]
pub struct Api(Mutex<Vec<Exchange>>);

impl Api {
    pub fn transport(self: &Arc<Self>, from: u64) -> Arc<dyn Transport> {
        Arc::new(Caller { api: Arc::clone(self), from })
    }

    /// Advances all exchanges, and hands the results of the finished ones to their callers.
    ///
    /// # Errors
    /// A node has sent something that is not a valid request.
    pub fn deliver(&self, now_us: u64, hosts: &[Host], net: &Net, dice: &mut Dice) -> Result<()> {
        let exchanges = std::mem::take(&mut *self.0.lock());
        for mut exchange in exchanges {
            match exchange.advance(now_us, hosts, net, dice)? {
                Some(result) => drop(exchange.reply.send(result)),
                None => self.0.lock().push(exchange),
            }
        }
        Ok(())
    }
}

impl Exchange {
    /// Moves the exchange on by one step. Returns its result once it has finished or failed.
    fn advance(
        &mut self,
        now_us: u64,
        hosts: &[Host],
        net: &Net,
        dice: &mut Dice,
    ) -> Result<Option<Exchanged>> {
        let broken = |why: &str| Ok(Some(Err(why.to_owned())));
        let Some(host) = hosts.iter().find(|host| self.to == url(host.node_id)) else {
            return broken("no such host");
        };

        // Wait while the receiver works. If only this exchange still holds the slot, the receiver has
        // crashed.
        if let Some(slot) = self.slot.as_ref().filter(|slot| slot.lock().is_none()) {
            return if Arc::strong_count(slot) == 1 { broken("connection reset") } else { Ok(None) };
        }

        // The request or the answer is under way. It waits for its delay, and for a partition to heal.
        let due_us = *self.due_us.get_or_insert_with(|| now_us + dice.range(DELAY_US.0, DELAY_US.1));
        let (from, to) =
            if self.slot.is_none() { (self.from, host.node_id) } else { (host.node_id, self.from) };
        if now_us < due_us || !net.passes(from, to) {
            return if now_us > due_us + PATIENCE_US { broken("timed out") } else { Ok(None) };
        }

        if let Some(answer) = self.slot.as_ref().and_then(|slot| slot.lock().take()) {
            if now_us < TROUBLE_US && dice.chance(ANSWERS_LOST_IN_THOUSAND) {
                return broken("connection reset");
            }
            return Ok(Some(Ok((answer.status, answer.body.into_vault_bytes("")))));
        }

        // The request has arrived.
        let method = if self.body.is_some() { Method::POST } else { Method::GET };
        let mut call = request::call(&method, &self.path, &[], &Value::Null)?;
        call.headers.token = None;
        call.body = Body::from(String::from_utf8(self.body.take().unwrap_or_default().into())?);
        (self.slot, self.due_us) = (Some(host.ask(call)), None);
        Ok(None)
    }
}

pub fn url(node_id: u64) -> String {
    format!("http://{}:80", name(node_id))
}

struct Caller {
    api: Arc<Api>,
    from: u64,
}

impl Transport for Caller {
    fn send<'a>(&'a self, to: &'a Target, path: &'a str, body: Option<Bytes>) -> BoxFuture<'a, Exchanged> {
        let (reply, replied) = oneshot::channel();
        let (to, path) = (to.url().to_owned(), path.to_owned());
        self.api.0.lock().push(Exchange { from: self.from, to, path, body, reply, due_us: None, slot: None });
        Box::pin(async move { replied.await.unwrap_or_else(|_| Err("the simulation has ended".to_owned())) })
    }
}
