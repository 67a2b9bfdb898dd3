//! Settings, and what is refused before a service is asked. `node/tests/wire/cloud_seals.py` tries the services.

use super::*;

const TRANSIT: &str = "address=http://127.0.0.1:1 mount_path=transit/ key_name=k token=canary";
const AWS: &str = "kms_key_id=alias/k endpoint=http://127.0.0.1:1 access_key=a secret_key=canary";
const HSM: &str = "lib=/nonexistent.so slot=0x1F pin=canary key_label=k mechanism=0x1087";
const GOOGLE: &str = "project=p region=global key_ring=r crypto_key=k endpoint=http://127.0.0.1:1";
const AZURE: &str = "vault_name=v key_name=k endpoint=http://127.0.0.1:1";

/// A later setting replaces an earlier one, and an empty one counts as none.
fn kms(kind: &str, settings: &str, variables: &[(&str, &str)]) -> Result<Kms, SettingError> {
    let pairs = settings.split(' ').filter_map(|pair| pair.split_once('='));
    let values = pairs.map(|(key, value)| (key.to_owned(), Secret::new(value.to_owned())));
    Kms::with_variables(kind, values.collect(), Variables::only(variables))
}

#[test]
fn each_kind_names_its_key_and_takes_vaults_variables() {
    for (kind, settings, variable, name) in [
        ("transit", TRANSIT, "VAULT_TRANSIT_SEAL_KEY_NAME", "transit/k"),
        ("awskms", AWS, "VAULT_AWSKMS_SEAL_KEY_ID", "alias/k"),
        ("pkcs11", HSM, "VAULT_HSM_KEY_LABEL", "k"),
        (
            "gcpckms",
            GOOGLE,
            "VAULT_GCPCKMS_SEAL_CRYPTO_KEY",
            "projects/p/locations/global/keyRings/r/cryptoKeys/k",
        ),
        ("azurekeyvault", AZURE, "VAULT_AZUREKEYVAULT_KEY_NAME", "v/k"),
    ] {
        let plain = kms(kind, settings, &[]).unwrap();
        assert_eq!(format!("{plain:?}"), format!("Kms({kind} {name})"));
        assert!(plain.warnings().is_empty(), "{kind}");
        let other = kms(kind, &format!("{settings} colour=canary"), &[(variable, "other")]).unwrap();
        assert!(other.key_name().ends_with("other"), "{kind}");
        let [overridden, unused] = other.warnings() else { panic!("{kind} has two warnings") };
        assert!(overridden.contains(variable) && unused.ends_with("colour is not used"), "{kind}");
    }
    let clear = kms("transit", &format!("{TRANSIT} address=http://other.example"), &[]).unwrap();
    assert!(clear.warnings()[0].contains("no TLS"));
}

#[test]
fn a_wrong_setting_is_named_without_its_value() {
    for (kind, settings, change, key) in [
        ("ocikms", "", "", "type"),
        ("transit", TRANSIT, "address=", "address"),
        ("transit", TRANSIT, "address=https://a:canary@b", "address"),
        ("transit", TRANSIT, "key_name=../canary", "key_name"),
        ("transit", TRANSIT, "token=env://canary", "token"),
        ("transit", TRANSIT, "token_file=canary", "token_file"),
        ("transit", TRANSIT, "tls_skip_verify=canary", "tls_skip_verify"),
        ("transit", TRANSIT, "tls_client_key=canary", "tls_client_cert"),
        ("awskms", AWS, "access_key=", "access_key"),
        ("awskms", AWS, "region=canary.example/", "region"),
        ("pkcs11", HSM, "mechanism=0x1085", "mechanism"),
        ("pkcs11", HSM, "slot=", "token_label"),
        ("pkcs11", HSM, "key_id=canary", "key_id"),
        ("gcpckms", GOOGLE, "key_ring=projects/canary", "key_ring"),
        ("azurekeyvault", AZURE, "environment=canary", "environment"),
        ("azurekeyvault", AZURE, "cert_path=canary", "cert_path"),
    ] {
        let error = kms(kind, &format!("{settings} {change}"), &[]).unwrap_err();
        assert!(error.key == key && !error.message.contains("canary"), "{change}: {error}");
    }
}

#[tokio::test]
async fn a_strangers_wrapped_key_chooses_no_path_and_has_a_bounded_size() {
    let vault = kms("azurekeyvault", AZURE, &[]).unwrap();
    for (version, bytes) in
        [("../other/1", 300), ("..", 300), ("1?a", 300), ("", 300), ("1", 48), ("1", 5000)]
    {
        let wrapped = Wrapped { key_version: version.to_owned(), ciphertext: vec![0; bytes] };
        assert_eq!(vault.unwrap(b"", &wrapped).await.unwrap_err(), KmsError::damaged(), "{version} {bytes}");
    }
}

#[test]
fn an_envelope_opens_only_with_its_data_key_and_context() {
    let (data_key, key) = (envelope::data_key().unwrap(), Secret::new([7; 32]));
    let encrypted = envelope::Encrypted { key_version: "1".to_owned(), bytes: vec![1, 2] };
    let wrapped = envelope::seal(&data_key, b"ours", &key, encrypted).unwrap();
    let wrapped: Wrapped = serde_json::from_str(&serde_json::to_string(&wrapped).unwrap()).unwrap();
    let (sealed, encrypted) = envelope::parts(&wrapped).unwrap();
    assert_eq!(encrypted, [1, 2]);
    assert_eq!(envelope::open(data_key.expose(), b"ours", sealed).unwrap().expose(), &[7; 32]);
    assert!(envelope::open(data_key.expose(), b"theirs", sealed).is_err());
    assert!(
        envelope::open(&[0; 32], b"ours", sealed).is_err() && envelope::open(&[], b"ours", sealed).is_err()
    );
}
