//! The variables of Vault's and OpenBao's servers, and what development mode changes in a configuration.

use std::path::PathBuf;

use conclave_hcl::{ConfigError, parse_flag};

use super::ApiTls;
use super::declared::Declared;
use super::listener::ListenerSettings;
use super::settings::{DevArgs, Settings};

/// The prefixes of variable names, in order of precedence.
const PREFIXES: [&str; 3] = ["CONCLAVE_", "VAULT_", "BAO_"];
const DEV_ADDRESS: &str = "127.0.0.1:8200";

/// A source of environment variables. An empty variable counts as unset.
#[derive(Clone, Copy)]
pub struct Variables<'a>(pub &'a dyn Fn(&str) -> Option<String>);

impl Variables<'_> {
    /// Returns the name and value of the variable that ends in `suffix` and has the highest precedence.
    fn find(self, suffix: &str) -> Option<(String, String)> {
        PREFIXES.iter().find_map(|prefix| {
            let name = format!("{prefix}{suffix}");
            let value = self.0(&name).filter(|value| !value.is_empty())?;
            Some((name, value))
        })
    }

    fn text(self, suffix: &str) -> Option<String> {
        self.find(suffix).map(|(_, value)| value)
    }

    fn flag(self, suffix: &str) -> Result<Option<bool>, ConfigError> {
        let Some((name, value)) = self.find(suffix) else { return Ok(None) };
        parse_flag(&value).map(Some).ok_or_else(|| ConfigError(format!("{name} must be true or false")))
    }

    /// Applies the variables to `declared`. They take precedence over Vault's files.
    pub fn apply(self, declared: &mut Declared) -> Result<(), ConfigError> {
        let log_format = self.find("LOG_FORMAT").map(|(name, format)| {
            let format = clap::ValueEnum::from_str(format.trim(), true);
            format.map_err(|_| ConfigError(format!("{name} must be standard or json")))
        });
        let settings = Settings {
            api_addr: self.text("API_ADDR").or_else(|| self.text("REDIRECT_ADDR")),
            cluster_addr: self.text("CLUSTER_ADDR"),
            node_name: self.text("RAFT_NODE_ID"),
            data_dir: self.text("RAFT_PATH").map(PathBuf::from),
            log_level: self.text("LOG_LEVEL"),
            log_format: log_format.transpose()?,
            ..Settings::default()
        };
        declared.vaults = settings.or(std::mem::take(&mut declared.vaults));

        declared.ui = self.flag("UI")?.or(declared.ui);
        if let Some(pod) = &mut declared.service_registration {
            pod.namespace = self.text("K8S_NAMESPACE").or(pod.namespace.take());
            pod.pod_name = self.text("K8S_POD_NAME").or(pod.pod_name.take());
        }
        // As in Vault, any value of this variable counts as true.
        declared.non_voter |= self.text("RAFT_RETRY_JOIN_AS_NON_VOTER").is_some();

        let defaults = &mut declared.mount_defaults;
        for lockout in defaults.ldap_lockout.iter_mut().chain([&mut defaults.lockout]) {
            lockout.disabled = self.flag("DISABLE_USER_LOCKOUT")?.unwrap_or(lockout.disabled);
        }
        Ok(())
    }

    /// Changes the configuration for development mode: a single in-memory node that joins no other, with an
    /// additional listener.
    pub fn apply_dev(
        self,
        args: &DevArgs,
        tls: ApiTls,
        settings: &mut Settings,
        declared: &mut Declared,
    ) -> Result<(), ConfigError> {
        let given = |flag: &Option<String>, suffix| {
            flag.clone().filter(|text| !text.is_empty()).or_else(|| self.text(suffix))
        };
        let address = given(&args.dev_listen_address, "DEV_LISTEN_ADDRESS");
        let address = declared.network.listen_address(address.as_deref().unwrap_or(DEV_ADDRESS));
        let address = address.map_err(|reason| ConfigError(format!("-dev-listen-address: {reason}")))?;
        declared
            .listeners
            .insert(0, ListenerSettings { is_dev: true, ..ListenerSettings::new(address, tls) });

        let blocks =
            [&mut declared.seals, &mut declared.retry_join, &mut declared.initialize, &mut declared.founding];
        let dropped: usize = blocks.into_iter().map(|blocks| std::mem::take(blocks).len()).sum();
        if dropped > 0 || declared.has_storage {
            let warning =
                "development mode keeps nothing: storage, seal, retry_join and initialize have no effect";
            declared.warnings.push(warning.to_owned());
        }

        declared.non_voter = false;
        declared.is_in_memory = true;
        declared.other_storage = None;
        *settings = Settings {
            data_dir: None,
            cluster_listen: None,
            cluster_addr: None,
            api_listen: None,
            tls_disable: None,
            tls_cert_file: None,
            tls_key_file: None,
            non_voter: None,
            spare: None,
            join_addr: None,
            join_token: None,
            seal_key_file: None,
            // A development node's backups would rotate out those of a real cluster.
            backup: Default::default(),
            dev_root_token: given(&args.dev_root_token_id, "DEV_ROOT_TOKEN_ID"),
            ..std::mem::take(settings)
        };
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::config::sockaddr::Network;
    use crate::config::{Config, ServerArgs};

    fn fixed_root_token(flags: &[&str]) -> Result<Option<String>, String> {
        let args = ServerArgs::try_parse_from(["server", "--data-dir", "/d"].iter().chain(flags)).unwrap();
        let variable = |name: &str| (name == "CONCLAVE_DEV_ROOT_TOKEN").then(|| "t".to_owned());
        let config =
            Config::load_in(args, None, &mut || Ok("/t".into()), Variables(&variable), Network::EXAMPLE);
        Ok(config.map_err(|error| error.to_string())?.dev_root_token.map(|token| token.expose().clone()))
    }

    #[test]
    fn only_a_development_cluster_takes_its_root_token_from_the_environment() {
        assert!(fixed_root_token(&[]).unwrap_err().contains("unset it"));
        assert_eq!(fixed_root_token(&["--dev-cluster=true"]).unwrap().as_deref(), Some("t"));
    }
}
