//! Commands that are meant for one node, such as `operator seal`. Neither a list of addresses nor a load
//! balancer may choose that node, so such a command sends its requests through a [`OneNode`].
//!
//! A load balancer is recognised by several nodes answering at one address. Comparing the address with the one that
//! the node advertises would not work, because `localhost` and port forwards differ from it too. After that check, each
//! request names the node that has answered, and any other node refuses the request.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use conclave_api::cluster::members::ClusterMembers;
use conclave_client::{Answer, Client, Error, Request};
use conclave_proto::wire::HEADER_NODE;
use conclave_schema::Response as _;
use conclave_toolkit::failure::Failure;
use futures::future::join_all;
use tokio::time::timeout;

use super::change;
use crate::output::Report;
use crate::session::Session;
use crate::terminal::{printable, quoted};

/// Number of extra connections that ask which node answers at an address. A load balancer that picks one of two
/// nodes at random goes unnoticed once in 65,536 times.
const PROBES: usize = 16;
/// Time limit for an optional request, such as a probe. The command goes on without the response.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// The paths at which a write or a deletion changes only the node that receives it.
const CHANGED_AT_ONE_NODE: [&str; 6] =
    ["sys/cluster/leave", "sys/init", LOGGERS, "sys/seal", "sys/storage/raft/join", "sys/unseal"];
pub const LOGGERS: &str = "sys/loggers";
/// The paths at which a read describes only the node that receives it.
const READ_AT_ONE_NODE: [&str; 9] = [
    "sys/config/state",
    "sys/health",
    "sys/host-info",
    "sys/in-flight-req",
    "sys/init",
    LOGGERS,
    "sys/metrics",
    "sys/seal-status",
    "sys/version-history",
];

#[derive(Args)]
pub struct NodeFlag {
    /// The name of the node that is meant. It is picked from a list of addresses, and no other node acts
    #[arg(long, value_name = "NAME")]
    pub node: Option<String>,
}

/// A command line for a refusal to suggest, without the program's name and without secrets.
#[derive(Clone, Copy)]
pub enum Suggestion<'a> {
    /// Suggests this command line once for each node, with the node's address.
    AtAddress(&'a str),
    /// Suggests `remove-peer` once for each node, with the node's name.
    RemovePeer,
}

/// The one node that the user means.
pub struct OneNode {
    client: Client,
    /// `None` in a preview, and for a server that does not name itself, such as Vault.
    name: Option<String>,
}

/// A node that the user may mean. At least one of the fields is known.
struct Candidate {
    name: Option<String>,
    address: Option<String>,
}

impl OneNode {
    /// Returns the addressed node. Fails with `suggestion` if the addresses lead to several nodes. Also fails if the
    /// user has `named` a node and another one answers.
    pub async fn find(
        session: &Session,
        named: Option<&str>,
        suggestion: Suggestion<'_>,
    ) -> Result<Self, Failure> {
        Self::find_among(session, &session.client()?, named, suggestion).await
    }

    /// As [`OneNode::find`], for a node that is not yet in a cluster.
    pub async fn find_new(session: &Session, suggestion: Suggestion<'_>) -> Result<Self, Failure> {
        Self::find_among(session, &session.client_of_new_node()?, None, suggestion).await
    }

    async fn find_among(
        session: &Session,
        all: &Client,
        named: Option<&str>,
        suggestion: Suggestion<'_>,
    ) -> Result<Self, Failure> {
        // A preview prints the command's first request, which must not be one of the probes below.
        let may_ask = !session.flags().previews();
        let address = match all.addresses().as_slice() {
            [only] => (*only).to_owned(),
            _ => pick(list_candidates(all, may_ask).await?, named, suggestion)?,
        };
        let client = all.connect_to(&address)?;
        if !may_ask {
            return Ok(Self { client, name: None });
        }

        let name = ask_name(&client).await?;
        // Refuse an address at which several nodes answer.
        if let Some(name) = &name {
            let mut names = names_behind(&address, &client).await?;
            names.insert(name.clone());
            if names.len() > 1 {
                let problem = format!("{address} is a load balancer: several nodes answer there");
                return Err(refusal(&problem, &with_own_addresses(names, &client).await, suggestion));
            }
        }

        if let Some(named) = named
            && name.as_deref() != Some(named)
        {
            let found = name.as_deref().map_or("a server without a name".to_owned(), printable);
            return Err(Failure::usage(format!(
                "Nothing was done: {address} is answered by {found}, and not by {named}. 'conclave members' \
                 lists the address of each node"
            )));
        }

        match &name {
            Some(own) => Ok(Self { client: client.with_header(HEADER_NODE, own)?, name }),
            None => Ok(Self { client, name }),
        }
    }

    /// Returns a client whose requests no other node carries out.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Sends a change, and never repeats it once the node may have received it.
    pub async fn send(&self, request: Request) -> Result<Answer, Failure> {
        Ok(change::send(&self.client, request.once()).await?)
    }
}

/// Shows the node's name and its address.
impl std::fmt::Display for OneNode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let address = self.client.addresses().concat();
        match &self.name {
            Some(name) => write!(f, "{} ({address})", printable(name)),
            None => f.write_str(&address),
        }
    }
}

/// Whether a write or a deletion at `path` changes only the node that receives it.
pub fn changes_one_node(path: &str) -> bool {
    CHANGED_AT_ONE_NODE.iter().any(|folder| is_in(folder, path))
}

