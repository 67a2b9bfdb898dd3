//! `conclave members`, `join-token`, `join` and `leave`: manages the members of the cluster.

use clap::Args;
use conclave_client::{Client, Method, Request, UNTRUSTED};
use conclave_toolkit::failure::Failure;
use serde_json::{Value, json};

use crate::command::common::pages::items;
use crate::command::{send_to_node, trimmed};
use crate::output::{Report, table, value};

#[derive(Args)]
pub struct JoinToken {
    /// Lifetime of the token, such as 10m [default: the server's]
    #[arg(long, value_name = "DURATION")]
    ttl: Option<String>,
    /// Member to replace, whose disk is lost: the new node takes its name, and the old one is removed
    #[arg(long, value_name = "NODE")]
    replace: Option<String>,
}

#[derive(Args)]
pub struct Join {
    /// A member of the cluster to join, such as https://node1.example:8200
    #[arg(long, value_name = "URL")]
    addr: String,
    /// A join token of that cluster; "-": read it from standard input
    #[arg(long)]
    token: String,
    /// Join as a node that serves everything and does not vote
    #[arg(long)]
    non_voter: bool,
}

pub async fn members(client: &Client) -> Result<Report, Failure> {
    let answer = client.send(Request::get("sys/cluster/members")).await?;
    Ok(Report::answer(&answer, render(&answer.data()["members"])))
}

/// `operator members`, with Vault's columns and JSON.
pub async fn ha_status(client: &Client) -> Result<Report, Failure> {
    let answer = client.send(Request::get("sys/ha-status")).await?;
    let nodes = &answer.data()["nodes"];
    let fields = [
        "hostname",
        "api_address",
        "cluster_address",
        "active_node",
        "version",
        "upgrade_version",
        "redundancy_zone",
        "last_echo",
    ];
    let rows: Vec<_> =
        items(nodes).iter().map(|node| fields.map(|name| value::cell(name, &node[name]))).collect();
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
    Ok(Report::new(table::columns(headings, &rows), &json!({ "Nodes": nodes })))
}

pub async fn version_history(client: &Client) -> Result<Report, Failure> {
    let answer = client.first_node().send(Request::list("sys/version-history")).await?;
    let row = |version: &str| {
        [version.to_owned(), value::plain(&answer.data()["key_info"][version]["timestamp_installed"])]
    };
    let rows: Vec<_> = answer.keys().into_iter().map(row).collect();
    Ok(Report::answer(&answer, table::columns(["Version", "Installation Time"], &rows)))
}

fn render(members: &Value) -> String {
    let text = |member: &Value, name: &str| value::cell(name, &member[name]);
    let rows: Vec<_> = members
        .as_array()
        .into_iter()
        .flatten()
        .map(|member| {
            let [id, api, cluster, role] =
                ["id", "api_addr", "cluster_addr", "role"].map(|name| text(member, name));
            let mut notes = vec![status(member)];
            notes.extend(member["pending"].as_str().map(|change| format!("{change} pending")));
            notes.extend(items(&member["warnings"]).iter().map(|warning| text(warning, "message")));
            [id, api, cluster, role, notes.join("; ")]
        })
        .collect();
    // Scripts read the columns of a cluster that has neither zones nor non-voters.
    if items(members).iter().all(|member| zone(member).is_none() && without_vote(member).is_none()) {
        return table::columns(["Node", "API Address", "Cluster Address", "Role", "Status"], &rows);
    }
    let widened = |([id, api, cluster, role, status], member): ([String; 5], &Value)| {
        let role = without_vote(member).filter(|_| role == "learner").map_or(role, str::to_owned);
        let lag = member["lag_ms"].as_u64().map_or("n/a".to_owned(), |ms| format!("{}s", ms / 1000));
        [id, api, cluster, role, zone(member).unwrap_or("n/a").to_owned(), lag, status]
    };
    let mut rows: Vec<_> = rows.into_iter().zip(items(members)).map(widened).collect();
    rows.sort_by_cached_key(|[id, .., zone, _, _]| (zone.clone(), id.clone()));
    table::columns(["Node", "API Address", "Cluster Address", "Role", "Zone", "Lag", "Status"], &rows)
}

fn zone(member: &Value) -> Option<&str> {
    member["zone"].as_str().filter(|zone| !zone.is_empty())
}

