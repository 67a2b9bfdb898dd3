//! Every parser that a stranger or another node can reach, each as a function of bytes: a [`Target`].
//!
//! A target does with its input what the server would, as far as that is pure, and asserts what
//! must hold: no panic, bounded memory, what was parsed prints and parses back to itself, and no
//! refusal repeats a secret. libFuzzer drives them (`make fuzz`); the tests run them over the
//! corpus and some thousand variations of it. Nothing here has a network, and only a few targets have a
//! disk.

mod canary;
mod memory;
mod sealing;
mod state;
mod target;

use target::{engine, http, identity, login, operator, peer, policy, seal, snapshot, storage};

/// A function that accepts any bytes.
pub struct Target {
    pub name: &'static str,
    run: fn(&[u8]),
}

/// All targets. Each has a folder of its name in `corpus/`.
pub const TARGETS: &[Target] = &[
    Target { name: "acme", run: engine::acme },
    Target { name: "aws_engine_answer", run: target::aws_engine::answer },
    Target { name: "aws_secrets", run: engine::aws_secrets::operations },
    Target { name: "aws_signature", run: target::aws::signature },
    Target { name: "aws_web_identity", run: target::aws::web_identity },
    Target { name: "batch_token", run: login::batch_token },
    Target { name: "certificate", run: identity::certificate },
    Target { name: "certificate_request", run: identity::request },
    Target { name: "configuration", run: target::configuration::file },
    Target { name: "duration", run: http::duration },
    Target { name: "forwarded", run: peer::forwarded },
    Target { name: "frames", run: target::frames::decode },
    Target { name: "google_azure", run: target::google_azure::request },
    Target { name: "guarded_header", run: target::guarded::header },
    Target { name: "guarded_response", run: target::frames::mask },
    Target { name: "http_head", run: http::head },
    Target { name: "iam_policy", run: target::iam_policy::document },
    Target { name: "join_token", run: seal::join_token },
    Target { name: "json_body", run: http::json_body },
    Target { name: "key_file", run: target::clone::key_file },
    Target { name: "key_shares", run: seal::key_shares },
    Target { name: "keyring", run: seal::keyring },
    Target { name: "kv", run: engine::secrets },
    Target { name: "ldap_response", run: |input| _ = conclave_drivers::ldap_response(input) },
    Target { name: "log_entries", run: storage::log_entries },
    Target { name: "login", run: login::login },
    Target { name: "manifest", run: storage::manifest },
    Target { name: "mounts", run: engine::mounts },
    Target { name: "ocsp_answer", run: login::ocsp_answer },
    Target { name: "operator", run: operator::bodies },
    Target { name: "other_systems", run: engine::other_systems },
    Target { name: "password_policy", run: policy::passwords },
    Target { name: "path", run: http::path },
    Target { name: "peer_message", run: peer::message },
    Target { name: "pgp_key", run: operator::pgp_key },
    Target { name: "pki", run: engine::secrets },
    Target { name: "pki_formats", run: engine::pki_formats },
    Target { name: "policy", run: policy::rules },
    Target { name: "project_file", run: target::clone::project_file },
    Target { name: "record", run: storage::record },
    Target { name: "reference", run: engine::reference },
    Target { name: "scan", run: target::clone::scan },
    Target { name: "seal_config", run: seal::config },
    Target { name: "sealed_record", run: seal::record },
    Target { name: "snapshot_file", run: snapshot::file },
    Target { name: "snapshot_parts", run: snapshot::parts },
    Target { name: "ssh", run: engine::secrets },
    Target { name: "sts_answer", run: login::sts_answer },
    Target { name: "token", run: seal::token },
    Target { name: "totp", run: engine::secrets },
    Target { name: "transit", run: engine::secrets },
    Target { name: "transit_backup", run: engine::transit_backup },
    Target { name: "vault_archive", run: target::vault_storage::archive },
    Target { name: "vault_entry", run: target::vault_storage::entry },
    Target { name: "vault_shares", run: target::vault_storage::shares },
    Target { name: "x509_chain", run: target::x509::chain },
];

impl Target {
    /// Finds a target by its name.
    pub fn find(name: &str) -> Option<&'static Self> {
        TARGETS.iter().find(|target| target.name == name)
    }

    /// # Panics
    /// When the input shows a fault; the message says which rule was broken.
    pub fn run(&self, input: &[u8]) {
        memory::bounded(input.len(), || (self.run)(input));
    }
}