/// Whether a read of `path` describes only the node that receives it.
pub fn describes_one_node(path: &str) -> bool {
    READ_AT_ONE_NODE.iter().any(|folder| is_in(folder, path))
}

fn is_in(folder: &str, path: &str) -> bool {
    path.strip_prefix(folder).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Says which node a report describes, if the client has several addresses. Such a read is not refused,
/// because it changes nothing, and scripts use it to see whether a cluster is up.
pub fn name_source(report: Report, client: &Client, answer: &Answer) -> Report {
    if client.addresses().len() == 1 {
        return report;
    }
    let name = answer.node().unwrap_or("one of the listed nodes");
    report.with_hint(format!("This describes only {name}. For another node, give its address with -address."))
}

/// Returns a client for the first listed node that runs, whether it serves or not. If none does, that is the first one.
pub async fn first_running(client: &Client) -> Client {
    if let [_, _, ..] = client.addresses()[..] {
        for node in client.addresses().into_iter().filter_map(|address| client.connect_to(address).ok()) {
            if matches!(timeout(PROBE_TIMEOUT, ask_name(&node)).await, Ok(Ok(_))) {
                return node;
            }
        }
    }
    client.first_node()
}

/// Asks which node answers. The route needs no token, and by default no rate limit counts it.
async fn ask_name(client: &Client) -> Result<Option<String>, Error> {
    match client.send(Request::get("sys/seal-status").unwrapped()).await {
        Ok(answer) => Ok(answer.node().map(str::to_owned)),
        Err(error) if error.is_outage() => Err(error),
        Err(error) => Ok(error.refusal().and_then(|refusal| refusal.answer().node()).map(str::to_owned)),
    }
}

async fn try_ask_name(client: &Client) -> Option<String> {
    timeout(PROBE_TIMEOUT, ask_name(client)).await.ok()?.ok()?
}

/// Returns the names of the nodes that answer at `address`. The connections are open at the same time, so
/// that a load balancer which prefers the least busy node spreads them too.
async fn names_behind(address: &str, client: &Client) -> Result<BTreeSet<String>, Failure> {
    let clients = (0..PROBES).map(|_| client.connect_to(address)).collect::<Result<Vec<_>, _>>()?;
    Ok(join_all(clients.iter().map(try_ask_name)).await.into_iter().flatten().collect())
}

/// Returns a candidate for each address, with the node's name if the node answers.
async fn list_candidates(all: &Client, may_ask: bool) -> Result<Vec<Candidate>, Failure> {
    let describe = async |address: &str| {
        let client = all.connect_to(address)?;
        let name = if may_ask { try_ask_name(&client).await } else { None };
        Ok::<_, Failure>(Candidate { name, address: Some(address.to_owned()) })
    };
    join_all(all.addresses().into_iter().map(describe)).await.into_iter().collect()
}

/// Returns the address of the node that the user has named. Fails if no node is named, or if that node is not `listed`.
fn pick(listed: Vec<Candidate>, named: Option<&str>, suggestion: Suggestion<'_>) -> Result<String, Failure> {
    let Some(named) = named else {
        return Err(refusal(&format!("{} addresses are given", listed.len()), &listed, suggestion));
    };
    let found = listed.iter().find(|candidate| candidate.name.as_deref() == Some(named));
    found
        .and_then(|candidate| candidate.address.clone())
        .ok_or_else(|| refusal(&format!("{named} answers at none of the addresses"), &listed, suggestion))
}

/// Returns the cluster's members with the addresses that they advertise. If the caller cannot list the
/// members, as while they are sealed, returns only `names`.
async fn with_own_addresses(names: BTreeSet<String>, client: &Client) -> Vec<Candidate> {
    if let Ok(Ok(answer)) =
        timeout(PROBE_TIMEOUT, client.send(Request::get("sys/cluster/members").unwrapped())).await
        && let Ok(listed) = ClusterMembers::from_json(answer.data())
    {
        let members = listed.members.into_iter();
        return members
            .map(|member| Candidate { name: Some(member.id), address: Some(member.api_addr) })
            .collect();
    }
    names.into_iter().map(|name| Candidate { name: Some(name), address: None }).collect()
}

/// Returns the error that asks the user to choose among `candidates`, with a command line for each candidate.
fn refusal(problem: &str, candidates: &[Candidate], suggestion: Suggestion<'_>) -> Failure {
    let program = crate::called_as().unwrap_or("conclave");
    let mut message = format!(
        "Nothing was done: this command is for one node, but {problem}. Run the line of the node that you mean:\n"
    );

    for Candidate { name, address } in candidates {
        let name = name.as_deref().map(quoted);
        let address = address.as_deref().map_or("ITS_OWN_URL".to_owned(), quoted);
        let (command, comment) = match suggestion {
            Suggestion::AtAddress(command) => (format!("{command} -address={address}"), name),
            Suggestion::RemovePeer => {
                let name = name.unwrap_or_else(|| "NAME".to_owned());
                (format!("operator raft remove-peer {name}"), Some(address))
            }
        };
        message.push_str(&format!("\n    {program} {command}"));
        if let Some(comment) = comment {
            message.push_str(&format!("    # {comment}"));
        }
    }
    Failure::usage(message)
}
