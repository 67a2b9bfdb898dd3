//! `conclave members`, `join-token`, `join` and `leave`: manages the members of the cluster.

use clap::Args;
use conclave_api::cluster::join::{JoinTokenRequest, NewJoinToken, RaftJoinRequest, RaftJoinResult};
use conclave_api::cluster::members::{ClusterMember, ClusterMembers, HaNode, HaStatus, MemberRole};
use conclave_api::cluster::node::InstalledVersion;
use conclave_client::{Client, Request, UNTRUSTED};
use conclave_schema::list::KeysWithInfo;
use conclave_schema::{Deferred, Encode, Response as _};
use conclave_toolkit::failure::Failure;
use serde_json::json;

use crate::command::cluster::new_node;
use crate::command::common::change;
use crate::command::common::one_node::{NodeFlag, OneNode, Suggestion, first_running, name_source};
use crate::command::trimmed;
use crate::output::{Report, table, value};
use crate::session::Session;
use crate::terminal::quoted;

#[derive(Args)]
pub struct JoinToken {
    /// Lifetime of the token, such as 10m [default: the server's]
    #[arg(long, value_name = "DURATION")]
    ttl: Option<String>,
    /// Member to replace, whose disk is lost: the new node takes its place, and the old one is removed
    #[arg(long, value_name = "NODE")]
    replace: Option<String>,
}

#[derive(Args)]
pub struct Join {
    /// The line that "cluster create" has printed; "-": read it from standard input
    #[arg(required_unless_present = "addr", conflicts_with_all = ["addr", "token"])]
    line: Option<String>,
    /// Instead of a line: a member of the cluster to join, such as https://node1.example:8200
    #[arg(long, value_name = "URL", requires = "token")]
    addr: Option<String>,
    /// With -addr: a join token of that cluster; "-": read it from standard input
    #[arg(long)]
    token: Option<String>,
    /// Join as a node that serves everything and does not vote
    #[arg(long)]
    non_voter: bool,
}

pub async fn members(client: &Client) -> Result<Report, Failure> {
    let answer = client.send(Request::get("sys/cluster/members")).await?;
    Ok(Report::answer(&answer, render(&ClusterMembers::from_json(answer.data())?.members)))
}

/// Runs `operator members`, with Vault's columns and JSON.
pub async fn ha_status(client: &Client) -> Result<Report, Failure> {
    let answer = client.send(Request::get("sys/ha-status")).await?;
    let row = |node: &HaNode| {
        [
            cell(&node.hostname),
            cell(&node.api_address),
            cell(&node.cluster_address),
            cell(&node.active_node),
            cell(&node.version),
            cell(&node.upgrade_version),
            cell(&node.redundancy_zone),
            cell(&node.last_echo),
        ]
    };
    let rows: Vec<_> = HaStatus::from_json(answer.data())?.nodes.iter().map(row).collect();
    let headings = [
        "Host Name",
        "API Address",
        "Cluster Address",
        "Active Node",
        "Version",
        "Upgrade Version",
        "Redundancy Zone",
        "Last Echo",
    ];
    Ok(Report::new(table::columns(headings, &rows), &json!({ "Nodes": answer.data()["nodes"] })))
}

pub async fn version_history(client: &Client) -> Result<Report, Failure> {
    let answer = first_running(client).await.send(Request::list("sys/version-history")).await?;
    let history = KeysWithInfo::<InstalledVersion>::from_json(answer.data())?;
    let row = |version: &String| {
        let time = history.key_info.get(version).map(|installed| &installed.timestamp_installed);
        [version.clone(), value::plain(&time.to_json())]
    };
    let rows: Vec<_> = history.keys.iter().map(row).collect();
    let report = Report::answer(&answer, table::columns(["Version", "Installation Time"], &rows));
    Ok(name_source(report, client, &answer))
}

/// Formats a value as in Vault's tables.
fn cell(field: &impl Encode) -> String {
    value::cell("", &field.to_json())
}

