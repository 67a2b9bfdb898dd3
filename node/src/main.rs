//! The full program: `conclave server` is this crate, every other program is `conclave-cli`.

use std::process::ExitCode;

/// A request makes some fifty small allocations. jemalloc hands out the memory that a thread has freed last, which the
/// processor still has in its cache.
///
/// RocksDB keeps the C library's allocator: a preloaded library that allocates when it is asked for the time, as libfaketime
/// does, would deadlock in a `malloc` that asks for the time.
#[cfg(feature = "full")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

pub(crate) fn main() -> ExitCode {
    let server = conclave_cli::Server {
        main: conclave_server::command::main,
        recover: conclave_server::recovery::command::recover::run,
        examine_data: conclave_server::recovery::command::inventory::examine,
        recover_root: conclave_server::recovery::command::recover_root::run,
        audit_search: conclave_server::audit::search::run,
        audit_verify: conclave_server::audit::verify::run,
        vault_seal: conclave_server::seal::config::of_vault,
        backup_verify: conclave_server::backup::command::run,
    };
    let local = conclave_cli::Local {
        version: conclave_server::version::current(),
        server: Some(server),
        policy_format: |text| conclave_access::policy::format(text).map_err(|error| error.to_string()),
    };
    conclave_cli::run(std::env::args_os(), &local)
}
