//! Whole configurations, from files, flags and variables.

use clap::Parser as _;

use super::*;

fn load_among(args: &[&str], variables: &[(&str, &str)]) -> Result<Config, ConfigError> {
    let args = ["conclave server"].iter().chain(args).map(|argument| with_two_dashes(argument.as_ref()));
    let args = ServerArgs::try_parse_from(args).expect("the arguments parse");
    let dev = args.dev.is_on().then_some(ApiTls::Disabled);
    let variable =
        |asked: &str| variables.iter().find(|(name, _)| *name == asked).map(|(_, value)| (*value).into());
    Config::load_in(args, dev, &mut || Ok("/dev-data".into()), Variables(&variable), Network::EXAMPLE)
}

fn load(args: &[&str]) -> Result<Config, ConfigError> {
    load_among(args, &[])
}

fn with_file(text: &str, args: &[&str]) -> Result<Config, ConfigError> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), text).unwrap();
    load(&[&["--config", file.path().to_str().unwrap()], args].concat())
}

#[test]
fn a_flag_wins_over_the_file() {
    let text = "data_dir = '/d'\nnode_name = 'file'\nrequest_wait_ms = 7\ntrusted_proxies = ['fd00::/8']";
    let config = with_file(text, &["--node-name", "flag"]).unwrap();
    assert_eq!(config.node_name, "flag");
    assert_eq!(config.listeners[0].proxies.trusted.len(), 1);
    let given = ["--data-dir", "/d", "--trusted-proxies", "10.0.0.0/8,192.0.2.1/32"];
    assert_eq!(load(&given).unwrap().listeners[0].proxies.trusted.len(), 2);
    assert_eq!(config.request_wait, Duration::from_millis(7));
}

#[test]
fn stale_answers_for_all_clients_are_off_by_default_and_within_the_limit_of_stale_reads() {
    assert_eq!(with_file("data_dir = '/d'", &[]).unwrap().stale_fallback, Duration::ZERO);
    let text = "data_dir = '/d'\nstale_fallback_s = 7200";
    assert_eq!(with_file("data_dir = '/d'", &[]).unwrap().stale_max, Duration::ZERO);
    assert_eq!(with_file(text, &[]).unwrap().stale_max.as_secs(), 7200);
    let refusal = with_file(text, &["--stale-max-s", "3600"]).unwrap_err();
    assert!(refusal.to_string().contains("stale_max_s (3600)"));
}

#[test]
fn addresses_follow_from_where_the_node_listens() {
    let config = load(&["--data-dir", "/d", "--api-listen", "127.0.0.1:9000"]).unwrap();
    assert_eq!(config.api_addr, "https://127.0.0.1:9000");
    assert_eq!(config.api_host(), "127.0.0.1");
    let plain = load(&["--data-dir", "/d", "--tls-disable", "--api-listen", "[::1]:9000"]).unwrap();
    assert_eq!(plain.api_addr, "http://[::1]:9000");
    assert_eq!(plain.api_host(), "::1");
}

#[test]
fn mistakes_are_named() {
    let message = |result: Result<Config, ConfigError>| result.unwrap_err().to_string();
    assert!(message(load(&[])).contains("data_dir is not set"));
    assert!(message(with_file("data_dirr = '/d'", &[])).contains("data_dirr"));
    assert!(message(with_file("data_dir\u{a0}= '/d'", &[])).contains("no-break space"));
    assert!(message(with_file("data_dir = '/d'\nlog_level = 'loud'", &[])).contains("log_level must be"));
    assert!(message(load(&["--data-dir", "/d", "--node-name", "a b"])).contains("node_name"));
    assert!(message(load(&["--data-dir", "/d", "--cluster-addr", "tcp://x:1"])).contains("cluster_addr"));
    assert!(message(with_file("data_dir = '/d'\njoin_token = 'canary'", &[])).contains("needs join_addr"));
    assert!(!message(with_file("data_dir = '/d'\njoin_token = 'canary", &[])).contains("canary"));
}