fn render(members: &[ClusterMember]) -> String {
    let row = |member: &ClusterMember| {
        [
            cell(&member.id),
            cell(&member.api_addr),
            cell(&member.cluster_addr),
            cell(&member.role),
            status(member),
        ]
    };
    let rows: Vec<_> = members.iter().map(row).collect();

    // A cluster that has neither zones nor non-voters gets no further columns, because scripts parse this table.
    if members.iter().all(|member| member.zone.is_empty() && member.is_meant_to_vote()) {
        return table::columns(["Node", "API Address", "Cluster Address", "Role", "Status"], &rows);
    }

    let widened = |([id, api, cluster, role, status], member): ([String; 5], &ClusterMember)| {
        let role = if member.role == MemberRole::Learner && !member.is_meant_to_vote() {
            member.suffrage.to_string()
        } else {
            role
        };
        let lag = member.lag_ms.map_or("n/a".to_owned(), |ms| format!("{}s", ms / 1000));
        [id, api, cluster, role, cell(&member.zone), lag, status]
    };
    let mut rows: Vec<_> = rows.into_iter().zip(members).map(widened).collect();
    rows.sort_by_cached_key(|[id, .., zone, _, _]| (zone.clone(), id.clone()));
    table::columns(["Node", "API Address", "Cluster Address", "Role", "Zone", "Lag", "Status"], &rows)
}

/// Builds a member's "Status" cell: its condition, then its heavy callers, pending change and warnings.
fn status(member: &ClusterMember) -> String {
    let mut notes = vec![condition(member)];
    notes.extend(member.heavy_callers.iter().map(|caller| format!("heavy caller: {caller}")));
    notes.extend(member.pending.iter().map(|change| format!("{change} pending")));
    notes.extend(member.warnings.iter().map(|warning| cell(&warning.message)));
    notes.join("; ")
}

fn condition(member: &ClusterMember) -> String {
    match &member.dead_since {
        Some(since) => format!("{} since {since}", member.status),
        None if member.sealed == Some(true) => "sealed".to_owned(),
        None if member.serving == Some(false) => {
            let reasons: Vec<_> = member.reasons.iter().map(|reason| reason.message.as_str()).collect();
            format!("not serving: {}", reasons.join("; "))
        }
        None => member.status.to_string(),
    }
}

pub async fn join_token(args: JoinToken, client: &Client) -> Result<Report, Failure> {
    let body = JoinTokenRequest { ttl_ms: Deferred::from_flag(args.ttl), replace: args.replace }.to_body();
    let answer = client.send(Request::post("sys/cluster/join-token", body)).await?;
    let made = NewJoinToken::from_json(answer.data())?;
    let token = made.token.as_str();
    if token.is_empty() {
        return Err(Failure::refused("the server's response contains no join token"));
    }

    // Prefer the address that the server names: the client's own may be reachable only from this machine.
    let own = client.addresses().first().copied().unwrap_or_default();
    let address = made.api_addr.as_deref().unwrap_or(own);
    let table = format!(
        "Join token: {token}\n\nIt can be used once. On the new node, while its server is running:\n\n    \
         conclave join --addr {address} --token {token}\n"
    );
    Ok(Report::answer(&answer, table))
}

pub async fn join(args: Join, session: &Session) -> Result<Report, Failure> {
    let read =
        |given: String| if given == "-" { crate::input::line(std::io::stdin().lock()) } else { Ok(given) };
    let line = match args.line {
        Some(line) => read(line)?,
        None => format!("{},{}", args.addr.unwrap_or_default(), read(args.token.unwrap_or_default())?),
    };
    let (addr, tokens) = line.trim().split_once(',').ok_or_else(|| {
        Failure::usage("give the whole line that 'cluster create' has printed, or -addr and -token")
    })?;

    let non_voter = if args.non_voter { " -non-voter" } else { "" };
    let command = format!("join -addr={} -token=TOKEN{non_voter}", quoted(addr));
    new_node::start_if_packaged(session).await?;
    let joining = async {
        let node = OneNode::find_new(session, Suggestion::AtAddress(&command)).await?;
        let mut tokens = tokens.split(',').peekable();
        loop {
            let request = RaftJoinRequest {
                leader_api_addr: trimmed(addr).to_owned(),
                token: tokens.next().unwrap_or_default().to_owned().into(),
                non_voter: args.non_voter.into(),
                ..RaftJoinRequest::default()
            };
            let answer = node.send(Request::put("sys/storage/raft/join", request.to_body())).await;
            // Another node may have used this token.
            if answer.is_ok() || tokens.peek().is_none() || new_node::is_initialized(node.client()).await? {
                return answer;
            }
        }
    };
    let answer = joining.await.map_err(|failure| {
        let reason = failure.to_string();
        if !reason.contains(UNTRUSTED) {
            return failure;
        }
        let reason = reason.lines().next().unwrap_or_default();
        Failure::refused(format!(
            "{reason}\nA new node's certificate is self-signed. Run this command on the new node itself, \
             which accepts it, \
             or pass its CA certificate with --ca-cert: tls/ca.pem in its data directory"
        ))
    })?;

    let answer = answer.into_body();
    let data = answer.get("data").filter(|data| data.is_object()).unwrap_or(&answer);
    if RaftJoinResult::from_json(data)?.joined == Some(false) {
        return Err(Failure::refused("the node did not join the cluster: see its log for the cause"));
    }
    Ok(Report::done(format!("Success! The node is a member of the cluster of {addr}")))
}

