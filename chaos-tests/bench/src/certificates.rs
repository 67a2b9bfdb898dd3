//! Certificates and OCSP answers a second, beside OpenBao's leader; and what very many stored and revoked ones cost.
//!
//! OCSP is asked about 100 serial numbers, whose signatures Conclave caches, and about 10,000, which are more
//! than it caches.
//!
//! A mount caches 4,096 signatures for a minute. A cached answer is about as fast as a KV read.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use serde_json::{Value, json};
use x509_parser::prelude::{FromDer as _, X509Certificate};

use crate::arguments::Arguments;
use crate::cluster::{Audit, Cluster};
use crate::cores::Cores;
use crate::failover;
use crate::http::Api;
use crate::load::{KEYS, Load, write_script};
use crate::measured::Measured;
use crate::report::{AS_DEPLOYED, NONE, Report, thousands, times};
use crate::say;
use crate::throughput::TURN_SECONDS;

/// The mounts are named by the type of their keys.
const EC: &str = "ec";
const RSA: &str = "rsa";
/// Generating an RSA key takes a good part of a second, so these figures count requests instead of seconds.
const RSA_KEYS: u64 = 40;
const RSA_KEYS_AT_ONCE: u64 = 8;
const AT_ONCE: u64 = 96;
const KILLS: u32 = 5;
/// Serial numbers in one list.
const PAGE: usize = 10_000;
/// The number of revocations whose median time is reported.
const TIMED: usize = 51;

#[derive(Clone, Copy)]
enum Work {
    /// Issues a certificate with its key, by this mount and role.
    Issue(&'static str, &'static str),
    /// Signs a CSR for a P-256 key, by this mount and role.
    Sign(&'static str, &'static str),
    /// Asks OCSP about this many serial numbers in turn.
    Ocsp(u32),
}

const ROWS: [(&str, Work); 7] = [
    ("P-256 certificate and key, stored", Work::Issue(EC, "stored")),
    ("P-256 certificate and key, no_store", Work::Issue(EC, "unstored")),
    ("P-256 certificate for a CSR, stored", Work::Sign(EC, "stored")),
    ("P-256 certificate for a CSR, no_store", Work::Sign(EC, "unstored")),
    ("certificate for a CSR by an RSA-2048 issuer, stored", Work::Sign(RSA, "stored")),
    ("OCSP about 100 certificates", Work::Ocsp(100)),
    ("OCSP about 10,000 certificates", Work::Ocsp(KEYS)),
];

/// Creates the mounts, issuers and roles, and returns an application's token.
async fn prepare(root: &Api) -> anyhow::Result<String> {
    for mount in [EC, RSA] {
        let kind = json!({"type": "pki", "config": {"max_lease_ttl": "8760h"}});
        root.put(&format!("sys/mounts/{mount}"), &kind).await?;
        let subject = json!({"common_name": "Bench", "key_type": mount, "ttl": "8760h"});
        root.put(&format!("{mount}/root/generate/internal"), &subject).await?;
        for (name, no_store) in [("stored", false), ("unstored", true)] {
            let role = json!({
                "allowed_domains": "example.com", "allow_subdomains": true, "key_type": "any", "ttl": "72h", "no_store": no_store,
            });
            root.put(&format!("{mount}/roles/{name}"), &role).await?;
        }
    }

    let policy =
        ["issue", "sign"].map(|verb| format!("path \"+/{verb}/*\" {{ capabilities = [\"update\"] }}\n"));
    root.put("sys/policies/acl/certificates", &json!({ "policy": policy.concat() })).await?;
    let made =
        root.put("auth/token/create", &json!({"policies": ["certificates"], "ttl": "24h"})).await?.json()?;
    made["auth"]["client_token"].as_str().map(str::to_owned).context("no token in the answer")
}

fn order(key_type: &str) -> Value {
    json!({"common_name": "a.example.com", "key_type": key_type})
}

fn csr() -> anyhow::Result<Value> {
    let mut names = rcgen::CertificateParams::new(["a.example.com".to_owned()])?;
    names.distinguished_name.push(rcgen::DnType::CommonName, "a.example.com");
    Ok(
        json!({ "csr": names.serialize_request(&rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?)?.pem()? }),
    )
}