/// "non-voter" or "spare", if the member is meant to be one.
fn without_vote(member: &Value) -> Option<&str> {
    member["suffrage"].as_str().filter(|suffrage| *suffrage != "voter")
}

fn status(member: &Value) -> String {
    let callers = member["heavy_callers"].as_array().into_iter().flatten().filter_map(Value::as_str);
    callers.fold(condition(member), |status, caller| format!("{status}; heavy caller: {caller}"))
}

fn condition(member: &Value) -> String {
    match (member["status"].as_str(), member["dead_since"].as_str()) {
        (Some(status), Some(since)) => format!("{status} since {since}"),
        (Some(_), None) if member["sealed"] == true => "sealed".to_owned(),
        (Some(_), None) if member["serving"] == false => {
            let reasons = member["reasons"].as_array().into_iter().flatten();
            let reasons: Vec<_> = reasons.filter_map(|reason| reason["message"].as_str()).collect();
            format!("not serving: {}", reasons.join("; "))
        }
        (Some(status), None) => status.to_owned(),
        // Older servers do not report it.
        (None, _) => "n/a".to_owned(),
    }
}

pub async fn join_token(args: JoinToken, client: &Client) -> Result<Report, Failure> {
    let mut body = json!({ "ttl": args.ttl });
    if let Some(member) = args.replace {
        body["replace"] = member.into();
    }
    let answer = client.send(Request::post("sys/cluster/join-token", body)).await?;
    let token = answer.data()["token"]
        .as_str()
        .ok_or_else(|| Failure::refused("the server's response contains no join token"))?;
    // The client's own address may be reachable only from this machine.
    let own = client.addresses().first().copied().unwrap_or_default();
    let address = answer.data()["api_addr"].as_str().unwrap_or(own);
    let table = format!(
        "Join token: {token}\n\nIt can be used once. On the new node, while its server is running:\n\n    \
         conclave join --addr {address} --token {token}\n"
    );
    Ok(Report::answer(&answer, table))
}

pub async fn join(args: Join, client: &Client) -> Result<Report, Failure> {
    let token = match args.token.as_str() {
        "-" => crate::input::line(std::io::stdin().lock())?,
        _ => args.token,
    };
    let mut body = json!({"leader_api_addr": trimmed(&args.addr), "token": token});
    if args.non_voter {
        body["non_voter"] = true.into();
    }
    let answer = send_to_node(client, Method::Put, "sys/storage/raft/join", body).await;
    let answer = answer.map_err(|failure| {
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
    let joined = answer.get("joined").or_else(|| answer["data"].get("joined"));
    if joined == Some(&Value::Bool(false)) {
        return Err(Failure::refused("the node did not join the cluster: see its log for the cause"));
    }
    Ok(Report::done(format!("Success! The node is a member of the cluster of {}", args.addr)))
}

pub async fn leave(client: &Client) -> Result<Report, Failure> {
    send_to_node(client, Method::Post, "sys/cluster/leave", json!({})).await?;
    let address = client.addresses().first().copied().unwrap_or_default().to_owned();
    Ok(Report::done(format!("Success! The node {address} left its cluster")))
}

#[cfg(test)]
mod tests {
    use super::*;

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
            {"id": "n4", "raft_id": 4, "api_addr": "https://127.0.0.1:8230", "cluster_addr": "127.0.0.1:8231", "role": "voter"},
            {"id": "n5", "raft_id": 5, "api_addr": "https://127.0.0.1:8240", "cluster_addr": "127.0.0.1:8241", "role": "voter",
             "status": "alive", "sealed": false, "serving": false, "reasons": [{"code": "disk_full", "message": "disk full"}]},
        ]);
        let expect = "\
Node    API Address               Cluster Address    Role       Status
----    -----------               ---------------    ----       ------
n1      https://127.0.0.1:8200    127.0.0.1:8201     leader     alive
n2      https://127.0.0.1:8210    127.0.0.1:8211     learner    dead since 2026-12-23T18:40:01Z
n3      https://127.0.0.1:8220    127.0.0.1:8221     voter      sealed
n4      https://127.0.0.1:8230    127.0.0.1:8231     voter      n/a
n5      https://127.0.0.1:8240    127.0.0.1:8241     voter      not serving: disk full
";
        assert_eq!(render(&members), expect);
    }
}
