//! Stands in on Windows for the modules that exist only on Unix. Their commands fail with a message that says so.

use clap::Args;

/// Accepts all arguments, so that the user is told that the command needs Unix, and not that a flag is unknown.
#[derive(Args)]
pub struct AnyArguments {
    #[arg(hide = true, trailing_var_arg = true, allow_hyphen_values = true)]
    _words: Vec<String>,
}

pub mod agent {
    use conclave_client::Environment;
    use conclave_toolkit::failure::Failure;

    pub use super::AnyArguments as Agent;

    pub async fn run_agent(_: Agent, _: Environment) -> Result<(), Failure> {
        let failure = Failure::local("the agent runs only on Linux and macOS");
        Err(failure.with_hint("To keep a program's variables current: conclave run -watch -- COMMAND"))
    }
}

pub mod dev {
    use conclave_toolkit::failure::Failure;

    pub use super::AnyArguments as Dev;
    use crate::output::{Format, Report};

    const NO_NODES: &str = "this command starts a node, and nodes run only on Linux";

    pub async fn run(_: Dev, _: Format) -> Result<Report, Failure> {
        Err(Failure::local(NO_NODES))
    }

    pub mod throwaway {
        use conclave_client::Client;
        use conclave_toolkit::failure::Failure;

        pub async fn with_node<T>(_: impl AsyncFnOnce(Client) -> Result<T, Failure>) -> Result<T, Failure> {
            Err(Failure::local(super::NO_NODES))
        }
    }
}

pub mod editor {
    use conclave_toolkit::failure::Failure;

    pub enum Editor {}

    impl Editor {
        pub fn new() -> Result<Self, Failure> {
            let failure = Failure::local(
                "kv edit runs only on Linux and macOS, because Windows has no folder in memory for the editor's file",
            );
            Err(failure.with_hint("To change a field: conclave kv patch PATH KEY=VALUE"))
        }

        pub async fn edit(&mut self, _: &str) -> Result<String, Failure> {
            match *self {}
        }

        pub async fn unless_interrupted<T>(&mut self, _: impl Future<Output = T>) -> Result<T, Failure> {
            match *self {}
        }
    }
}