/// Returns an OCSP request without the last two bytes of its serial number.
async fn question(api: &Api) -> anyhow::Result<Vec<u8>> {
    let der = api.get(&format!("{EC}/ca")).await?.body;
    let (_, issuer) = X509Certificate::from_der(&der)?;
    let element = |tag: u8, content: &[u8]| [&[tag, content.len() as u8], content].concat();
    let parts = [issuer.subject().as_raw(), &issuer.public_key().subject_public_key.data];
    let hashes = parts.map(|part| element(4, digest(&SHA1_FOR_LEGACY_USE_ONLY, part).as_ref())).concat();
    let id = [b"\x30\x09\x06\x05\x2b\x0e\x03\x02\x1a\x05\x00", &hashes[..], &element(2, &[1; 20])].concat();
    let request = (0..5).fold(id, |inner, _| element(0x30, &inner));
    Ok(request[..request.len() - 2].to_vec())
}

impl Work {
    async fn script(self, folder: &Path, api: &Api) -> anyhow::Result<PathBuf> {
        let (path, body) = match self {
            Self::Issue(mount, role) => (format!("{mount}/issue/{role}"), order(mount)),
            Self::Sign(mount, role) => (format!("{mount}/sign/{role}"), csr()?),
            Self::Ocsp(distinct) => {
                let bytes: Vec<String> = question(api).await?.iter().map(u8::to_string).collect();
                let request = format!(
                    "wrk.format('POST', '/v1/{EC}/ocsp', {{['Content-Type'] = 'application/ocsp-request'}}, \
                     string.char({}, math.floor(n / 256), n % 256))",
                    bytes.join(", ")
                );
                return write_script(folder, distinct, &request);
            }
        };

        let answer = api.put(&path, &body).await?.json()?;
        anyhow::ensure!(answer["data"]["certificate"].is_string(), "{path}: no certificate in the answer");
        write_script(folder, 1, &format!("wrk.format('POST', '/v1/{path}', nil, [[{body}]])"))
    }
}

pub async fn measure(arguments: &Arguments, report: &mut Report) -> anyhow::Result<()> {
    let (clusters, cores) = (Cluster::both_as_deployed(arguments).await?, Cores::divide(true)?);
    let (connections, mut systems) = (arguments.first_connections(), Vec::new());
    for cluster in &clusters {
        let leader = cluster.leader().await?;
        systems.push((leader, prepare(&cluster.api(leader)).await.context(cluster.name)?));
    }

    for (title, work) in ROWS {
        let (folders, mut scripts) = ([tempfile::tempdir()?, tempfile::tempdir()?], Vec::new());
        for ((cluster, (leader, token)), folder) in clusters.iter().zip(&systems).zip(&folders) {
            scripts.push(
                work.script(folder.path(), &cluster.api(*leader).with_token(token)).await.context(title)?,
            );
        }

        for (place, after_leader) in [("the leader", 0), ("a follower, beside OpenBao's leader", 1)] {
            let load = |number: usize| {
                let (nodes, (leader, token)) = (&clusters[number].nodes, &systems[number]);
                let node = if number == 0 { (leader + after_leader) % nodes.len() } else { *leader };
                let (address, script) = (nodes[node].address.clone(), scripts[number].clone());
                Ok(Load { address, token: token.clone(), script, connections, seconds: TURN_SECONDS, cores })
            };
            let measured = Measured::in_turns(clusters.len(), arguments.short_turns(), load).await?;
            say(format_args!("{title} at {place}: {:.1}x", measured.ratio(0, 1)));
            report.rate(
                &format!("{connections} connections, {AS_DEPLOYED}: {title} at {place}, /s"),
                &measured,
                NONE,
            );
        }
    }

    let mut figures = Vec::new();
    for (cluster, (leader, _)) in clusters.iter().zip(&systems) {
        cluster.expect_leader(*leader).await?;
        let (api, began) = (cluster.api(*leader), Instant::now());
        let keys =
            api.many(RSA_KEYS_AT_ONCE, RSA_KEYS, |_| (format!("{RSA}/issue/stored"), Some(order(RSA))));
        let ((), longest) = api.longest_read(&format!("{EC}/roles/stored"), keys).await?;
        figures.push((RSA_KEYS as f64 / began.elapsed().as_secs_f64(), longest));
    }

    let [ours, theirs] = [0, 1].map(|system| format!("{:.1}", figures[system].0));
    let figure =
        format!("{RSA_KEYS_AT_ONCE} connections, {AS_DEPLOYED}: RSA-2048 certificate and key at the leader");
    report.row([&format!("{figure}, /s"), &ours, &theirs, &times(figures[0].0 / figures[1].0), NONE]);
    let [ours, theirs] = [0, 1].map(|system| milliseconds(figures[system].1));
    report.row([&format!("{figure}: the longest read meanwhile"), &ours, &theirs, NONE, NONE]);
    clusters.into_iter().for_each(Cluster::stop);
    Ok(())
}

