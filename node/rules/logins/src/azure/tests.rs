use conclave_keys::jose::testing::Signer;
use serde_json::{Value, json};

use crate::testing::{World, changed, renewal_terms};

const ISSUER: &str = "https://sts.windows.net/tenant-1/";
const MACHINE: &str =
    "/subscriptions/s1/resourcegroups/Shop/providers/Microsoft.Compute/virtualMachines/web-1";

pub fn configure(world: &mut World) {
    let keys_url = "https://login.microsoftonline.com/common/discovery/keys";
    let discovery_url = "https://login.microsoftonline.com/tenant-1/.well-known/openid-configuration";
    for (url, document) in [
        (discovery_url, json!({ "issuer": ISSUER, "jwks_uri": keys_url })),
        (keys_url, json!({ "keys": [Signer::rsa().jwk("k")] })),
    ] {
        world.web.insert(url.to_owned(), (200, document.to_string()));
    }
    let config = json!({ "tenant_id": "tenant-1", "resource": "https://management.azure.com" });
    world.write("azure/config", config).unwrap();
}

pub fn login(world: &World, changes: &Value) -> Value {
    let now_s = world.now_ms / 1_000;
    let claims = json!({
        "iss": ISSUER, "aud": "https://management.azure.com/", "oid": "o1", "groups": ["g1", "g2"],
        "xms_mirid": MACHINE, "nbf": now_s, "exp": now_s + 86_400,
    });
    let jwt = Signer::rsa().token("k", &changed(claims, changes));
    json!({ "role": "web", "jwt": jwt, "subscription_id": "s2", "resource_group_name": "bank", "vmss_name": "web" })
}

/// CVE-2025-3879.
#[test]
fn bindings_go_by_the_token_and_never_by_the_request() {
    let of = |rest: &str| json!({ "xms_az_rid": format!("/subscriptions/s1/resourceGroups/{rest}") });
    for (role, claims, expected) in [
        (json!({ "bound_resource_groups": "shop", "bound_group_ids": "G2,g3" }), json!({}), ""),
        (json!({ "bound_subscription_ids": "s2" }), json!({}), "bound_subscription_ids"),
        (json!({ "bound_resource_groups": "bank" }), json!({}), "bound_resource_groups"),
        (
            json!({ "bound_resource_groups": "bank" }),
            of("bank-2/providers/a/resourcegroups/bank"),
            "resource_groups",
        ),
        (json!({ "bound_resource_groups": "shop" }), of("MC_shop/providers/a/b/c"), ""),
        (json!({ "bound_resource_groups": "mc_shop" }), of("MC_shop/providers/a/b/c"), ""),
        (
            json!({ "bound_resource_groups": "shop", "bound_scale_sets": "web" }),
            of("a/providers/Microsoft.Compute/virtualMachineScaleSets/web"),
            "resource_groups",
        ),
        (
            json!({ "bound_scale_sets": "web" }),
            of("a/providers/Microsoft.Compute/virtualMachineScaleSets/web"),
            "",
        ),
        (
            json!({ "bound_scale_sets": "web" }),
            of("a/providers/Microsoft.Compute/virtualMachines/web_1"),
            "scale_sets",
        ),
        (json!({ "bound_service_principal_ids": "o2" }), json!({}), "bound_service_principal_ids"),
        (json!({ "bound_group_ids": "g1" }), json!({ "groups": null }), "bound_group_ids"),
        (json!({}), json!({ "xms_mirid": null }), "bound_subscription_ids"),
        (json!({}), json!({ "iss": "https://sts.windows.net/tenant-2/" }), "issuer"),
        (json!({}), json!({ "aud": "https://vault.azure.net" }), "audience"),
        (json!({}), json!({ "exp": 1 }), "expired"),
        (json!({}), json!({ "oid": null }), "oid"),
    ] {
        let mut world = World::new();
        configure(&mut world);
        world.write("azure/role/web", changed(json!({ "bound_subscription_ids": "s1" }), &role)).unwrap();
        let login = login(&world, &claims);
        let refusal =
            world.write("azure/login", login).err().map(|error| error.to_string()).unwrap_or_default();
        assert!(
            refusal.contains(expected) && refusal.is_empty() == expected.is_empty(),
            "{role} {claims}: {refusal}"
        );
    }
}

#[test]
fn metadata_is_proven_and_a_renewal_checks_the_role_again() {
    let mut world = World::new();
    configure(&mut world);
    world.write("azure/role/web", json!({ "bound_group_ids": "g1" })).unwrap();
    let login = login(&world, &json!({}));
    let made = world.write("azure/login", login).unwrap();
    let expected = json!({
        "role": "web", "subscription_id": "s1", "resource_group_name": "Shop", "vm_name": "web-1", "resource_id": MACHINE,
    });
    assert_eq!(made.auth["metadata"], expected);
    let entry = world.identify(made.token()).unwrap().entry;
    world.plan(|ctx| renewal_terms(ctx, &entry)).unwrap();
    world.write("azure/role/web", json!({ "bound_group_ids": "g3" })).unwrap();
    assert!(world.plan(|ctx| renewal_terms(ctx, &entry)).is_err());

    let imported = world.imported(&made.auth, &json!({}));
    world.plan(|ctx| renewal_terms(ctx, &imported)).unwrap();
    world.write("azure/role/web", json!({ "bound_service_principal_ids": "another" })).unwrap();
    assert!(world.plan(|ctx| renewal_terms(ctx, &imported)).is_err());
}

#[test]
fn settings_that_could_not_be_enforced_are_refused() {
    let mut world = World::new();
    for (path, body, expected) in [
        (
            "role/web",
            json!({ "bound_group_ids": "g", "bound_locations": "westeurope" }),
            "bound_locations is not",
        ),
        (
            "role/web",
            json!({ "bound_group_ids": "*", "bound_resource_groups": "shop" }),
            "everybody in the tenant",
        ),
        ("config", json!({ "tenant_id": "common", "resource": "r" }), "one tenant"),
        ("config", json!({ "tenant_id": "t-1/../common", "resource": "r" }), "one tenant"),
        ("config", json!({ "tenant_id": "t-1" }), "resource is required"),
        (
            "config",
            json!({ "tenant_id": "t-1", "resource": "r", "authority_host": "http://a.example" }),
            "https",
        ),
    ] {
        let refusal = world.write(&format!("azure/{path}"), body).unwrap_err().to_string();
        assert!(refusal.contains(expected), "{refusal}");
    }
}
