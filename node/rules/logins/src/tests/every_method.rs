//! Tests that hold for the logins of every method. `way_in` must know how to log in by a new
//! method.

use bytes::Bytes;
use conclave_access::policy::testing::SPELLINGS_OF_ROOT;
use conclave_access::token::Method;
use conclave_kernel::Error;
use conclave_keys::jose::testing::Signer;
use serde_json::{Value, json};

use super::{aws_login, aws_says};
use crate::testing::World;
use crate::{azure, gcp, github, ldap};

/// Sets up a login by a method, for tokens of these settings: the path to log in at, and the proof
/// to send.
fn way_in(world: &mut World, method: Method, tokens: &Value) -> Result<(String, Value), Error> {
    let mount = method.name();
    let (settings, mut body, login, proof) = match method {
        Method::Userpass => {
            ("users/web", json!({ "password": "x" }), "login/web", json!({ "password": "x" }))
        }
        Method::AppRole => {
            let role =
                json!({ "role_id": "r", "bind_secret_id": false, "secret_id_bound_cidrs": "0.0.0.0/0" });
            ("role/web", role, "login", json!({ "role_id": "r" }))
        }
        Method::Aws => {
            let arn = "arn:aws:iam::123456789012:role/web";
            world.elsewhere = aws_says(arn);
            let role = json!({ "bound_iam_principal_arn": arn, "resolve_aws_unique_ids": false });
            ("role/web", role, "login", aws_login())
        }
        Method::Cert => {
            let shown = rcgen::generate_simple_self_signed(vec!["web".to_owned()]).unwrap().cert;
            world.certificates = Some(vec![Bytes::copy_from_slice(shown.der())]);
            ("certs/web", json!({ "certificate": shown.pem() }), "login", json!({}))
        }
        Method::Jwt | Method::Oidc => {
            let signer = Signer::p256();
            world
                .write(&format!("{mount}/config"), json!({ "jwt_validation_pubkeys": signer.pem() }))
                .unwrap();
            let role = json!({ "role_type": "jwt", "user_claim": "sub", "bound_audiences": "us" });
            ("role/web", role, "login", signed(world, &signer))
        }
        Method::Kubernetes => {
            let signer = Signer::p256();
            let config = json!({
                "kubernetes_host": "https://k8s", "issuer": "https://k8s", "pem_keys": signer.pem(),
                "disable_token_review": true,
            });
            world.write("kubernetes/config", config).unwrap();
            let role = json!({
                "bound_service_account_names": "*", "bound_service_account_namespaces": "*", "audience": "us",
            });
            ("role/web", role, "login", signed(world, &signer))
        }
        Method::Gcp => {
            let role = json!({ "type": "gce", "bound_projects": "shop" });
            ("role/web", role, "login", gcp::tests::login(world, &json!({})))
        }
        Method::Azure => {
            azure::tests::configure(world);
            let role = json!({ "bound_service_principal_ids": "o1" });
            ("role/web", role, "login", azure::tests::login(world, &json!({})))
        }
        Method::Ldap => ("config", ldap::tests::agreeable(world), "login/web", json!({ "password": "x" })),
        Method::Github => ("config", github::tests::agreeable(world), "login", json!({ "token": "x" })),
    };
    body.as_object_mut().unwrap().extend(tokens.as_object().unwrap().clone());
    world.write(&format!("{mount}/{settings}"), body)?;
    Ok((format!("{mount}/{login}"), proof))
}

/// A token that Kubernetes could have made, and any other signer.
fn signed(world: &World, signer: &Signer) -> Value {
    let claims = json!({
        "iss": "https://k8s", "aud": "us", "sub": "system:serviceaccount:prod:web", "exp": world.now_ms / 1_000 + 60,
        "kubernetes.io": { "namespace": "prod", "serviceaccount": { "name": "web", "uid": "u1" } },
    });
    json!({ "role": "web", "jwt": signer.token("k", &claims) })
}

/// CVE-2025-5999 and CVE-2025-64761: over all kinds of settings that the token of a login can come
/// from.
#[test]
fn no_login_gives_root_however_that_is_spelled() {
    for method in Method::ALL {
        let mut world = World::new();
        world.from("10.0.0.1");
        let (login, proof) = way_in(&mut world, method, &json!({ "token_policies": "app" })).unwrap();
        assert!(world.write(&login, proof).is_ok(), "{login}: only the policies are wrong");
        for spelling in SPELLINGS_OF_ROOT {
            for (field, kind) in
                [("token_policies", "service"), ("token_policies", "batch"), ("policies", "service")]
            {
                let tokens = json!({ field: spelling, "token_type": kind });
                // It is refused when it is written, or when somebody logs in, or gives no such
                // token.
                if let Ok((login, proof)) = way_in(&mut world, method, &tokens)
                    && let Ok(made) = world.write(&login, proof)
                {
                    let known = world.identify(made.token()).unwrap();
                    let is_root = known.entry.is_root() || known.identity.is_root();
                    assert!(!is_root, "{login} {field} {spelling:?}");
                }
            }
        }
    }
}

/// CVE-2026-46405: a login that is refused, at whatever step, leaves no valid token.
#[test]
fn a_login_that_is_refused_leaves_nothing_that_lives() {
    for method in Method::ALL {
        let mut world = World::new();
        let near = json!({ "token_policies": "app", "token_bound_cidrs": "10.0.0.1" });
        for tokens in [&json!({ "token_policies": "root" }), &near] {
            let (login, proof) = way_in(&mut world, method, tokens).unwrap();
            let before = world.state.len();
            for proof in [proof, json!({})] {
                assert!(world.from("10.0.0.2").write(&login, proof).is_err(), "{login} {tokens}");
                assert_eq!(world.state.len(), before, "{login} {tokens}");
            }
        }
        let (login, proof) = way_in(&mut world, method, &near).unwrap();
        assert!(
            world.from("10.0.0.1").write(&login, proof).is_ok(),
            "{login}: only the client's address is wrong"
        );
    }
}