#[test]
fn a_file_in_utf16_needs_its_byte_order_mark() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let load_utf16 = |text: &str| {
        std::fs::write(file.path(), Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes))).unwrap();
        load(&["--config", file.path().to_str().unwrap()])
    };
    assert_eq!(load_utf16("\u{feff}data_dir = '/d'\r\nnode_name = 'n1'\r\n").unwrap().node_name, "n1");
    assert!(load_utf16("data_dir = '/d'").unwrap_err().to_string().contains("save it as UTF-8"));
}

/// Loads a folder with these files.
fn with_files(files: &[(&str, &str)], args: &[&str], variables: &[(&str, &str)]) -> Result<Config, String> {
    let folder = tempfile::tempdir().unwrap();
    for (name, text) in files {
        std::fs::write(folder.path().join(name), text).unwrap();
    }
    let path = folder.path().to_str().unwrap();
    let loaded = load_among(&[&[format!("-config={path}").as_str()], args].concat(), variables);
    loaded.map_err(|error| error.to_string().replace(&format!("{path}/"), ""))
}

const STORAGE: (&str, &str) = ("storage.hcl", "storage \"raft\" { path = \"/d\" }");

#[test]
fn hcl_and_json_say_the_same() {
    let hcl = "\u{feff}# Ours\r\nui = \"False\"\r\nmax_lease_ttl = \"1h\" peer_unseal = \"false\"\r\n\
        cluster_addr = \"https://n1.internal\"\r\nservice_registration \"kubernetes\" { pod_name = \"p\" }\r\n\
        listener \"tcp\" { address = \"localhost:8100\" tls_disable = 1 }\r\n\
        listener \"tcp\" {\r\n address = \"{{ GetPrivateIP }}:8300\"\r\n tls_min_version = \"tls13\" }\r\n\
        storage raft { path = \"/d\" node_id = \"n1\" }";
    let json = r#"{"ui": 0, "max_lease_ttl": 3600, "peer_unseal": false, "cluster_addr": "https://n1.internal:8301/",
        "service_registration": {"kubernetes": {"pod_name": "p", "namespace": null}},
        "listener": [{"tcp": {"address": "127.0.0.1:8100", "tls_disable": "true"}},
                     {"tcp": [{"address": "10.0.0.5:8300", "tls_min_version": "tls13", "tls_disable": "False"}]}],
        "backend": {"raft": {"path": "/d", "node_id": "n1"}}}"#;
    for file in [("a.hcl", hcl), ("a.json", json)] {
        let config = with_files(&[file, ("notes.txt", "{"), (".#a.hcl", "{")], &[], &[]).unwrap();
        assert_eq!((config.node_name.as_str(), config.data_dir.as_path()), ("n1", Path::new("/d")));
        assert_eq!(config.api_addr, "https://10.0.0.5:8300");
        assert_eq!(config.cluster_listen.to_string(), "10.0.0.5:8301");
        assert_eq!(config.cluster_addr, "n1.internal:8301");
        let [main, local] = &config.listeners[..] else { panic!("two listeners") };
        assert!(!main.handshake.tls12 && main.tls == ApiTls::Cluster && local.tls == ApiTls::Disabled);
        assert!(!config.ui && !config.peer_unseal);
        assert_eq!(config.mount_defaults.max_lease_s, 3_600);
        assert_eq!(config.service_registration.unwrap().pod_name.as_deref(), Some("p"));
        assert_eq!(config.warnings, [""; 0]);
    }
}

#[test]
fn a_file_of_any_name_is_read_in_its_own_language_and_only_once() {
    assert_eq!(with_file("storage \"file\" {\n path = \"/d\"\n}", &[]).unwrap().data_dir, Path::new("/d"));
    assert_eq!(with_files(&[("a.hcl", "data_dir = '/t'")], &[], &[]).unwrap().data_dir, Path::new("/t"));
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("a.hcl");
    std::fs::write(&file, "data_dir = \"/d\"\nlistener \"tcp\" {}").unwrap();
    let twice = load(&["-config", folder.path().to_str().unwrap(), "-config", file.to_str().unwrap()]);
    assert_eq!(twice.unwrap().listeners.len(), 1);
    assert!(with_files(&[], &[], &[]).unwrap_err().contains("data_dir is not set"));
}

