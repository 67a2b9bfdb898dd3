//! The files of `deploy/load-balancer`, in a real HAProxy and a real nginx, while a node dies.

use std::path::Path;
use std::process::{Child, Command, Stdio};

use reqwest::Client;
use serde_json::{Value, json};

use super::doctor::Shell;
use super::harness::{Cluster, eventually, free_port};
use super::suite::{Suite, installed};

/// A load balancer that ends with the test.
struct Balancer {
    process: Child,
    url: String,
    client: Client,
}

impl Drop for Balancer {
    fn drop(&mut self) {
        // Killed, nginx would leave its worker behind.
        let process = rustix::process::Pid::from_child(&self.process);
        let _ended_or_not = rustix::process::kill_process(process, rustix::process::Signal::TERM);
        drop(self.process.wait());
    }
}

impl Balancer {
    /// `file`: one of those that users take, with this cluster's addresses in the place of their examples.
    fn start(cluster: &Cluster, file: &str, run: impl Fn(&Path, &str) -> Command) -> Self {
        let folder = cluster.dir.path();
        let port = free_port();
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let params = rcgen::CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
        let (certificate, key) = (params.self_signed(&key).unwrap().pem(), key.serialize_pem());
        std::fs::write(folder.join("conclave.pem"), format!("{certificate}{key}")).unwrap();
        std::fs::write(folder.join("conclave.key"), key).unwrap();
        std::fs::copy(cluster.ca_cert(), folder.join("conclave-ca.pem")).unwrap();
        let files = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().join("deploy/load-balancer");
        let mut text = std::fs::read_to_string(files.join(file)).unwrap();
        for node in &cluster.nodes {
            let example = format!("{}.example:8200", node.id);
            assert!(text.contains(&example), "{file} names {example}");
            text = text.replace(&example, node.api_addr.trim_start_matches("https://"));
        }
        let here = folder.to_str().unwrap();
        let text = text
            .replace("/etc/haproxy/", &format!("{here}/"))
            .replace("/etc/nginx/", &format!("{here}/"))
            .replace("bind :8200", &format!("bind 127.0.0.1:{port}"))
            .replace("listen 8200", &format!("listen 127.0.0.1:{port}"));
        std::fs::write(folder.join(file), &text).unwrap();
        let process = run(folder, file)
            .env("LD_LIBRARY_PATH", installed("venv/lib"))
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("the setup has unpacked it");
        let trusted = reqwest::Certificate::from_pem(certificate.as_bytes()).unwrap();
        drop(rustls::crypto::aws_lc_rs::default_provider().install_default());
        let client = Client::builder().http1_only().tls_certs_only([trusted]).build().unwrap();
        Self { process, url: format!("https://localhost:{port}"), client }
    }

    async fn ask(&self, cluster: &Cluster, method: &str, path: &str, body: Value) -> Option<u16> {
        let request = self.client.request(method.parse().unwrap(), format!("{}/v1/{path}", self.url));
        let request = request.header("X-Vault-Token", &cluster.root_token).body(body.to_string());
        Some(request.send().await.ok()?.status().as_u16())
    }

    /// Checks what the other methods, Azure's challenge and a WebSocket need. `secret/lb0` must exist.
    async fn check_all_apis(&self, cluster: &Cluster) {
        for (method, path, status) in
            [("LIST", "metadata/", 200), ("SCAN", "metadata/", 200), ("DELETE", "data/lb0", 204)]
        {
            assert_eq!(
                self.ask(cluster, method, &format!("secret/{path}"), json!({})).await,
                Some(status),
                "{method}"
            );
        }

        let challenge =
            self.client.get(format!("{}/secrets/lb1?api-version=7.4", self.url)).send().await.unwrap();
        let challenge = challenge.headers()["www-authenticate"].to_str().unwrap();
        assert!(challenge.contains(&self.url), "{challenge}");

        let mut socket = self.client.get(format!("{}/v1/sys/events/subscribe/kv*?json=true", self.url));
        for (name, value) in [
            ("X-Vault-Token", cluster.root_token.as_str()),
            ("Connection", "Upgrade"),
            ("Upgrade", "websocket"),
            ("Sec-WebSocket-Version", "13"),
            ("Sec-WebSocket-Key", "AAAAAAAAAAAAAAAAAAAAAA=="),
        ] {
            socket = socket.header(name, value);
        }
        assert_eq!(socket.send().await.unwrap().status(), 101);
    }
}

async fn goes_on_without_a_node(file: &str, run: impl Fn(&Path, &str) -> Command) {
    if Suite::External.is_skipped() {
        return;
    }
    let trusted = ("CONCLAVE_TRUSTED_PROXIES", "127.0.0.0/8");
    let mut cluster = Cluster::start_with(3, &[trusted, ("CONCLAVE_AUDIT_FILE", "audit.log")]);
    let balancer = Balancer::start(&cluster, file, run);
    let write = async |balancer: &Balancer, cluster: &Cluster, number: u32| {
        let body = json!({ "data": { "n": number } });
        balancer.ask(cluster, "PUT", &format!("secret/data/lb{number}"), body).await
    };
    eventually("the load balancer answers", async || write(&balancer, &cluster, 0).await == Some(200)).await;
    let asked = |cluster: &Cluster| {
        let logs = cluster.nodes.iter().map(|node| node.data_dir.join("audit/audit.log"));
        logs.filter(|log| std::fs::read_to_string(log).is_ok_and(|text| text.contains("data/lb"))).count()
    };
    for number in 0..30 {
        assert_eq!(write(&balancer, &cluster, number).await, Some(200));
    }
    assert_eq!(asked(&cluster), 3, "{file}: each node has its part");

    balancer.check_all_apis(&cluster).await;

    let shell = Shell::at(&cluster, 0, &cluster.root_token);
    let refusal = shell.run(&format!("conclave leave -tls-skip-verify -address={}", balancer.url), 1);
    assert!(refusal.contains("is a load balancer"), "{file}: {refusal}");

    let leader = cluster.leader().await;
    cluster.kill(leader).await;
    for number in 0..30 {
        assert_eq!(write(&balancer, &cluster, number).await, Some(200), "{file}: after the leader's death");
        let read = balancer.ask(&cluster, "GET", &format!("secret/data/lb{number}"), Value::Null).await;
        assert_eq!(read, Some(200), "{file}");
    }
}

#[tokio::test]
async fn clients_behind_haproxy_lose_nothing_when_the_leader_dies() {
    goes_on_without_a_node("haproxy.cfg", |folder, file| {
        let mut command = Command::new(installed("venv/bin/haproxy"));
        command.arg("-f").arg(folder.join(file));
        command
    })
    .await;
}

#[tokio::test]
async fn clients_behind_nginx_lose_nothing_when_the_leader_dies() {
    goes_on_without_a_node("nginx.conf", |folder, file| {
        let here = folder.display();
        let paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|name| format!("{name}_temp_path {here}/{name};"));
        let main = format!(
            "daemon off; pid {here}/nginx.pid; error_log {here}/nginx.log; events {{}}\nhttp {{ access_log off; {}\ninclude \
             {here}/{file}; }}",
            paths.join(" ")
        );
        std::fs::write(folder.join("main.conf"), main).unwrap();
        let mut command = Command::new(installed("venv/bin/nginx"));
        command.arg("-e").arg(folder.join("nginx.log")).arg("-c").arg(folder.join("main.conf"));
        command
    })
    .await;
}
