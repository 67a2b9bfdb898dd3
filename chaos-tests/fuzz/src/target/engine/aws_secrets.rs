//! Scripts of AWS Secrets Manager's operations, each line `Action {body}`, among Vault's requests to the same secrets.

use conclave_access::policy::{Acl, Caller};
use conclave_kernel::{Error, Plan, Request};
use conclave_kv::cloud::Indexes;
use conclave_kv::{aws, dialects};
use conclave_server::registry::ENGINES;
use serde_json::{Map, Value, json};

use super::{LINES_MAX, MOUNTED, Script, root};
use crate::canary;
use crate::target::{check_refusal, object};

/// The members that error messages may repeat: names, IDs and labels.
const SPARED: &[&str] = &[
    "Name",
    "SecretId",
    "ClientRequestToken",
    "VersionId",
    "VersionStage",
    "MoveToVersionId",
    "RemoveFromVersionId",
    "ResourcePolicy",
    "RotationLambdaARN",
    "RotationRules",
    "AddReplicaRegions",
    "RemoveReplicaRegions",
];

pub fn operations(input: &[u8]) {
    let (mut script, indexes) = (Script::new(MOUNTED.clone(), 2), Indexes::default());
    script.send(r#"POST sys/mounts/secret {"type":"kv-v2"}"#);
    for line in String::from_utf8_lossy(input).lines().filter(|line| !line.contains("sys/")).take(LINES_MAX) {
        let parsed =
            line.split_once(' ').and_then(|(action, body)| Some((action, object(body.as_bytes()).ok()?)));
        let Some((action, mut body)) = parsed else {
            script.send(line);
            continue;
        };

        canary::plant(&mut body, SPARED);
        let answer = match perform(&mut script, &indexes, action, &body) {
            Ok(answer) => answer,
            Err(error) => {
                check_refusal(&error.into());
                continue;
            }
        };

        // A version that was just written must read back unchanged.
        if let ("CreateSecret" | "PutSecretValue" | "UpdateSecret", Some(id)) =
            (action, answer.get("VersionId"))
        {
            let asked = json!({ "SecretId": answer["ARN"], "VersionId": id });
            let read =
                perform(&mut script, &indexes, "GetSecretValue", asked.as_object().expect("it is one"));
            let read = read.expect("what was just written is there");
            for member in ["SecretString", "SecretBinary"] {
                assert_eq!(&read[member], body.get(member).unwrap_or_default());
            }
        }
    }
}

fn perform(
    script: &mut Script,
    indexes: &Indexes,
    action: &str,
    body: &Map<String, Value>,
) -> Result<Value, Error> {
    script.state.now_ms += 1;
    let aws::Target { cloud, operation, path, query, .. } = aws::target(action, body)?;
    let (path, table) = (format!("secret/{path}"), script.table());
    let fields = if operation.changes() { body.clone() } else { query.fields() };
    let request = Request { engines: ENGINES, ..Request::new(operation, &path, &query, &fields) };

    let caller = Caller::from(Acl::root());
    let Plan { txn, reply } =
        dialects::handle(&mut script.context(), cloud, &root(operation), &caller, &table, indexes, &request)?;
    assert!(operation.changes() || txn.is_empty(), "a read plans a change");
    script.check_and_commit(txn);
    Ok(serde_json::from_slice(&reply.data.expect("every operation has an answer")).expect("it is JSON"))
}