/// Measures restarts, takeovers and revocations, without and with very many certificates.
pub async fn measure_many(arguments: &Arguments, report: &mut Report) -> anyhow::Result<()> {
    let mut cluster = Cluster::conclave(&arguments.conclave, Audit::Off).await?;
    prepare(&cluster.api(cluster.leader().await?)).await?;
    for count in [0, arguments.certificates] {
        say(format_args!("Conclave: issuing {count} certificates"));
        let (leader, of) =
            (cluster.leader().await?, format!("{} stored certificates", thousands(count as f64)));
        cluster.put_many(leader, AT_ONCE, count, |_| (format!("{EC}/issue/stored"), order(EC))).await?;

        let follower = (cluster.leader().await? + 1) % cluster.nodes.len();
        cluster.serves(follower).await?;
        cluster.nodes[follower].process.kill();
        let began = Instant::now();
        cluster.bring_back(follower).await?;
        let start = milliseconds(began.elapsed());
        report.row([&format!("{of}: killed node started until it serves"), &start, NONE, NONE, NONE]);
        report.takeover(&of, &failover::kill_repeatedly(&mut cluster, KILLS).await?);
    }

    let api = cluster.api(cluster.leader().await?);
    for count in [0, arguments.certificates / 10] {
        revoke_first(&api, count).await?;
        let (answered, listed) = time_revocations(&api).await?;
        let of = format!("{} revoked certificates: one more revocation", thousands(count as f64));
        report.row([&format!("{of}, median"), &milliseconds(answered), NONE, NONE, NONE]);
        report.row([
            &format!("{of}, until a client has it in the CRL, median"),
            &milliseconds(listed),
            NONE,
            NONE,
            NONE,
        ]);
    }
    cluster.stop();
    Ok(())
}

async fn revoke_first(api: &Api, count: u64) -> anyhow::Result<()> {
    if count == 0 {
        return Ok(());
    }
    say(format_args!("Conclave: revoking {count} certificates"));
    // The issuer's own certificate is listed too, and must not be revoked.
    let issuers = api.get(&format!("{EC}/issuers?list=true")).await?.json()?["data"]["key_info"].to_string();
    let mut serials: Vec<String> = Vec::new();
    while (serials.len() as u64) < count {
        let after = serials.last().map_or("", String::as_str);
        let listed = api.get(&format!("{EC}/certs?list=true&limit={PAGE}&after={after}")).await?.json()?;
        let page: Vec<String> = serde_json::from_value(listed["data"]["keys"].clone())?;
        serials.extend(page.into_iter().filter(|serial| !issuers.contains(serial)));
    }

    let serials = std::sync::Arc::new(serials);
    let revoke =
        move |number| (format!("{EC}/revoke"), Some(json!({ "serial_number": serials[number as usize] })));
    api.many(AT_ONCE, count, revoke).await
}

/// Returns the median times from a revocation's request until its answer, and until the CRL lists it.
async fn time_revocations(api: &Api) -> anyhow::Result<(Duration, Duration)> {
    let (mut answered, mut listed) = (Vec::new(), Vec::new());
    for _ in 0..TIMED {
        let issued = api.put(&format!("{EC}/issue/stored"), &order(EC)).await?.json()?;
        let serial = issued["data"]["serial_number"].as_str().context("no serial number in the answer")?;
        let digits =
            serial.split(':').map(|byte| u8::from_str_radix(byte, 16)).collect::<Result<Vec<_>, _>>()?;

        let began = Instant::now();
        api.put(&format!("{EC}/revoke"), &json!({ "serial_number": serial })).await?;
        answered.push(began.elapsed());
        while !api
            .get(&format!("{EC}/crl"))
            .await?
            .body
            .windows(digits.len())
            .rev()
            .any(|part| part == digits)
        {
            anyhow::ensure!(began.elapsed() < Duration::from_secs(60), "a revocation does not reach the CRL");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        listed.push(began.elapsed());
    }

    answered.sort_unstable();
    listed.sort_unstable();
    Ok((answered[TIMED / 2], listed[TIMED / 2]))
}

fn milliseconds(time: Duration) -> String {
    format!("{:.1} ms", time.as_secs_f64() * 1_000.0)
}