#[test]
fn vaults_variables_win_over_its_files_and_not_over_ours() {
    let variables = [
        ("BAO_RAFT_PATH", "/v"),
        ("VAULT_RAFT_NODE_ID", "pod-0"),
        ("VAULT_API_ADDR", "http://{{ GetInterfaceIP \"eth1\" }}:8200"),
        ("BAO_API_ADDR", "http://weaker:8200"),
        ("VAULT_CLUSTER_ADDR", "https://pod-0.internal:8201"),
        ("VAULT_LOG_LEVEL", ""),
        ("VAULT_LOG_FORMAT", "JSON"),
        ("BAO_K8S_NAMESPACE", "shop"),
    ];
    let more =
        ("b.hcl", "log_level = \"Debug\"\nservice_registration \"kubernetes\" { namespace = \"other\" }");
    let config =
        with_files(&[STORAGE, more], &["-dev-root-token-id=", "-dev-listen-address=:1"], &variables).unwrap();
    assert_eq!((config.data_dir.as_path(), config.node_name.as_str()), (Path::new("/v"), "pod-0"));
    assert_eq!((config.api_addr.as_str(), config.api_listen.port()), ("http://11.0.0.1:8200", 8200));
    assert_eq!(config.cluster_addr, "pod-0.internal:8201");
    assert_eq!((config.log_level.as_str(), config.log_format), ("debug", LogFormat::Json));
    assert_eq!(config.service_registration.unwrap().namespace.as_deref(), Some("shop"));
    let ours = with_files(&[("a.toml", "data_dir = '/t'")], &["-log-format=standard"], &variables).unwrap();
    assert_eq!((ours.data_dir.as_path(), ours.log_format), (Path::new("/t"), LogFormat::Text));
}

#[test]
fn what_restricts_access_and_is_not_built_is_refused_with_file_and_line_and_without_its_value() {
    let listener = |keys: &str| format!("listener \"tcp\" {{\n{keys}\n}}");
    for (text, words) in [
        (listener("proxy_protocol_behavior = \"canary\""), "proxy_protocol_behavior: it is not supported"),
        (listener("redact_version = true"), "redact_version"),
        (listener("disable_unauthed_rekey_endpoints = true"), "disable_unauthed"),
        (listener("telemetry { metrics_only = true }"), "metrics_only"),
        (listener("tls_min_version = \"canary\""), "tls12 or tls13"),
        (listener("tls_max_version = \"tls11\""), "raise it"),
        (listener("tls_disable = 1 tls_require_and_verify_client_cert = 1"), "contradicts"),
        (listener("tls_disable = \"canary\""), "true or false"),
        (listener("tls_disable = 0 tls_disable = 1"), "keep one"),
        (listener("x_forwarded_for_authorized_addrs = [\"canary\"]"), "networks"),
        (listener("address = \"canary\""), "with a port"),
        (listener("address = \"{{ canary }}:1\""), "GetPrivateIP"),
        (listener("address = \"{{ GetInterfaceIP `canary` }}:1\""), "no network interface"),
        (listener("custom_response_headers { default { X-Vault-Token = [\"canary\"] } }"), "not reserve"),
        ("\nlistener \"unix\" {}".to_owned(), "only \"tcp\""),
        ("\nstorage \"consul\" { token = \"canary\" }".to_owned(), "conclave import"),
        ("\nha_storage \"raft\" {}".to_owned(), "ha_storage"),
        ("\nservice_registration \"other\" {}".to_owned(), "kubernetes"),
        ("\nuser_lockout \"approle\" { lockout_threshold = 3 }".to_owned(), "userpass"),
        ("\naudit \"file\" \"a\" { options { file_path = \"discard\" } }".to_owned(), "must be kept"),
        ("\nlog_level = \"canary\"".to_owned(), "debug or trace"),
        ("\nrequest_wait_ms = \"canary\"".to_owned(), "expected a whole number"),
        ("\njoin_token = canary".to_owned(), "in quotes"),
        ("\njoin_token = \"a\" \"canary\"".to_owned(), "there must be"),
        ("{\"listener\": {\"tcp\":\n{\"tls_disable\": \"canary\"}}}".to_owned(), "true or false"),
        ("{\"ui\": true,\n\"join_token\" \"canary\"}".to_owned(), "there must be :"),
    ] {
        let message = with_files(&[STORAGE, ("a.hcl", &text)], &[], &[]).unwrap_err();
        assert!(message.starts_with("configuration file a.hcl, line 2: "), "{text}: {message}");
        assert!(message.contains(words) && !message.contains("canary"), "{text}: {message}");
    }
    let toml = with_files(&[("a.toml", "ui = true\nrequest_wait_ms = 'canary'")], &[], &[]).unwrap_err();
    assert_eq!(
        toml,
        "configuration file a.toml, line 2: invalid type, expected a whole number of 0 or more, without quotes"
    );
}

