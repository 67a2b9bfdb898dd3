//! Which settings are accepted, as users write them.

use conclave_schema::Encode as _;
use serde_json::json;

use super::*;

fn parse(body: Value) -> Result<Schedule, Error> {
    Schedule::parse(body.as_object().unwrap(), None)
}

fn refusal(body: Value) -> String {
    parse(body).unwrap_err().to_string()
}

fn s3(more: Value) -> Value {
    let mut body = json!({
        "interval": "1h", "storage_type": "aws-s3", "aws_s3_bucket": "backups", "aws_s3_region": "eu-central-1",
    });
    body.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    body
}

fn url(more: Value) -> String {
    let Destination::S3(s3) = parse(s3(more)).unwrap().place else { panic!("it is S3") };
    s3.base_url().unwrap().to_string()
}

#[test]
fn the_example_of_vaults_page_is_taken_and_shown_as_there() {
    let body = json!({
        "interval": "24h", "retain": 7, "path_prefix": "/opt/vault/snapshots/", "storage_type": "local",
        "local_max_space": 10_000_000,
    });
    let expected = json!({
        "file_prefix": "vault-snapshot", "interval": 86_400, "local_max_space": 10_000_000,
        "path_prefix": "/opt/vault/snapshots/", "retain": 7, "storage_type": "local",
    });
    assert_eq!(parse(body).unwrap().described().to_json(), expected);
    // As its guide writes it: all as text.
    let body = json!({
        "interval": "120m", "retain": "7", "path_prefix": "/opt/vault/", "storage_type": "local",
        "local_max_space": "262144000", "file_prefix": "localsnappy",
    });
    assert_eq!(parse(body).unwrap().interval_s, 7_200);
}

#[test]
fn what_is_missing_or_wrong_is_named_with_what_to_do() {
    for (body, expected) in [
        (json!({}), "interval=24h"),
        (json!({ "interval": 0 }), "'interval' must be"),
        (json!({ "interval": "soon" }), "interval"),
        (json!({ "interval": "1h" }), "'storage_type' is missing"),
        (json!({ "interval": "1h", "storage_type": "tape" }), "local or aws-s3"),
        (json!({ "interval": "1h", "storage_type": "google-gcs" }), "S3-compatible endpoint"),
        (json!({ "interval": "1h", "storage_type": "local" }), "absolute path"),
        (json!({ "interval": "1h", "storage_type": "local", "path_prefix": "backups" }), "absolute path"),
        (json!({ "interval": "1h", "storage_type": "local", "path_prefix": "/b", "retain": -1 }), "'retain'"),
        (
            json!({ "interval": "1h", "storage_type": "local", "path_prefix": "/b", "file_prefix": "a/b" }),
            "file_prefix",
        ),
        (
            json!({ "interval": "1h", "storage_type": "local", "path_prefix": "/b", "local_max_space": -1 }),
            "number of bytes",
        ),
        (s3(json!({ "aws_s3_bucket": "" })), "aws_s3_bucket"),
        (s3(json!({ "aws_s3_region": "" })), "aws_s3_region"),
        (s3(json!({ "path_prefix": "a//b" })), "a segment that is empty"),
        (s3(json!({ "path_prefix": "a/../b" })), "empty, '.' or '..'"),
        (s3(json!({ "aws_access_key_id": "AKIA" })), "belong together"),
        (s3(json!({ "aws_session_token": "x" })), "belong together"),
        (s3(json!({ "aws_s3_enable_kms": true, "aws_s3_server_side_encryption": true })), "only one"),
        (s3(json!({ "aws_s3_ca_certificate": "x" })), "PEM"),
        (s3(json!({ "aws_s3_endpoint": "http://minio:9000" })), "uses http:"),
        (s3(json!({ "aws_s3_endpoint": "https://user:pass@minio" })), "must be a host"),
        (s3(json!({ "aws_s3_endpoint": "https://minio/path" })), "must be a host"),
        (s3(json!({ "autoload_enabled": true })), "autoload_enabled"),
    ] {
        let refusal = refusal(body);
        assert!(refusal.contains(expected), "{expected}: {refusal}");
    }
}

#[test]
fn a_bucket_is_where_its_store_has_it() {
    assert_eq!(url(json!({})), "https://backups.s3.eu-central-1.amazonaws.com/");
    assert_eq!(
        url(json!({ "aws_s3_region": "cn-north-1" })),
        "https://backups.s3.cn-north-1.amazonaws.com.cn/"
    );
    assert_eq!(
        url(json!({ "aws_s3_region": "eusc-de-east-1" })),
        "https://backups.s3.eusc-de-east-1.amazonaws.eu/"
    );
    assert_eq!(url(json!({ "aws_s3_bucket": "a.b" })), "https://s3.eu-central-1.amazonaws.com/a.b");
    assert_eq!(
        url(json!({ "aws_s3_force_path_style": true })),
        "https://s3.eu-central-1.amazonaws.com/backups"
    );
    let minio = json!({ "aws_s3_endpoint": "minio.example:9000", "aws_s3_region": "" });
    assert_eq!(url(minio), "https://backups.minio.example:9000/");
    let here = json!({ "aws_s3_endpoint": "http://127.0.0.1:9000", "aws_s3_disable_tls": true });
    assert_eq!(url(here), "http://127.0.0.1:9000/backups");
}

/// Nothing is asked here: the settings are refused.
#[test]
fn a_clouds_metadata_service_is_no_store() {
    for host in ["169.254.169.254", "2852039166", "[fd00:ec2::254]", "[fe80::1]", "[::ffff:169.254.169.254]"]
    {
        let body = json!({ "aws_s3_endpoint": format!("http://{host}"), "aws_s3_disable_tls": true });
        assert!(refusal(s3(body)).contains("link-local"), "{host}");
    }
}

#[test]
fn credentials_are_kept_and_never_shown() {
    let first =
        parse(s3(json!({ "aws_access_key_id": "AKIACANARY", "aws_secret_access_key": "canary" }))).unwrap();
    let shown = format!("{}{first:?}", first.described().to_json()).to_lowercase();
    assert!(!shown.contains("canary"), "{shown}");
    let keys = |schedule: &Schedule| match &schedule.place {
        Destination::S3(s3) => s3.keys.clone(),
        Destination::Local { .. } => panic!("it is S3"),
    };
    let change = |body: Value| Schedule::parse(body.as_object().unwrap(), Some(&first)).unwrap();
    let slower = change(json!({ "interval": "2h" }));
    assert_eq!((slower.interval_s, keys(&slower)), (7_200, keys(&first)));
    assert_eq!(keys(&change(json!({ "aws_access_key_id": "", "aws_secret_access_key": "" }))), None);
    assert_eq!(keys(&change(json!({ "storage_type": "s3" }))), keys(&first), "as it is also called");
    let other = change(json!({ "storage_type": "local", "path_prefix": "/backups" }));
    assert_eq!(other.place, Destination::Local { max_bytes: 0 });
}

#[test]
fn the_stores_own_encryption_is_chosen_as_in_vault() {
    let encryption = |more: Value| {
        let Destination::S3(s3) = parse(s3(more)).unwrap().place else { panic!("it is S3") };
        s3.encryption
    };
    assert_eq!(encryption(json!({})), Encryption::BucketDefault);
    assert_eq!(encryption(json!({ "aws_s3_server_side_encryption": true })), Encryption::Aes256);
    let kms = json!({ "aws_s3_enable_kms": true, "aws_s3_kms_key": "alias/backups" });
    assert_eq!(encryption(kms), Encryption::Kms("alias/backups".to_owned()));
}
