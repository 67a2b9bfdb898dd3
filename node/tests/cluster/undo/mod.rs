//! The commands that undo mistakes and handle secrets: the program itself, at a follower of real nodes.

mod objects;

use std::process::Stdio;

use serde_json::{Value, json};
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

use super::harness::{CONCLAVE, Cluster, eventually};

/// Runs its arguments at a terminal, and types its standard input there.
const TERMINAL: &str = "import os, pty, sys; sys.exit(os.waitstatus_to_exitcode(pty.spawn(sys.argv[1:])))";

/// A shell in a folder of its own, with `conclave` set up for one node and one token.
struct Shell {
    folder: tempfile::TempDir,
    variables: Vec<(&'static str, String)>,
}

impl Shell {
    fn new(cluster: &Cluster, node: usize, token: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink(CONCLAVE, folder.path().join("conclave")).unwrap();
        let variables = vec![
            ("PATH", format!("{}:{}", folder.path().display(), std::env::var("PATH").unwrap())),
            ("HOME", folder.path().display().to_string()),
            ("CONCLAVE_ADDR", cluster.nodes[node].api_addr.clone()),
            ("CONCLAVE_CACERT", cluster.ca_cert().display().to_string()),
            ("CONCLAVE_TOKEN", token.to_owned()),
        ];
        Self { folder, variables }
    }

    /// Returns the exit code, and the output followed by the errors.
    async fn spawn(&self, program: &[&str], input: &str) -> (Option<i32>, String) {
        let mut command = Command::new(program[0]);
        command
            .args(&program[1..])
            .env_clear()
            .envs(crate::harness::NO_METADATA)
            .envs(self.variables.clone())
            .current_dir(self.folder.path());
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn().unwrap();
        child.stdin.take().unwrap().write_all(input.as_bytes()).await.unwrap();
        let output = child.wait_with_output().await.unwrap();
        (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    }

    /// Runs a line as a script does. It must end with `code`, and print all of `texts`.
    async fn check(&self, line: &str, code: i32, texts: &[&str]) -> String {
        expect(line, self.spawn(&["sh", "-ec", line], "").await, code, texts)
    }

    /// As [`Shell::check`], for a person who types `input`.
    async fn check_at_terminal(&self, line: &str, input: &str, code: i32, texts: &[&str]) -> String {
        expect(line, self.spawn(&["python3", "-c", TERMINAL, "sh", "-ec", line], input).await, code, texts)
    }

    async fn run(&self, line: &str) -> String {
        self.check(line, 0, &[]).await
    }

    async fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.run(&format!("{line} -format=json 2>/dev/null")).await).unwrap()
    }

    /// Makes `script` the editor; `$1` is the file.
    fn set_editor(&mut self, script: &str) {
        std::fs::write(self.folder.path().join("editor.sh"), script).unwrap();
        self.variables.push(("EDITOR", "sh -e editor.sh".to_owned()));
    }
}

fn expect(line: &str, (ended, text): (Option<i32>, String), code: i32, texts: &[&str]) -> String {
    assert_eq!(ended, Some(code), "{line}\n{text}");
    let squeezed = text.split_whitespace().collect::<Vec<_>>().join(" ");
    texts.iter().for_each(|part| assert!(squeezed.contains(part), "{line}\nlacks {part:?}:\n{text}"));
    text
}

/// A cluster, and root's shell at a follower if there is one.
async fn start(nodes: usize) -> (Cluster, Shell) {
    let cluster = Cluster::start(nodes);
    let node = if nodes > 1 { cluster.follower().await } else { 0 };
    let root = Shell::new(&cluster, node, &cluster.root_token);
    (cluster, root)
}

async fn shell_with(cluster: &Cluster, name: &str, policy: &str) -> Shell {
    cluster
        .call(0, "PUT", &format!("sys/policies/acl/{name}"), json!({ "policy": policy }))
        .await
        .expect(204);
    let made = cluster
        .call(0, "POST", "auth/token/create", json!({ "policies": [name], "display_name": name }))
        .await;
    Shell::new(cluster, cluster.follower().await, made.json()["auth"]["client_token"].as_str().unwrap())
}

