//! Schedules as operators write, read and delete them.

use serde_json::{Map, Value, json};

use super::*;
use crate::testing::engines::Harness;

const FOLDER: &str = r#"{"interval": "24h", "storage_type": "local", "path_prefix": "/backups"}"#;

enum BackupRequest {
    List,
    Read,
    Write,
    Delete,
    Status,
}

fn send(
    harness: &mut Harness,
    request: BackupRequest,
    name: &str,
    body: &str,
    configured: Option<&Schedule>,
) -> Result<Value, Error> {
    let body: Map<String, Value> =
        if body.is_empty() { Map::new() } else { serde_json::from_str(body).unwrap() };
    let plan: Plan = {
        let ctx = &mut harness.context();
        match request {
            BackupRequest::List => list(ctx, configured)?.erase_type().into(),
            BackupRequest::Read => read(ctx, name, configured)?.erase_type().into(),
            BackupRequest::Status => read_status(ctx, name, configured)?.erase_type().into(),
            BackupRequest::Write => write(ctx, name, Payload::new(&body))?,
            BackupRequest::Delete => delete(ctx, name, configured)?,
        }
    };
    assert!(plan.txn.is_empty() || harness.view.apply(&plan.txn).is_ok());
    Ok(plan.reply.data.map_or(Value::Null, |data| serde_json::from_slice(&data).unwrap()))
}

#[test]
fn a_schedule_is_written_read_changed_and_deleted() {
    let mut harness = Harness::new(crate::tests::ENGINES);
    let mut ask = |request, name, body| send(&mut harness, request, name, body, None);
    use BackupRequest::{Delete, List, Read, Status, Write};
    for request in [Read, Status, List] {
        assert_eq!(ask(request, "nightly", ""), Err(Error::NotFound));
    }
    ask(Write, "nightly", FOLDER).unwrap();
    ask(Write, "nightly", r#"{"retain": 7}"#).unwrap();
    assert_eq!(ask(List, "", "").unwrap(), json!({ "keys": ["nightly"] }));
    let read = ask(Read, "nightly", "").unwrap();
    assert_eq!((&read["retain"], &read["interval"]), (&json!(7), &json!(86_400)));
    let status = ask(Status, "nightly", "").unwrap();
    assert_eq!(status["next_snapshot_start"], "2023-11-14T22:13:20Z", "the first is due at once");
    assert_eq!((&status["last_snapshot_end"], &status["consecutive_errors"]), (&json!(""), &json!(0)));
    ask(Delete, "nightly", "").unwrap();
    assert_eq!(ask(Status, "nightly", ""), Err(Error::NotFound));
    ask(Delete, "nightly", "").unwrap();
    for name in ["a b", "a/b", "", &"n".repeat(NAME_BYTES_MAX + 1)] {
        assert!(matches!(ask(Write, name, FOLDER), Err(Error::Invalid(_))), "{name}");
    }
}

#[test]
fn there_are_so_many_schedules_at_most() {
    let mut harness = Harness::new(crate::tests::ENGINES);
    let mut write =
        |number: usize| send(&mut harness, BackupRequest::Write, &format!("n{number}"), FOLDER, None);
    assert!((0..SCHEDULES_MAX).all(|number| write(number).is_ok()));
    assert!(write(SCHEDULES_MAX).is_err() && write(0).is_ok());
}

#[test]
fn the_schedule_of_the_configuration_is_shown_and_changed_there_only() {
    let mut harness = Harness::new(crate::tests::ENGINES);
    let configured = Schedule::parse(&serde_json::from_str(FOLDER).unwrap(), None).unwrap();
    let mut ask = |request, body, configured| send(&mut harness, request, CONFIGURED, body, configured);
    use BackupRequest::{Delete, List, Read, Status, Write};
    assert_eq!(ask(List, "", Some(&configured)).unwrap(), json!({ "keys": [CONFIGURED] }));
    assert_eq!(ask(Read, "", Some(&configured)).unwrap()["path_prefix"], "/backups");
    assert!(ask(Status, "", Some(&configured)).is_ok());
    for request in [Write, Delete] {
        let refusal = ask(request, FOLDER, Some(&configured)).unwrap_err().to_string();
        assert!(refusal.contains("[backup]"), "{refusal}");
    }
    assert!(ask(Write, FOLDER, None).is_err(), "the name is taken at every node");
}

#[test]
fn what_vault_would_warn_of_is_warned_of() {
    let mut harness = Harness::new(crate::tests::ENGINES);
    let body = r#"{"interval": 60, "storage_type": "local", "path_prefix": "/b", "intervall": 1}"#;
    let body = serde_json::from_str(body).unwrap();
    let plan = write(&mut harness.context(), "a", Payload::new(&body)).unwrap();
    assert_eq!(plan.reply.warnings[0], "Endpoint ignored these unrecognized parameters: [intervall]");
    assert_eq!(plan.reply.warnings[1], r#""intervall" was ignored: did you mean "interval"?"#);
}

#[test]
fn credentials_from_files_lose_their_line_ends() {
    let body = json!({"interval": "1h", "storage_type": "aws-s3", "aws_s3_bucket": "b\n", "aws_s3_region": "r",
        "aws_access_key_id": "\u{feff}id\r\n", "aws_secret_access_key": "secret\n", "aws_session_token": "token\n"});
    let schedule = Schedule::parse(body.as_object().unwrap(), None).unwrap();
    let crate::backup_schedule::Destination::S3(s3) = schedule.place else { panic!("a bucket") };
    let keys = s3.keys.unwrap();
    assert_eq!([s3.bucket, keys.id, keys.secret, keys.session_token], ["b", "id", "secret", "token"]);
}
