//! Configurations as they are written for Vault Agent.

use super::*;

fn read(text: &str) -> Result<Config, String> {
    let fields = conclave_hcl::config::parse(text).map_err(|error| error.to_string())?;
    Config::of(fields, &LogFlags::default()).map_err(|failure| failure.to_string())
}

const WHOLE: &str = r#"
    pid_file = "/run/agent.pid"
    telemetry { disable_hostname = true }
    template_config { lease_renewal_threshold = 0.5 }
    vault {
      address = "https://n1:8200"
      retry { num_retries = 5 }
    }
    auto_auth {
      method "approle" {
        mount_path = "auth/teams"
        config = {
          role_id_file_path   = "/r"
          secret_id_file_path = "/s"
        }
      }
      sink "file" {
        config = {
          path = "/t"
          mode = 0600
        }
      }
      sink {
        type = "file"
        config { path = "/u" }
      }
    }
    template {
      contents    = "a"
      destination = "/x/a"
      perms       = "0600"
      command     = "reload"
    }
    template {
      contents = <<EOT
{{ with secret "secret/data/a" }}{{ .Data.data.b }}{{ end }}
EOT
      destination = "/x/b"
      exec {
        command = ["a", "b"]
        timeout = "5s"
      }
    }
"#;

#[test]
fn a_configuration_of_vault_agent_is_read_as_it_is() {
    let config = read(WHOLE).unwrap();
    let method = config.method.unwrap();
    assert_eq!((&*method.kind, &*method.mount, method.options.len()), ("approle", "auth/teams", 2));
    let sinks: Vec<_> = config.sinks.iter().map(|sink| (sink.path.to_str().unwrap(), sink.mode)).collect();
    assert_eq!(sinks, [("/t", Some(0o600)), ("/u", None)]);
    assert_eq!(config.templates.len(), 2);
    assert!(
        config.templates[1].content.text.starts_with(b"{{ with secret \"secret/data/a\"")
            && config.warnings.is_empty()
    );
    assert_eq!(config.templates[1].command.as_ref().unwrap().1, Duration::from_secs(5));
}

#[test]
fn what_is_not_known_is_refused_by_name() {
    for (text, name) in [
        ("listner \"tcp\" {}", "listner"),
        ("vault { adress = \"x\" }", "vault.adress"),
        ("auto_auth { method \"approle\" { conf = {} } }", "auto_auth.method.conf"),
        ("template { contents = \"a\" }", "template.destination"),
        ("template_config { lease_renewal_threshold = 90 }", "lease_renewal_threshold"),
        ("template { contents = \"a\" destination = \"/a\" path = \"b\" }", "template.path"),
        ("template { contents = \"a\" destination = \"/a\" wait = \"soon\" }", "template.wait"),
        ("vault { namespace = \"team\" }", "vault.namespace"),
        ("exec { command = [] }", "exec.command"),
        ("offline_max = \"1h\"", "offline_max"),
        (
            "listener \"tcp\" { tls_cert_file = \"c\" tls_key_file = \"k\" tls_require_and_verify_client_cert = true }",
            "tls_require_and_verify_client_cert",
        ),
        ("exit_after_auth = \"maybe\"", "exit_after_auth"),
    ] {
        let message = read(text).err().unwrap();
        assert!(message.contains(name), "{text}: {message}");
    }
}

#[test]
fn keys_without_a_meaning_here_are_named_and_passed_over() {
    for (text, name) in [
        ("telemetry { enable_hostname_label = true }", "telemetry.enable_hostname_label"),
        ("telemetry { dogstatsd_tags = [\"a\"] }", "telemetry.dogstatsd_tags"),
        ("api_proxy { enforce_consistency = \"always\" }", "api_proxy.enforce_consistency"),
        ("cache { when_inconsistent = \"retry\" }", "cache.when_inconsistent"),
        (
            "template_config { passthrough_request_headers = [\"a\"] }",
            "template_config.passthrough_request_headers",
        ),
        ("auto_auth { exit_on_err = true }", "auto_auth.exit_on_err"),
        ("disable_mlock = true", "disable_mlock"),
    ] {
        assert_eq!(read(text).unwrap().warnings, [format!("{name} has no effect")]);
    }
}

#[test]
fn an_empty_string_is_not_set_and_a_command_keeps_its_commas() {
    let text = r#"template {
      contents = "a"  destination = "/a"  error_fatal = ""  command_timeout = ""  command = "reload a,b"
    }"#;
    let template = read(text).unwrap().templates.remove(0);
    assert!(template.is_error_fatal);
    assert_eq!(template.command, Some((vec!["reload a,b".to_owned()], Duration::from_secs(30))));
}