#[tokio::test]
async fn what_was_deleted_comes_back_unless_it_was_purged() {
    let (cluster, root) = start(3).await;
    for (path, value) in [("f/a", "one"), ("f/a", "two"), ("f/b", "b"), ("g", "g")] {
        cluster.put(0, path, value).await.expect(200);
    }
    root.check("conclave trash retention", 0, &["for 7 days"]).await;
    root.check("conclave trash retention 7d", 0, &["Nothing changed"]).await;
    root.check("conclave trash retention ''", 1, &["give a duration"]).await;
    assert_eq!(root.json("conclave trash list").await["entries"], json!([]));

    let deleted =
        root.check("conclave kv metadata delete secret/f/a", 0, &["conclave trash restore secret/f/a"]).await;
    assert!(!deleted.contains("[y/N]") && !deleted.contains("Warning"), "{deleted}");
    root.check("conclave trash list secret/f", 0, &["secret/f/a secret, 2 versions"]).await;
    root.check("conclave trash restore -dry-run secret/f/a", 0, &["Would restore 1 secret"]).await;
    cluster.put(0, "f/a", "new").await.expect(200);
    root.check("conclave trash restore secret/f/a", 2, &["is in use", "-to"]).await;
    root.check("conclave trash restore -to=secret/f/old secret/f/a", 0, &["Restored 1 secret"]).await;
    assert_eq!(root.run("conclave kv get -version=1 -field=value secret/f/old").await, "one");

    root.check("conclave kv delete -recursive secret/f/", 0, &["kv undelete -recursive secret/f/"]).await;
    assert_eq!(root.json("conclave kv scan -exclude-deleted secret").await, json!(["g"]));
    root.check("conclave kv undelete -recursive secret/f/", 0, &["Restored 3 secrets"]).await;

    root.run("conclave protect secret/f/b").await;
    root.check("conclave protect secret/f/b; conclave protect", 0, &["Nothing changed", "- secret/f/b"])
        .await;
    for line in [
        "kv metadata delete -recursive secret/f",
        "kv destroy -versions=1 secret/f/b",
        "secrets disable secret",
    ] {
        root.check(&format!("conclave {line}"), 2, &["protected from deletion"]).await;
    }
    root.run("conclave unprotect secret/f/b").await;
    root.check(
        "conclave kv metadata delete -recursive secret/f/",
        0,
        &["3 secrets", "trash restore -recursive"],
    )
    .await;

    let outsider =
        shell_with(&cluster, "outsider", r#"path "sys/trash*" { capabilities = ["read", "update"] }"#).await;
    assert_eq!(outsider.json("conclave trash list").await["entries"], json!([]));
    for line in
        ["trash restore secret/f/a", "trash purge secret/f/a", "trash retention 0", "protect secret/g"]
    {
        outsider.check(&format!("conclave {line}"), 2, &["permission denied"]).await;
    }
    root.check("conclave trash purge secret/f/b", 0, &["Purged 1 secret"]).await;
    root.check("conclave trash restore -recursive secret/f/", 0, &["Restored 2 secrets"]).await;
    root.run("conclave kv metadata delete -purge secret/f/a").await;
    root.check("conclave trash restore secret/f/a", 2, &["the trash has nothing"]).await;
    root.check("conclave kv delete -purge secret/g", 1, &["kv metadata delete -purge"]).await;

    root.check("conclave secrets disable secret", 0, &["conclave trash restore secret/"]).await;
    root.check("conclave trash restore secret/", 0, &["Restored 1 mount"]).await;
    assert_eq!(cluster.get(1, "g").await.as_deref(), Some("g"));
}

#[tokio::test]
async fn a_person_is_asked_first_and_told_how_much() {
    let (cluster, root) = start(1).await;
    for path in ["f/a", "f/a", "f/b"] {
        cluster.put(0, path, "x").await.expect(200);
    }
    root.run("conclave auth enable userpass; conclave write auth/userpass/users/ann password=pw").await;
    root.run("conclave login -no-store -method=userpass username=ann password=pw").await;
    root.run("conclave operator snapshot save backup.snap").await;
    for (line, question) in [
        (
            "secrets disable secret",
            "Disable secret/ with 2 secrets? It can be restored from the trash for 7 days.",
        ),
        ("auth disable userpass", "with 1 user, and revoke 1 token"),
        ("kv metadata delete -purge secret/f/a", "with 2 versions? This cannot be undone."),
        ("kv metadata delete -recursive secret/f/", "Delete 2 secrets in secret/f/?"),
        ("kv delete -recursive secret/f/", "newest version of 2 secrets"),
        ("kv destroy -versions=1,2 secret/f/a", "Destroy 2 versions"),
        ("operator snapshot restore backup.snap", "Replace all secrets"),
    ] {
        root.check_at_terminal(&format!("conclave {line}"), "\n", 1, &[question, "Cancelled"]).await;
    }
    root.check_at_terminal("conclave kv get secret/f/a", "", 0, &["created_by root", "value x"]).await;
    root.check_at_terminal("conclave kv metadata delete secret/f/a", "y\n", 0, &["[y/N]", "Success"]).await;
    root.check_at_terminal("conclave trash purge secret/f/a", "no\n", 1, &["Purge 1 secret"]).await;
    let unasked = root.check_at_terminal("conclave trash purge -yes secret/f/a", "", 0, &["Purged 1"]).await;
    assert!(!unasked.contains("[y/N]"), "{unasked}");

    let hostile = json!({ "data": { "stripe\u{1b}[2J": "\u{1b}]0;title\u{7}" } });
    cluster.call(0, "POST", "secret/data/f/b", hostile).await.expect(200);
    for line in ["kv get secret/f/b", "kv search stripe", "kv diff -show-values secret/f/b"] {
        let shown = root.check_at_terminal(&format!("conclave {line}"), "", 0, &[r"stripe\u{1b}[2J"]).await;
        assert!(!shown.contains("\u{1b}[2J") && !shown.contains("\u{1b}]"), "{line}");
    }
}

#[tokio::test]
async fn daily_questions_take_one_command() {
    let (cluster, root) = start(3).await;
    root.run("conclave audit enable file file_path=audit.log").await;
    let policy = r#"
        path "secret/data/team/*" { capabilities = ["create", "update", "read"] }
        path "secret/metadata/team/*" { capabilities = ["list"] }
        path "sys/secrets/*" { capabilities = ["read", "update"] }"#;
    let ann = shell_with(&cluster, "ann", policy).await;
    root.run(
        "conclave kv put secret/team/stripe key=sk_live_canary1 same=x; conclave kv put secret/hr/stripe a=b",
    )
    .await;
    ann.run(
        "conclave kv get secret/team/stripe; conclave kv put secret/team/stripe key=sk_live_canary2 same=x",
    )
    .await;

    root.check("conclave kv search STRIPE", 0, &["secret/hr/stripe name", "secret/team/stripe name"]).await;
    for line in ["conclave kv search stripe", "conclave kv report"] {
        assert!(!ann.check(line, 0, &["secret/team/stripe"]).await.contains("hr/"), "{line}");
    }
    assert_eq!(root.json("conclave kv report -older-than=90d").await["secrets"], json!([]));
    root.check("conclave kv metadata get secret/team/stripe", 0, &["created_by token-ann"]).await;
    let hidden =
        root.check("conclave kv diff secret/team/stripe", 0, &["(version 2, by token-ann) ~ key"]).await;
    assert!(!hidden.contains("canary") && !hidden.contains("same"), "{hidden}");
    let values = [r#"- key: "sk_live_canary2" + key: "sk_live_canary1""#];
    root.check("conclave kv diff -show-values -versions=2,1 secret/team/stripe", 0, &values).await;
    ann.check("conclave kv diff secret/team/stripe secret/hr/stripe", 2, &["permission denied"]).await;

    let found = root.json("echo sk_live_canary1 | conclave kv find-value").await;
    assert_eq!(
        found["versions"],
        json!([{ "path": "secret/team/stripe", "version": 1, "fields": ["key"], "state": "older" }])
    );
    let readers = found["readers"].as_array().unwrap();
    assert!(readers.iter().any(|reader| reader["who"] == "token-ann"), "{found}");
    assert!(readers.iter().all(|reader| reader["version"] == 1), "{found}");
    ann.check("echo sk_live_canary1 | conclave kv find-value", 2, &["permission denied"]).await;
    assert!(
        !root
            .check("conclave kv find-value sk_live_canary1", 1, &["standard input"])
            .await
            .contains("canary")
    );

    ann.check("conclave kv cp secret/hr/stripe secret/team/mine", 2, &["permission denied"]).await;
    ann.check("conclave kv mv secret/team/stripe secret/team/mine", 2, &["needs delete"]).await;
    root.run("conclave secrets enable -path=prod kv-v2").await;
    root.check(
        "conclave kv cp -recursive -dry-run secret/team prod",
        0,
        &["Would copy 1 secret", "prod/stripe"],
    )
    .await;
    root.check("conclave kv cp -recursive secret/team prod", 0, &["Copied 1 secret"]).await;
    root.check("conclave kv cp -recursive secret/team prod", 0, &["Nothing was copied"]).await;
    root.check("conclave kv diff secret/team/ prod/", 0, &["No differences"]).await;
    root.check("conclave kv mv -recursive secret/team secret/team/old", 2, &["into itself"]).await;
    root.check("conclave kv mv -mount=secret team/stripe hr/", 2, &["secret/hr/stripe exists already"]).await;
}

#[tokio::test]
async fn an_edit_leaves_no_file_and_overwrites_no_other_writer() {
    let (cluster, mut root) = start(1).await;
    cluster.put(0, "a", "one").await.expect(200);
    let notes = r#"dirname "$1" >> folders; stat -f -c %T "$1" > kind; stat -c %a "$(dirname "$1")" >> kind; touch "$1.swp";"#;
    for (script, code, text) in [
        (r#"sed -i s/one/two/ "$1""#, 0, "version 2"),
        ("true", 0, "Nothing was written"),
        (r#"echo '{}' > "$1""#, 0, "Nothing was written"),
        (r#"echo '{"a": canary}' > "$1""#, 1, "not a JSON object"),
        (r#"sed -i s/two/lost/ "$1"; exit 3"#, 1, "nothing was written"),
        (r#"sed -i s/two/lost/ "$1"; kill $PPID; exec sleep 30"#, 1, "Interrupted"),
        (
            r#"sed -i s/two/lost/ "$1"; conclave kv put secret/a value=three"#,
            2,
            "changed while you edited it",
        ),
    ] {
        root.set_editor(&format!("{notes}{script}"));
        assert!(!root.check("conclave kv edit secret/a", code, &[text]).await.contains("canary"));
    }
    assert_eq!(cluster.get(0, "a").await.as_deref(), Some("three"));
    assert_eq!(root.run("cat kind").await, "tmpfs\n700\n");
    assert!(root.run("cat folders").await.lines().all(|folder| !std::path::Path::new(folder).exists()));

    root.set_editor(
        r#"test -e again || { touch again; sed -i s/three/four/ "$1"; conclave kv patch secret/a other=x; }"#,
    );
    root.check_at_terminal("conclave kv edit secret/a", "y\n", 0, &["Edit again?"]).await;
    assert_eq!(
        root.json("conclave kv get -field=data secret/a").await,
        json!({ "value": "four", "other": "x" })
    );

    root.set_editor(r#"grep -q '"plain"' "$1"; sed -i s/plain/edited/ "$1""#);
    root.run("conclave secrets enable transit; conclave write -f transit/keys/k; conclave secrets enable -path=v1 kv-v1").await;
    root.run("conclave kv put -encrypt=k secret/e value=plain; conclave kv put v1/a value=plain").await;
    for path in ["secret/e", "v1/a"] {
        root.run(&format!("conclave kv edit {path}")).await;
        assert_eq!(root.run(&format!("conclave kv get -field=value {path}")).await, "edited");
    }
    assert_eq!(cluster.get(0, "e").await, None, "it is stored encrypted again");
}

#[tokio::test]
async fn a_move_loses_nothing_when_the_leader_dies() {
    let (mut cluster, root) = start(3).await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    for number in 0..40 {
        cluster.put(leader, &format!("seed/{number}"), &number.to_string()).await.expect(200);
    }
    for copy in 0..30 {
        let request = json!({ "to": format!("secret/from/{copy}"), "recursive": true });
        cluster.call(leader, "POST", "sys/secrets/copy/secret/seed", request).await.expect(200);
    }
    let all = root.json("conclave kv scan secret/from").await;
    let line = "conclave kv mv -recursive secret/from secret/to";
    let kill = async {
        let has_begun = async || {
            cluster.call(leader, "GET", "secret/metadata/to?list=true", Value::Null).await.status == 200
        };
        eventually("the first batch", has_begun).await;
        cluster.kill(leader).await;
    };
    let program = ["sh", "-ec", line];
    let ((code, text), ()) = tokio::join!(root.spawn(&program, ""), kill);
    if code != Some(0) {
        assert!(text.contains("the same command does the rest"), "{text}");
        root.spawn(&program, "").await;
    }
    assert_eq!(root.json("conclave kv scan secret/to").await, all);
    assert_eq!(root.json("conclave kv scan secret/from").await, json!([]));
    assert_eq!(cluster.get(follower, "to/29/39").await.as_deref(), Some("39"));
}

#[tokio::test]
async fn a_part_of_a_backup_overwrites_nothing() {
    let (cluster, root) = start(3).await;
    for (path, value) in [("f/a", "one"), ("f/a", "two"), ("f/b", "b")] {
        cluster.put(0, path, value).await.expect(200);
    }
    root.run("conclave operator snapshot save own.snap; head -c 600 own.snap > cut.snap").await;
    root.run("conclave kv metadata delete secret/f/a; conclave kv put secret/f/b value=newer").await;
    let other = Cluster::start(1);
    let foreign = root.folder.path().join("foreign.snap");
    Shell::new(&other, 0, &other.root_token)
        .run(&format!("conclave operator snapshot save {}", foreign.display()))
        .await;
    for (arguments, code, text) in [
        ("-dry-run own.snap", 0, "Would restore the snapshot"),
        ("-only= own.snap", 1, "the path is empty"),
        ("-only=secret/f/a cut.snap", 2, "status 400"),
        ("-only=secret/f/a foreign.snap", 2, "keys do not open it"),
        ("-only=secret/none own.snap", 2, "the backup has no secret"),
        ("-only=secret/f own.snap", 2, "secret/f/b exists already"),
        ("-only=secret/f/a -dry-run own.snap", 0, "Would restore 1 secret with 2 versions"),
        ("-only=secret/f/a own.snap", 0, "Restored 1 secret with 2 versions"),
        ("-only=secret/f/a own.snap", 0, "Nothing to restore"),
        ("-only=secret/f -to=secret/old own.snap", 0, "Restored 2 secrets with 3 versions at: secret/old"),
    ] {
        root.check(&format!("conclave operator snapshot restore {arguments}"), code, &[text]).await;
    }
    for (path, value) in [("f/a", "two"), ("f/b", "newer"), ("old/b", "b")] {
        assert_eq!(cluster.get(2, path).await.as_deref(), Some(value));
    }
}

#[tokio::test]
async fn neither_settings_nor_moves_nor_the_trash_undo_a_safeguard() {
    let cluster = Cluster::start(1);
    let shell = Shell::new(&cluster, 0, &cluster.root_token);
    shell.run("conclave audit enable file file_path=audit.log").await;

    shell.run("conclave kv put secret/kept/a v=1; conclave protect secret/kept").await;
    for tightening in [
        "kv metadata put -max-versions=1 secret/kept/a",
        "kv metadata put -delete-version-after=1s secret/kept/a",
        "write secret/config max_versions=1",
        "write secret/config delete_version_after=1s",
    ] {
        shell.check(&format!("conclave {tightening}"), 2, &["protected from deletion"]).await;
    }
    shell.run("conclave kv metadata put -max-versions=20 secret/kept/a").await;

    let setup = r#"
        echo 'path "secret/data/pay/*" { capabilities = ["read"] }
              path "auth/token/create-orphan" { capabilities = ["update"] }' | conclave policy write pay -
        conclave kv put secret/pay/key v=leaked-value
        conclave auth enable userpass
        conclave write auth/userpass/users/carl password=pw policies=pay
        carl=$(conclave write -field=token auth/userpass/login/carl password=pw)
        CONCLAVE_TOKEN=$carl conclave kv get secret/pay/key
        CONCLAVE_TOKEN=$carl conclave write -f auth/token/create-orphan
        conclave kv mv secret/pay/key secret/billing/key
        conclave auth disable userpass"#;
    shell.run(setup).await;
    shell
        .check("echo leaked-value | conclave kv find-value", 0, &["secret/billing/key", "userpass-carl"])
        .await;
    shell
        .check(
            "conclave audit query secret/billing/",
            0,
            &["userpass-carl", "sys/secrets/move/secret/pay/key"],
        )
        .await;
    shell
        .check(
            "conclave identity offboard carl",
            0,
            &["moved to secret/billing/key", "auth/token/create-orphan"],
        )
        .await;
    shell.run("conclave trash restore auth/userpass/").await;
    shell
        .check("conclave write auth/userpass/login/carl password=pw", 2, &["invalid username or password"])
        .await;

    let odd = "'secret/a $(touch ran);b'";
    let said = shell.run(&format!("conclave kv put {odd} v=1; conclave kv metadata delete {odd}")).await;
    let hint =
        said.lines().find_map(|line| line.find("conclave trash restore").map(|at| &line[at..])).unwrap();
    shell.run(&format!("{hint}; test ! -e ran; conclave kv get {odd}")).await;

    shell
        .run("conclave secrets enable -path=brief kv-v2; conclave write brief/config delete_version_after=2m")
        .await;
    shell
        .check("conclave kv mv -dry-run secret/billing/key brief/key", 0, &["deletes versions after 2m"])
        .await;
}
