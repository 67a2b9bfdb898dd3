//! The flags with which `conclave set` guards a key.

use clap::Args;
use conclave_api::guarded::{Destination, GuardRequest};
use conclave_toolkit::failure::Failure;
use serde_json::Value;

#[derive(Args)]
pub struct GuardFlags {
    /// Let programs under 'conclave run' use the key at this provider, and let nobody read it: anthropic, gemini, github,
    /// openai, openrouter, stripe, or a host, with its port unless that is 443. Can be repeated; hosts replace those of a preset
    #[arg(long, value_name = "PROVIDER", value_delimiter = ',', conflicts_with = "references")]
    guard: Vec<String>,
    /// With -guard, the header that carries the key; can be repeated. NAME=VALUE is sent to the cluster instead, as with
    /// every command [default: the preset's, or Authorization]
    #[arg(long, value_name = "NAME")]
    header: Vec<String>,
    /// With -guard, send the key only with such requests, as in 'GET /v1/*'; + stands for one segment. Can be repeated
    #[arg(long, value_name = "RULE", requires = "guard")]
    allow: Vec<String>,
    /// With -guard, never send the key with such requests; can be repeated
    #[arg(long, value_name = "RULE", requires = "guard")]
    deny: Vec<String>,
    /// With -guard, keep the guarded value of each KEY. Its hosts, headers and requests can then only become fewer
    #[arg(long, requires = "guard")]
    pub keep_value: bool,
}

impl GuardFlags {
    /// Returns what the request says of each key's guard, or `None` without `-guard`. The flags are checked here too, so that
    /// nobody types a value in vain.
    pub fn to_body(&self) -> Result<Option<Value>, Failure> {
        let headers = Vec::from_iter(self.header.iter().filter(|header| !header.contains('=')).cloned());
        if self.guard.is_empty() && !headers.is_empty() {
            return Err(Failure::usage(
                "-header takes NAME=VALUE, or with -guard the name of the key's header",
            ));
        }
        if self.guard.is_empty() {
            return Ok(None);
        }

        // A word without a dot or a port counts as a preset, so that a misspelt preset is not taken for a host.
        let (hosts, mut presets): (Vec<_>, Vec<_>) =
            self.guard.iter().cloned().partition(|name| name.contains(['.', ':']));
        if presets.len() > 1 {
            return Err(Failure::usage(
                "-guard takes one preset at most. Write a host with its domain or its port",
            ));
        }
        let request = GuardRequest {
            preset: presets.pop().unwrap_or_default(),
            hosts,
            headers,
            allow: self.allow.clone(),
            deny: self.deny.clone(),
        };
        Destination::from_request(&request)
            .map_err(|invalid| Failure::usage(format!("-guard: {invalid}")))?;
        Ok(Some(request.to_body()))
    }
}

/// Says where a guarded key may be sent, for its author and its approvers.
pub fn describe(destination: &Destination) -> String {
    let mut text =
        format!("works only at {}, in {}", destination.shown_hosts(), destination.headers.join(" or "));
    let preset = destination.preset();
    if preset.is_none_or(|preset| destination.allow != preset.allow) {
        let any = destination.allow.is_empty();
        text +=
            &format!(", for {}", if any { "all requests".to_owned() } else { destination.allow.join(", ") });
    }

    let is_usual = |rule: &&String| preset.is_some_and(|preset| preset.deny.contains(&rule.as_str()));
    let denied = Vec::from_iter(destination.deny.iter().filter(|rule| !is_usual(rule)).map(String::as_str));
    if !denied.is_empty() {
        text += &format!(", never for {}", denied.join(", "));
    }
    text
}
