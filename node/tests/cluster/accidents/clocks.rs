//! All clocks are far ahead at a start: by mistake, or after a long outage.

use super::*;
use crate::leases::bent;

async fn restart_all(cluster: &mut Cluster, offset: &str) {
    let nodes = 0..cluster.nodes.len();
    for node in nodes.clone() {
        cluster.stop(node).await;
    }
    let environment = bent(offset);
    let environment: Vec<_> = environment.iter().map(|(name, value)| (*name, value.as_str())).collect();
    nodes.clone().for_each(|node| cluster.restart_in(node, &environment));
    for node in nodes {
        unseal(cluster, node).await;
    }
}

fn token(shell: &Shell, flags: &str) -> String {
    shell
        .run(&format!("conclave token create -policy=default -field=token {flags} 2>/dev/null"), 0)
        .trim()
        .to_owned()
}

/// The seconds that it has left; `None`: it is refused.
async fn ttl(cluster: &Cluster, token: &str) -> Option<u64> {
    cluster.call_as(0, token, "GET", "auth/token/lookup-self", Value::Null).await.json()["data"]["ttl"]
        .as_u64()
}

async fn days_ahead(cluster: &Cluster) -> i64 {
    let written = cluster.put(0, "now", "x").await.expect(200).json();
    let time: jiff::Timestamp = written["data"]["created_time"].as_str().unwrap().parse().unwrap();
    (time.as_second() - jiff::Timestamp::now().as_second() + 600).div_euclid(86_400)
}

#[tokio::test]
async fn a_year_by_mistake_purges_nothing_revives_nothing_and_lengthens_nothing() {
    for nodes in [1, 3] {
        let mut cluster = Cluster::start(nodes);
        let shell = shell(&cluster, 0);
        shell.run("conclave kv put secret/trashed a=b && conclave kv metadata delete secret/trashed", 0);
        shell.run("conclave kv put secret/deleted a=b && conclave pki init example.com", 0);
        let serial =
            shell.run("conclave write -field=serial_number pki/issue/default common_name=a.example.com", 0);
        shell.run(
            "conclave auth enable approle && conclave write auth/approle/role/r role_id=r secret_id_ttl=720h",
            0,
        );
        shell.run("conclave write auth/approle/role/r/custom-secret-id secret_id=s", 0);
        let log_in = "conclave write auth/approle/login role_id=r secret_id=s";
        let [kept, batch, revoked] =
            ["-ttl=720h", "-ttl=720h -type=batch", "-ttl=720h"].map(|flags| token(&shell, flags));

        restart_all(&mut cluster, "+365d").await;
        assert_eq!((ttl(&cluster, &kept).await, ttl(&cluster, &batch).await), (None, None));
        shell.run(log_in, 2);
        shell.run(&format!("conclave token revoke {revoked} && conclave kv delete secret/deleted"), 0);
        shell.run(&format!("conclave write pki/revoke serial_number={serial}"), 0);
        assert!(
            shell.finding("clock-jump").await["problem"].as_str().unwrap().contains("are 365 days ahead")
        );
        let meanwhile = token(&shell, "-ttl=1h");
        assert!(ttl(&cluster, &meanwhile).await.is_some());
        eventually("the certificate is renewed", async || {
            let pem =
                std::fs::read_to_string(cluster.nodes[0].data_dir.join("tls/node.pem")).unwrap_or_default();
            let in_a_year = std::time::SystemTime::now() + std::time::Duration::from_secs(365 * 86_400);
            conclave_server::certificates::validity_of(&pem).is_ok_and(|(_, until)| until > in_a_year)
        })
        .await;

        restart_all(&mut cluster, "+0d").await;
        assert_eq!(days_ahead(&cluster).await, 0);
        assert!(ttl(&cluster, &kept).await.is_some() && ttl(&cluster, &batch).await.is_some());
        assert!(matches!(ttl(&cluster, &meanwhile).await, Some(3_000..=3_600)));
        assert_eq!((ttl(&cluster, &revoked).await, cluster.get(0, "deleted").await), (None, None));
        shell.run(log_in, 0);
        shell.run("conclave trash restore secret/trashed", 0);
        assert_ne!(
            shell.run(&format!("conclave read -field=revocation_time pki/cert/{serial}"), 0).trim(),
            "0"
        );
        shell.run(shell.finding("clock-jump").await["commands"][0].as_str().unwrap(), 0);
        shell.wait_until_gone("clock-jump").await;
    }
}

#[tokio::test]
async fn a_weekend_off_needs_no_operator_and_a_month_needs_one_command() {
    let mut cluster = Cluster::start(1);
    let shell = shell(&cluster, 0);
    let expiring = token(&shell, "-ttl=240h");
    restart_all(&mut cluster, "+2d").await;
    assert_eq!(days_ahead(&cluster).await, 2);

    restart_all(&mut cluster, "+40d").await;
    assert_eq!((days_ahead(&cluster).await, ttl(&cluster, &expiring).await), (2, None));
    assert!(shell.run("conclave kv put secret/a b=c", 0).contains("far behind its clocks"));
    shell.run("conclave kv metadata delete secret/a", 0);
    let accepted = shell.run(shell.finding("clock-jump").await["commands"][0].as_str().unwrap(), 0);
    assert!(accepted.contains("moved_seconds"), "{accepted}");
    // On its open connection: the node's next certificate is not valid yet by this test's clock.
    assert_eq!((days_ahead(&cluster).await, ttl(&cluster, &expiring).await), (40, None));
    assert!(cluster.call(0, "POST", "sys/trash/restore/secret/a", json!({})).await.status < 300);
}
