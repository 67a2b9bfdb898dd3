//! `conclave doctor`, `conclave server --check` and `conclave operator check-share`, as an operator types them.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use rustix::process::Signal;
use serde_json::{Value, json};

use super::harness::{CONCLAVE, Cluster, eventually};

/// Findings that depend on the machine and on its load.
const OF_MACHINE: &str = "disk,open-files,slow-disk,hung-disk,long-link";

/// A shell with the program, the address of one node and a token.
pub struct Shell {
    variables: Vec<(&'static str, PathBuf)>,
}

impl Shell {
    pub fn at(cluster: &Cluster, node: usize, token: &str) -> Self {
        let variables = vec![
            ("PATH", Path::new(CONCLAVE).parent().unwrap().to_owned()),
            ("HOME", cluster.dir.path().to_owned()),
            ("VAULT_ADDR", cluster.nodes[node].api_addr.as_str().into()),
            ("VAULT_CACERT", cluster.ca_cert()),
            ("VAULT_TOKEN", token.into()),
        ];
        Self { variables }
    }

    /// The exit code, the output, and what it has written to standard error.
    fn try_run(&self, line: &str) -> (i32, String, String) {
        let mut command = Command::new("/bin/sh");
        command
            .args(["-c", line])
            .env_clear()
            .envs(crate::harness::NO_METADATA)
            .envs(self.variables.clone())
            .stdin(Stdio::null());
        let output = command.output().unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
    }

    /// All that it has printed.
    #[track_caller]
    pub fn run(&self, line: &str, code: i32) -> String {
        let (ended, text, complaint) = self.try_run(line);
        assert_eq!(ended, code, "{line}\n{text}{complaint}");
        text + &complaint
    }

    /// By their codes. `None`: there is no answer.
    pub fn try_findings(&self) -> Option<BTreeMap<String, Value>> {
        let (code, text, _) = self.try_run(&format!("conclave doctor -format=json -ignore={OF_MACHINE}"));
        let findings = serde_json::from_str::<Value>(&text).ok()?["findings"].as_array()?.clone();
        assert_eq!(code, if findings.is_empty() { 0 } else { 2 }, "{text}");
        Some(findings.into_iter().map(|found| (found["code"].as_str().unwrap().to_owned(), found)).collect())
    }

    /// Waits until there is such a finding.
    pub async fn finding(&self, code: &str) -> Value {
        let mut found = None;
        eventually(code, async || {
            found = self.try_findings().and_then(|mut findings| findings.remove(code));
            found.is_some()
        })
        .await;
        found.unwrap()
    }

    pub async fn wait_until_gone(&self, code: &str) {
        let is_gone = async || self.try_findings().is_some_and(|findings| !findings.contains_key(code));
        eventually(&format!("no {code}"), is_gone).await;
    }

