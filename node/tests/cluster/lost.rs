//! Every command of "All nodes are lost" in `node/docs/operating/disaster-recovery.md`, as printed: machines are
//! folders here, and the placeholders (names of hosts, keys, tokens) are filled in.

use std::collections::BTreeMap;
use std::process::{Child, Command, Stdio};

use super::harness::{CONCLAVE, Cluster, eventually, free_port};
use super::snapshot::run;

const PAGE: &str = include_str!("../../docs/operating/disaster-recovery.md");

/// The text from this heading of the page to the next of its level.
pub fn recovery_section(heading: &str) -> &'static str {
    PAGE.split("\n## ").find_map(|section| section.strip_prefix(heading)).expect("the page has the heading")
}

/// One command of the page, and the machine that it is typed at.
struct Typed {
    machine: String,
    line: String,
}

/// All commands, in the order of the page; a line that ends in a backslash goes on in the next.
fn commands() -> Vec<Typed> {
    let mut commands: Vec<Typed> = Vec::new();
    for block in recovery_section("All nodes are lost").split("```console\n").skip(1) {
        let block = block.split("```").next().expect("a split has a first part");
        for line in block.lines() {
            match line.split_once("$ ") {
                Some((machine, line)) if machine.starts_with('n') => {
                    commands.push(Typed { machine: machine.to_owned(), line: line.to_owned() });
                }
                _ => {
                    let open = commands.last_mut().filter(|command| command.line.ends_with('\\'));
                    let open = open.unwrap_or_else(|| panic!("not a command: {line}"));
                    open.line = format!("{}{}", open.line.trim_end_matches('\\'), line.trim_start());
                }
            }
        }
    }
    commands
}

/// The machines, and the reader's notes.
struct Reader {
    folder: tempfile::TempDir,
    /// The page's placeholders, with the text that is typed in their place.
    words: BTreeMap<String, String>,
    /// Ports of each machine, for clients and for nodes.
    ports: BTreeMap<String, (u16, u16)>,
    /// The variables that were set by `export` in each machine's shell.
    exports: BTreeMap<String, String>,
    servers: Vec<Child>,
}

impl Drop for Reader {
    fn drop(&mut self) {
        for server in &mut self.servers {
            drop(server.kill());
            drop(server.wait());
        }
    }
}

impl Reader {
    fn begin() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let (mut words, mut ports) = (BTreeMap::new(), BTreeMap::new());
        for machine in ["n1", "n2"] {
            let (api, cluster) = (free_port(), free_port());
            words.insert(format!("{machine}.example:8200"), format!("127.0.0.1:{api}"));
            words.insert(format!("{machine}.example:8201"), format!("127.0.0.1:{cluster}"));
            ports.insert(machine.to_owned(), (api, cluster));
            std::fs::create_dir(folder.path().join(machine)).unwrap();
        }
        Self { folder, words, ports, exports: BTreeMap::new(), servers: Vec::new() }
    }

    fn shell(&self, typed: &Typed) -> Command {
        let machine = self.folder.path().join(&typed.machine);
        let mut line = typed.line.replace("/var/lib/conclave", &machine.join("data").display().to_string());
        for (word, meant) in &self.words {
            line = line.replace(word, meant);
        }
        let exports = self.exports.get(&typed.machine).cloned().unwrap_or_default();
        let program = std::path::Path::new(CONCLAVE).parent().expect("it is in a folder");
        let path = format!("{}:{}", program.display(), std::env::var("PATH").unwrap_or_default());
        let (api, cluster) = self.ports[&typed.machine];
        let mut shell = Command::new("bash");
        shell
            .args(["-c", &format!("{exports}\n{}{line}", if is_server(typed) { "exec " } else { "" })])
            .current_dir(machine)
            .env("PATH", path)
            .env("CONCLAVE_API_LISTEN", format!("127.0.0.1:{api}"))
            .env("CONCLAVE_CLUSTER_LISTEN", format!("127.0.0.1:{cluster}"))
            .stdin(Stdio::null());
        shell
    }

    /// Runs one command, and notes the keys and tokens that it prints.
    async fn types(&mut self, typed: &Typed) {
        if is_server(typed) {
            let log = std::fs::File::create(self.folder.path().join(&typed.machine).join("log")).unwrap();
            self.servers
                .push(self.shell(typed).stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap());
            let api = self.ports[&typed.machine].0;
            eventually("the server listens", async || {
                tokio::net::TcpStream::connect(("127.0.0.1", api)).await.is_ok()
            })
            .await;
            return;
        }
        let output = self.shell(typed).output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{}$ {}\n{text}{errors}", typed.machine, typed.line);
        if typed.line.starts_with("conclave operator activate") {
            assert!(text.starts_with("Success!") && errors.contains("no backup schedule"), "{text}{errors}");
        }
        if typed.line.starts_with("export ") {
            let mut line = typed.line.replace("/var/lib/conclave", "data");
            for (word, meant) in &self.words {
                line = line.replace(word, meant);
            }
            self.exports.entry(typed.machine.clone()).or_default().push_str(&format!("{line}\n"));
        }
        for (title, word) in [
            ("Unseal Key 1: ", "NEW_KEY"),
            ("Initial Root Token: ", "NEW_ROOT_TOKEN"),
            ("Join token: ", "JOIN_TOKEN"),
        ] {
            if let Some(told) = text.lines().find_map(|line| line.strip_prefix(title)) {
                self.words.insert(word.to_owned(), told.trim().to_owned());
            }
        }
    }
}

fn is_server(typed: &Typed) -> bool {
    typed.line.starts_with("conclave server")
}

#[tokio::test]
async fn each_command_of_the_page_works_as_typed_and_the_cluster_serves_what_was_lost() {
    let mut reader = Reader::begin();
    let (keys, root_token) = {
        let lost = Cluster::start(1);
        lost.put(0, "kept", "1").await.expect(200);
        let backup = reader.folder.path().join("n1/backup.snap");
        run(&lost, 0, &["operator", "snapshot", "save", backup.to_str().unwrap()], 0);
        (lost.unseal_keys.clone(), lost.root_token.clone())
    };
    reader.words.insert("OLD_ROOT_TOKEN".to_owned(), root_token.clone());
    let commands = commands();
    assert!(commands.len() > 8, "the page has commands");
    for typed in &commands {
        let times = if typed.line.contains("OLD_KEY") { keys.len() } else { 1 };
        for key in keys.iter().take(times) {
            reader.words.insert("OLD_KEY".to_owned(), key.clone());
            reader.types(typed).await;
        }
    }
    for machine in ["n1", "n2"] {
        let api = reader.ports[machine].0;
        let data = reader.folder.path().join(machine).join("data");
        eventually("the node serves what was lost", async || {
            let output = Command::new(CONCLAVE)
                .args(["kv", "get", "-field=value", "secret/kept"])
                .env("VAULT_ADDR", format!("https://127.0.0.1:{api}"))
                .env("VAULT_CACERT", data.join("tls/ca.pem"))
                .env("VAULT_TOKEN", &root_token)
                .output()
                .unwrap();
            output.stdout.trim_ascii() == b"1"
        })
        .await;
    }
}