#[test]
fn no_message_repeats_a_value() {
    for text in ["pid_file = canary", "exit_after_auth = \"canary\"", "vault = \"canary\"", "a = 1 canary"] {
        let message = read(text).err().unwrap();
        assert!(!message.contains("canary"), "{message}");
    }
}

#[test]
fn sinks_are_found_in_each_form() {
    let config = r#""config": {"path": "/t", "owner": 12, "group": "root"}"#;
    for sinks in [
        format!(r#""sink": [{{"type": "file", {config}}}]"#),
        format!(r#""sink": {{"file": {{"type": "file", "wrap_ttl": 0, {config}}}}}"#),
        format!(r#""sinks": [{{"sink": {{"type": "file", {config}}}}}]"#),
        format!(r#""sinks": [{{"type": "file", {config}}}]"#),
    ] {
        let text =
            format!(r#"{{"auto_auth": {{"method": [{{"type": "cert", "namespace": ""}}], {sinks}}}}}"#);
        let Config { sinks, warnings, .. } = read(&text).unwrap();
        let found: Vec<_> = sinks.iter().map(|sink| (sink.uid, sink.gid, sink.wrap_ttl.is_some())).collect();
        assert_eq!((found, warnings.len()), (vec![(Some(12), Some(0), false)], 0), "{text}");
    }
}

#[test]
fn a_template_takes_the_keys_of_consul_template() {
    let text = r#"template "label" {
      contents = "a"  destination = "/a"  uid = 7  wait = "1s:2s"  error_fatal = false  function_blacklist = "env,file"
      command = "reload"  exec { timeout = "0s"  kill_timeout = "5s" }
    }"#;
    let template = read(text).unwrap().templates.remove(0);
    assert_eq!(template.command, Some((vec!["reload".to_owned()], Duration::ZERO)));
    assert_eq!((template.destination.user.as_deref(), template.is_error_fatal), (Some("7"), false));
    assert_eq!(template.content.denied, ["env", "file"]);
}

#[test]
fn a_template_in_utf16_is_decoded_and_any_other_keeps_its_bytes() {
    let folder = tempfile::tempdir().unwrap();
    let source = folder.path().join("a.ctmpl");
    let file = folder.path().join("agent.hcl");
    std::fs::write(&file, format!("template {{ source = \"{}\" destination = \"/a\" }}", source.display()))
        .unwrap();
    let text_of = |saved: &[u8]| {
        std::fs::write(&source, saved).unwrap();
        let config = Config::read(std::slice::from_ref(&file), &LogFlags::default());
        config.map(|config| config.templates[0].content.text.clone()).map_err(|failure| failure.to_string())
    };

    assert_eq!(text_of(b"\xff\xfea\0\r\0\n\0").unwrap(), b"a\r\n");
    assert_eq!(text_of(b"M\xfcller").unwrap(), b"M\xfcller");
    assert_eq!(text_of(b"\xef\xbb\xbfa").unwrap(), b"\xef\xbb\xbfa");
    assert!(text_of(b"a\0b\0").unwrap_err().contains("save it as UTF-8"));
}

#[test]
fn templates_of_several_files_add_up_and_the_last_setting_counts() {
    let folder = tempfile::tempdir().unwrap();
    let files = [
        (
            "a.hcl",
            "# first\rvault { retry { num_retries = 3 } }\rtemplate { contents = \"a\" destination = \"/a\" }\r",
        ),
        ("b.json", "\u{feff}{\"vault\": {\"retry\": {\"num_retries\": -1}}}"),
        ("c.hcl", "template {\r\n destination = \"/c\"\r\n contents = <<E\r\nc\r\nE\r\n}\r\n"),
    ];
    for (name, text) in files {
        std::fs::write(folder.path().join(name), text).unwrap();
    }
    let config = Config::read(&[folder.path().to_owned()], &LogFlags::default()).unwrap();
    let texts: Vec<_> = config.templates.iter().map(|template| &template.content.text[..]).collect();
    assert_eq!((texts, config.retries), (vec![&b"a"[..], b"c\n"], 0));
}

#[test]
fn a_configuration_without_any_setting_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("agent.hcl"), "# Nothing yet.\n").unwrap();
    let refusal = Config::read(&[folder.path().to_owned()], &LogFlags::default()).err().unwrap().to_string();
    assert!(refusal.contains("the configuration is empty"), "{refusal}");
}