#[test]
fn what_has_no_effect_is_warned_of() {
    let text = "disable_mlock = true\nraw_storage_endpoint = false\nmispelt = \"canary\"\n\
                telemetry { statsd_address = \"canary\" disable_hostname = true }";
    let warnings = with_files(&[STORAGE, ("a.hcl", text)], &[], &[]).unwrap().warnings.join("\n");
    for words in
        ["line 1: disable_mlock", "line 3: mispelt: this key is unknown", "line 4: telemetry: statsd"]
    {
        assert!(warnings.contains(words), "{warnings}");
    }
    assert!(warnings.lines().count() == 3 && !warnings.contains("canary"), "{warnings}");
}

#[test]
fn audit_devices_and_lockouts_add_up_over_files() {
    let hcl = "audit \"file\" \"all\" { options { file_path = \"/logs/a.log\" log_raw = false } }\n\
               user_lockout \"userpass\" { lockout_threshold = \"3\" }\n\
               user_lockout \"all\" { lockout_threshold = 9 lockout_duration = \"1m\" }";
    let toml = |name: &str| format!("[[audit]]\ntype = 'syslog'\nname = '{name}'");
    let files = [STORAGE, ("a.hcl", hcl), ("b.toml", &toml("b")), ("c.toml", &toml("c"))];
    let config = with_files(&files, &[], &[]).unwrap();
    let names: Vec<_> = config.audit.devices.iter().map(|device| device.name.as_str()).collect();
    assert_eq!((names, config.audit.folder.as_path()), (vec!["b", "c", "all"], Path::new("/logs")));
    let lockout = config.mount_defaults.lockout;
    assert_eq!((lockout.threshold, lockout.duration_s), (3, 60));
    assert_eq!(config.mount_defaults.ldap_lockout.map(|lockout| lockout.threshold), Some(9));
}

#[test]
fn templates_choose_an_interface() {
    for (template, address) in [
        ("GetPrivateIP", "10.0.0.5"),
        ("GetPublicIP", "11.0.0.1"),
        ("GetInterfaceIP \"^br\"", "172.17.0.1"),
        ("GetPrivateInterfaces | exclude \"name\" \"eth0|x\" | attr \"address\"", "172.17.0.1"),
        ("GetAllInterfaces|include `network` `127.0.0.0/8`|limit 1|attr `address`", "127.0.0.1"),
    ] {
        assert_eq!(Network::EXAMPLE.expand(&format!("a{{{{ {template} }}}}:1")), Ok(format!("a{address}:1")));
    }
    for wrong in ["{{ GetAllInterfaces }}", "{{ GetPrivateIP", "{{}}", "{{ GetInterfaceIP \"a }}"] {
        assert!(Network::EXAMPLE.expand(wrong).is_err(), "{wrong}");
    }
}

#[test]
fn development_mode_never_touches_the_configured_data() {
    let variables = [("VAULT_DEV_ROOT_TOKEN_ID", "t"), ("VAULT_DEV_LISTEN_ADDRESS", "0.0.0.0:9")];
    let config = with_files(&[STORAGE], &["-dev", "-dev-root-token-id="], &variables).unwrap();
    assert_eq!((config.data_dir.as_path(), config.api_listen.port()), (Path::new("/dev-data"), 9));
    assert_eq!(config.dev_root_token.unwrap().expose(), "t");
    assert!(config.warnings[0].contains("keeps nothing"));
    assert!(
        with_files(&[("a.hcl", "storage \"postgresql\" {}\nha_storage \"consul\" {}")], &["-dev"], &[])
            .is_ok()
    );
    assert!(with_files(&[STORAGE], &["-dev=false"], &variables).unwrap().dev_root_token.is_none());
}