pub async fn leave(flag: NodeFlag, session: &Session) -> Result<Report, Failure> {
    let node = OneNode::find(session, flag.node.as_deref(), Suggestion::RemovePeer).await?;
    let answer = node.send(Request::post("sys/cluster/leave", json!({}))).await?;

    let mut report = Report::done(format!("Success! The node {node} left its cluster"));
    change::warnings(&answer).for_each(|warning| report.warn(warning));
    Ok(report)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn render(members: &serde_json::Value) -> String {
        super::render(&Vec::from_json(members).unwrap())
    }

    #[test]
    fn zones_bring_their_columns_and_a_role_is_what_a_node_does_now() {
        let member = |role: &str, suffrage: &str, zone: &str, lag_ms: Option<u64>| {
            json!({"id": "n", "api_addr": "A", "cluster_addr": "C", "status": "alive",
                   "role": role, "suffrage": suffrage, "zone": zone, "lag_ms": lag_ms})
        };
        let members = json!([
            member("learner", "voter", "b", Some(12_003)),
            member("leader", "non-voter", "a", Some(0)),
            member("learner", "spare", "", None),
        ]);
        let expect = "\
Node    API Address    Cluster Address    Role       Zone    Lag    Status
----    -----------    ---------------    ----       ----    ---    ------
n       A              C                  leader     a       0s     alive
n       A              C                  learner    b       12s    alive
n       A              C                  spare      n/a     n/a    alive
";
        assert_eq!(render(&members), expect);
        assert!(!render(&json!([member("leader", "voter", "", Some(0))])).contains("Zone"));
    }

    #[test]
    fn members_are_listed_with_their_role() {
        let members = json!([
            {"id": "n1", "raft_id": 1, "api_addr": "https://127.0.0.1:8200", "cluster_addr": "127.0.0.1:8201", "role": "leader",
             "status": "alive", "dead_since": null, "sealed": false},
            {"id": "n2", "raft_id": 2, "api_addr": "https://127.0.0.1:8210", "cluster_addr": "127.0.0.1:8211", "role": "learner",
             "status": "dead", "dead_since": "2026-12-23T18:40:01Z", "sealed": null},
            {"id": "n3", "raft_id": 3, "api_addr": "https://127.0.0.1:8220", "cluster_addr": "127.0.0.1:8221", "role": "voter",
             "status": "alive", "dead_since": null, "sealed": true},
            {"id": "n5", "raft_id": 5, "api_addr": "https://127.0.0.1:8240", "cluster_addr": "127.0.0.1:8241", "role": "voter",
             "status": "alive", "sealed": false, "serving": false, "reasons": [{"code": "disk_full", "message": "disk full"}]},
        ]);
        let expect = "\
Node    API Address               Cluster Address    Role       Status
----    -----------               ---------------    ----       ------
n1      https://127.0.0.1:8200    127.0.0.1:8201     leader     alive
n2      https://127.0.0.1:8210    127.0.0.1:8211     learner    dead since 2026-12-23T18:40:01Z
n3      https://127.0.0.1:8220    127.0.0.1:8221     voter      sealed
n5      https://127.0.0.1:8240    127.0.0.1:8241     voter      not serving: disk full
";
        assert_eq!(render(&members), expect);
    }
}
