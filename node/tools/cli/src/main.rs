//! The client-only program (`make client`): the command line, the agent and `run`, without the server and RocksDB.

use std::process::ExitCode;

fn main() -> ExitCode {
    let local = conclave_cli::Local {
        version: concat!(env!("CARGO_PKG_VERSION"), "+client"),
        server: None,
        // Checks only the syntax, because the code that knows the rules of policies would link the server's
        // cryptography.
        policy_format: |text| conclave_hcl::format_policy(text).map_err(|error| error.to_string()),
    };
    conclave_toolkit::platform::with_large_stack(|| conclave_cli::run(std::env::args_os(), &local))
}