    /// Types the commands of a finding, with `choice` for the word in capitals. Returns the finding.
    pub async fn cure(&self, code: &str, choice: &Path) -> Value {
        let (finding, choice) = (self.finding(code).await, choice.to_str().unwrap());
        for command in finding["commands"].as_array().unwrap() {
            // The tests have no administrator but their root token.
            let command = command.as_str().unwrap().replace("token revoke", "token revoke -yes");
            self.run(&command.replace("FOLDER", choice).replace("FILE", choice), 0);
        }
        self.wait_until_gone(code).await;
        finding
    }
}

/// Writes `NAME.pem` for `localhost`, valid until this year begins, and `NAME.key`.
fn write_certificate(folder: &Path, name: &str, year: i32) -> [String; 2] {
    let mut params = rcgen::CertificateParams::new(["localhost".to_owned()]).unwrap();
    params.not_after = rcgen::date_time_ymd(year, 1, 1);
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    [("pem", params.self_signed(&key).unwrap().pem()), ("key", key.serialize_pem())].map(|(ending, text)| {
        let path = folder.join(format!("{name}.{ending}"));
        fs::write(&path, text).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        path.to_str().unwrap().to_owned()
    })
}

/// A token that is no child of the root token.
async fn token_with(cluster: &Cluster, name: &str, policy: &str) -> String {
    cluster
        .call(0, "PUT", &format!("sys/policies/acl/{name}"), json!({ "policy": policy }))
        .await
        .expect(204);
    let body = json!({ "policies": [name], "ttl": "1h" });
    let made = cluster.call(0, "POST", "auth/token/create-orphan", body).await.expect(200).json();
    made["auth"]["client_token"].as_str().unwrap().to_owned()
}

#[tokio::test]
async fn each_finding_about_the_state_goes_when_its_remedy_is_typed() {
    let cluster = Cluster::start(3);
    let (node, folder) = (cluster.follower().await, cluster.dir.path());
    let everything = r#"path "*" { capabilities = ["create", "read", "update", "delete", "list", "sudo"] }"#;
    let admin = Shell::at(&cluster, node, &token_with(&cluster, "admin", everything).await);
    let codes = |shell: &Shell| shell.try_findings().unwrap().into_keys().collect::<Vec<_>>();
    assert_eq!(codes(&admin), ["backup", "root-token"]);
    assert!(admin.run("conclave doctor", 2).contains("backup: No backups are scheduled"));
    admin.run(&format!("conclave doctor -ignore=backup -ignore=root-token,{OF_MACHINE}"), 0);
    assert!(admin.run("conclave read -wrap-ttl=1m sys/doctor", 2).contains("cannot be wrapped"));

    let without_sudo =
        token_with(&cluster, "reader", r#"path "sys/doctor" { capabilities = ["read"] }"#).await;
    assert!(Shell::at(&cluster, node, &without_sudo).run("conclave doctor", 1).contains("permission denied"));
    let narrow =
        token_with(&cluster, "narrow", r#"path "sys/doctor" { capabilities = ["read", "sudo"] }"#).await;
    assert_eq!(codes(&Shell::at(&cluster, node, &narrow)), ["backup", "incomplete"]);
    let page = include_str!("../../docs/operating/doctor.md");
    let documented = page.split("```hcl").nth(1).and_then(|rest| rest.split("```").next()).unwrap();
    let scheduled = Shell::at(&cluster, node, &token_with(&cluster, "doctor", documented).await);

    admin.run("conclave audit enable file file_path=audit.log", 0);
    assert_eq!(codes(&admin), ["backup", "root-token"], "a file without options is limited by its disk");
    admin.run("conclave audit enable -path=plain file file_path=plain.log mode=0640 rotate_bytes=1000000", 0);
    assert_eq!(admin.cure("audit-rotation", folder).await["nodes"], json!(["n1", "n2", "n3"]));
    assert!(admin.run("conclave audit list -detailed", 0).contains("mode=0640"), "its other options stay");

    admin.cure("backup", &folder.join("backups")).await;
    admin.finding("backup-disk").await;
    let other_disk = tempfile::tempdir_in("/dev/shm").unwrap();
    let backups = other_disk.path().join("backups");
    admin.run(
        &format!(
            "conclave write sys/storage/raft/snapshot-auto/config/daily path_prefix={}",
            backups.display()
        ),
        0,
    );
    admin.run("conclave operator snapshot backup", 0);
    fs::remove_dir_all(&backups).unwrap();
    fs::write(&backups, "in the way").unwrap();
    admin.run("conclave operator snapshot backup", 2);
    fs::remove_file(&backups).unwrap();
    assert!(admin.cure("backup", folder).await["problem"].as_str().unwrap().contains("failing since"));

    admin.run("conclave write sys/trash/config retention=0", 0);
    admin.cure("trash", folder).await;
    admin.run("conclave write sys/hold mounts=secret", 0);
    admin.cure("hold", folder).await;

    admin
        .run("conclave auth enable approle && conclave auth enable userpass && conclave auth enable cert", 0);
    let warned =
        admin.run("conclave write -force auth/approle/role/shop token_policies=raeder token_tll=5m", 0);
    assert!(warned.contains("token_ttl") && warned.contains("reader"), "the nearest names: {warned}");
    let policy = folder.join("policy.hcl");
    fs::write(&policy, documented).unwrap();
    let missing = admin.cure("missing-policy", &policy).await;
    assert!(missing["problem"].as_str().unwrap().contains("raeder (by auth/approle/role/shop)"));

    let [expired, _] = write_certificate(folder, "old", 2020);
    admin.run(&format!("conclave write auth/cert/certs/web certificate=@{expired}"), 0);
    admin.cure("role-certificate", write_certificate(folder, "new", 2200)[0].as_ref()).await;

    let accessor =
        admin.run("conclave token create -orphan -policy=reader -ttl=768h -field=token_accessor", 0);
    admin.run(&format!("conclave token renew -increment=1h -accessor {accessor}"), 0);
    assert!(admin.cure("token-expiry", folder).await["problem"].as_str().unwrap().contains(&accessor));

    assert_eq!(codes(&scheduled), ["root-token"]);
    admin.cure("root-token", folder).await;
    assert!(scheduled.run(&format!("conclave doctor -ignore={OF_MACHINE}"), 0).starts_with("No findings"));
}

#[tokio::test]
async fn each_finding_about_a_node_names_it_and_goes_with_its_cause() {
    let mut cluster = Cluster::start(3);
    let (root, folder) = (Shell::at(&cluster, 0, &cluster.root_token), cluster.dir.path().to_owned());
    cluster.stop(1).await;
    let [certificate, key] = write_certificate(&folder, "api", 2020);
    cluster
        .restart_with(1, &["--tls-cert-file", &certificate, "--tls-key-file", &key, "--audit-file", "a.log"]);
    assert_eq!(root.finding("certificate").await["nodes"], json!(["n2"]));
    assert_eq!(root.finding("audit-rotation").await["nodes"], json!(["n2"]));
    write_certificate(&folder, "api", 2200);
    cluster.signal(1, Signal::HUP);
    root.wait_until_gone("certificate").await;

    let third = Shell::at(&cluster, 2, &cluster.root_token);
    third.run("conclave operator seal", 0);
    assert!(third.run("conclave doctor -timeout=1", 1).contains("sealed"));
    let sealed = root.finding("node-sealed").await;
    for share in &cluster.unseal_keys[..3] {
        root.run(&format!("echo {share} | {}", sealed["commands"][0].as_str().unwrap()), 0);
    }
    root.wait_until_gone("node-sealed").await;

    cluster.kill(2).await;
    assert_eq!(root.cure("node-down", &folder).await["nodes"], json!(["n3"]));
    let voters = root.finding("voters").await;
    assert!(root.run(voters["commands"][0].as_str().unwrap(), 0).contains("conclave join --addr"));
    cluster.stop(1).await;
    cluster.restart(1);
    cluster.wait_for_health(1, &[200, 429]).await;
    cluster.grow("n4").await;
    root.wait_until_gone("voters").await;
}

#[tokio::test]
async fn a_key_share_is_checked_without_being_used_or_recorded() {
    let cluster = Cluster::start_with(1, &[("CONCLAVE_AUDIT_FILE", "audit.log")]);
    let (anybody, shares) = (Shell::at(&cluster, 0, ""), &cluster.unseal_keys);
    let check =
        |share: &str, code| anybody.run(&format!("echo {share} | conclave operator check-share"), code);
    let limit = json!({ "rate": 1, "interval": "1h" });
    cluster.call(0, "POST", "sys/quotas/rate-limit/all", limit).await.expect(204);
    for (number, share) in (1..).zip(shares) {
        assert!(
            check(share, 0).contains(&format!("share {number} of 5, with a threshold of 3")),
            "as exempt as unseal"
        );
    }
    let exempt = json!({ "rate_limit_exempt_paths": ["sys/health"] });
    cluster.call(0, "POST", "sys/quotas/config", exempt).await.expect(204);
    let ask = async |body: Value| cluster.call_as(0, "", "POST", "sys/check-share", body).await;
    eventually("as limited as unseal", async || ask(json!({ "key": shares[0] })).await.status == 429).await;
    cluster.call(0, "DELETE", "sys/quotas/rate-limit/all", Value::Null).await.expect(204);
    eventually("no limit", async || ask(json!({ "key": shares[0] })).await.status == 200).await;

    let body = json!({ "secret_shares": 2, "secret_threshold": 2 });
    let mut rekey = cluster.call(0, "PUT", "sys/rekey/init", body).await.expect(200).json();
    let nonce = rekey["nonce"].clone();
    for share in &shares[..3] {
        let body = json!({ "key": share, "nonce": nonce });
        rekey = cluster.call(0, "PUT", "sys/rekey/update", body).await.expect(200).json();
    }
    let [first, second] = [0, 1].map(|number| rekey["keys_base64"][number].as_str().unwrap());
    assert!(check(&shares[0], 2).contains("replaced"));

    cluster.call(0, "PUT", "sys/seal", Value::Null).await.expect(204);
    let begun = cluster.call(0, "PUT", "sys/unseal", json!({ "key": first })).await.expect(200).json();
    check(second, 0);
    assert!(!check(&second[..second.len() - 8], 2).contains(&second[..12]));
    for bad in [json!({}), json!({ "key": 7 }), json!({ "key": "" }), json!({ "key": "\u{1b}é" })] {
        ask(bad).await.expect(400);
    }
    let status = cluster.call(0, "GET", "sys/seal-status", Value::Null).await.json();
    assert_eq!((&status["progress"], &status["nonce"]), (&json!(1), &begun["nonce"]));
    let records = fs::read_to_string(cluster.nodes[0].data_dir.join("audit/audit.log")).unwrap();
    assert!(records.contains("sys/check-share"));
    for share in [shares[4].as_str(), second] {
        assert!(!records.contains(share) && !cluster.log_of(0).contains(share));
    }
}

/// The errors and the warnings about a configuration file with this text.
fn check(folder: &Path, text: &str) -> (String, String) {
    fs::write(folder.join("conclave.toml"), text).unwrap();
    let mut command = Command::new(CONCLAVE);
    command.args(["server", "--check", "--format=json", "--config", "conclave.toml"]);
    let output = command.current_dir(folder).env_clear().envs(crate::harness::NO_METADATA).output().unwrap();
    let verdict: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(output.status.code(), Some(if verdict["errors"] == json!([]) { 0 } else { 2 }), "{verdict}");
    (verdict["errors"].to_string(), verdict["warnings"].to_string())
}

#[test]
fn a_check_names_each_wrong_setting_and_makes_no_file() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    write_certificate(folder, "good", 2200);
    write_certificate(folder, "old", 2020);
    fs::write(folder.join("seal.key"), [7; 32]).unwrap();
    fs::set_permissions(folder.join("seal.key"), fs::Permissions::from_mode(0o644)).unwrap();
    std::os::unix::fs::symlink("good.pem", folder.join("link.log")).unwrap();
    let tls =
        |certificate: &str, key: &str| format!("tls_cert_file = '{certificate}'\ntls_key_file = '{key}'");
    let base = "node_name = 'n1'\ndata_dir = 'new/data'\napi_listen = '127.0.0.1:8200'";
    let with = |more: &str| check(folder, &format!("{base}\n{more}"));
    let backup = "[backup]\ninterval = '1h'\nstorage_type = 'local'\npath_prefix";
    let good = format!(
        "api_addr = 'https://localhost:8200'\naudit_file = 'audit.log'\n{}\n{backup} = '{}/new/backups'",
        tls("good.pem", "good.key"),
        folder.display()
    );
    assert_eq!(with(&good), ("[]".to_owned(), "[]".to_owned()));
    for (more, error) in [
        ("log_levle = 'info'", "log_levle"),
        ("cluster_listen = '0.0.0.0:8200'", "cluster_listen: "),
        ("heartbeat_ms = 5000", "timeouts: "),
        ("max_storage_format = 9", "remove that setting"),
        (&tls("good.pem", "old.key"), "does not belong to the certificate"),
        (&tls("old.pem", "old.key"), "expired at 2020"),
        (&tls("none.pem", "good.key"), "none.pem"),
        ("seal_key_file = 'good.pem'", "must be 32 bytes"),
        ("join_addr = 'https://127.0.0.1:1'\njoin_token = 'hunter2'", "join_token: "),
        ("audit_dir = 'good.pem/logs'\naudit_file = 'a.log'", "good.pem is not a directory"),
        ("audit_dir = '.'\naudit_file = 'link.log'", "not a regular file"),
        ("[[audit]]\ntype = 'socket'\naddress = 'tls:127.0.0.1:1'\nca_file = 'seal.key'", "audit device"),
        (&format!("{backup} = '{}/good.pem'", folder.display()), "backup.path_prefix: "),
    ] {
        let (errors, _) = with(more);
        assert!(errors.contains(error) && !errors.contains("hunter2"), "{more}: {errors}");
    }
    for (more, warning) in [
        (tls("good.pem", "good.key").as_str(), "does not name 127.0.0.1"),
        ("seal_key_file = 'seal.key'", "every user may read"),
        ("api_addr = 'http://localhost:8200'", "use https://"),
        ("[[audit]]\ntype = 'socket'\naddress = 'unix:/nonexistent/socket'", "no socket"),
    ] {
        let (errors, warnings) = with(more);
        assert!(errors == "[]" && warnings.contains(warning), "{more}: {errors} {warnings}");
    }
    let (errors, _) = check(folder, "node_name = 'n1'\ndata_dir = 'good.pem'\nseal_key_file = 'none'");
    assert!(errors.contains("data_dir: ") && errors.contains("seal_key_file: "), "all at once: {errors}");
    assert!(!folder.join("new").exists());
}

/// Each file with its size and the time of its last change.
fn files_below(folder: &Path) -> BTreeMap<PathBuf, (u64, std::time::SystemTime)> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(folder).unwrap().map(Result::unwrap) {
        let status = entry.metadata().unwrap();
        files.insert(entry.path(), (status.len(), status.modified().unwrap()));
        if status.is_dir() {
            files.extend(files_below(&entry.path()));
        }
    }
    files
}

#[tokio::test]
async fn a_check_works_beside_its_node_and_leaves_its_files_alone() {
    let mut cluster = Cluster::start_with(1, &[("CONCLAVE_AUDIT_FILE", "audit.log")]);
    let (shell, node) = (Shell::at(&cluster, 0, ""), cluster.nodes[0].clone());
    let line = format!(
        "conclave server --check --node-name n1 --data-dir {} --api-listen {} --cluster-listen {} --audit-file audit.log",
        node.data_dir.display(),
        node.api_addr.trim_start_matches("https://"),
        node.cluster_addr,
    );
    assert_eq!(shell.run(&line, 0), "The configuration is valid.\n");
    cluster.put(0, "after", "1").await.expect(200);
    cluster.kill(0).await;
    // A start would remove it.
    fs::create_dir(node.data_dir.join("tls/identity-leftover")).unwrap();
    let before = files_below(&node.data_dir);
    shell.run(&line, 0);
    assert_eq!(files_below(&node.data_dir), before);
    for file in ["whole.json", "node.pem"] {
        fs::write(node.data_dir.join("tls/identity-current").join(file), "damaged").unwrap();
    }
    assert!(shell.run(&line, 2).contains("Error: data_dir: the identity file"));
}