#[test]
fn storage_in_memory_never_takes_the_place_of_a_folder() {
    let in_memory = ("a.json", r#"{"backend": {"inmem": {}}}"#);
    let config = with_files(&[in_memory], &[], &[]).unwrap();
    assert_eq!((config.data_dir.as_path(), config.cluster_listen.port()), (Path::new("/dev-data"), 0));
    assert!(config.warnings[0].contains("loses all data"));
    assert!(with_files(&[in_memory, STORAGE], &[], &[]).unwrap_err().contains("keep one"));
}

#[test]
fn what_opens_nothing_by_being_left_out_does_not_stop_the_start() {
    let text = r#"raw_storage_endpoint = true  service_registration "consul" {}  listener "unix" {}
        listener "tcp" { address = "0.0.0.0:8200" }  listener "tcp" { address = "127.0.0.1:8201" }"#;
    let flags = ["-tls-skip-verify", "-dev-plugin-dir", "/p", "-log-level=warn", "-log-level=debug"];
    let config = with_files(&[STORAGE, ("a.hcl", text)], &flags, &[]).unwrap();
    for name in ["sys/raw", "consul", "unix", "-tls-skip-verify", "-dev-plugin-dir"] {
        assert!(config.warnings.concat().contains(name), "{name}");
    }
    assert_eq!((config.cluster_listen.port(), config.log_level.as_str()), (8202, "debug"));
}

#[test]
fn every_spelling_of_an_audit_block_makes_a_device() {
    for (text, name, target) in [
        (r#"audit { file { file_path = "/logs/a.log" } }"#, "config-file", "\"/logs/a.log\""),
        (r#"audit "file" { path = "/own/a.log" mode = "0644" }"#, "config-file", "\"a.log\""),
        (r#"audit "file" { options = { path = "a.log" } }"#, "config-file", "\"a.log\""),
        (r#"audit { type = "file" path = "b/" options { file_path = "stdout" } }"#, "b", "Stdout"),
        (r#"audit "file" "c" { options { file_path = "/dev/stdout" log_raw = true } }"#, "c", "Stdout"),
        (r#"audit "syslog" {}"#, "config-syslog", "/dev/log"),
    ] {
        let config = with_files(&[STORAGE, ("a.hcl", text)], &["-audit-dir=/own"], &[]).unwrap();
        let [device] = &config.audit.devices[..] else { panic!("{text}") };
        assert!(device.name == name && format!("{:?}", device.target).contains(target), "{text}: {device:?}");
        assert_eq!(
            config.warnings.len(),
            usize::from(text.contains("log_raw") || text.contains("mode")),
            "{text}"
        );
    }
}

#[test]
fn zone_and_suffrage_are_read_by_our_names_and_by_vaults() {
    let placed = |text, flags: &[&str]| with_file(text, flags).map(|config| (config.zone, config.suffrage));
    let vaults = "storage \"raft\" {\npath = \"/d\"\nautopilot_redundancy_zone = \"b\"\nretry_join_as_non_voter = true\n}";
    assert_eq!(placed(vaults, &[]).unwrap(), ("b".into(), Suffrage::NonVoter));
    assert_eq!(placed(vaults, &["-zone=", "-non-voter=false"]).unwrap(), (String::new(), Suffrage::Voter));
    assert_eq!(
        placed("data_dir = '/d'\nzone = 'a'\nspare = true", &[]).unwrap(),
        ("a".into(), Suffrage::Spare)
    );
    assert!(placed(vaults, &["-spare"]).unwrap_err().to_string().contains("only one"));
    assert!(placed(vaults, &["-zone=a b"]).unwrap_err().to_string().contains(ZONE_SYNTAX));
    let error = with_file(&vaults.replace("\"b\"", "\"zones/b\""), &[]).unwrap_err().to_string();
    assert!(error.contains("autopilot_redundancy_zone"), "{error}");
}
