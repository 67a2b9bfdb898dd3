//! `conclave identity`: offboarding, and the members of groups.

mod belongings;
mod group;
mod offboard;
mod rotation;

use clap::Subcommand;
use conclave_client::Client;
use conclave_toolkit::failure::Failure;

use crate::output::Report;

#[derive(Subcommand)]
pub enum Identity {
    /// Revoke a person's logins, credentials and entity, and list what they created for others and
    /// the secrets to rotate (needs sudo)
    Offboard(offboard::Offboard),
    /// Add people to a group or remove them, by their names
    #[command(subcommand)]
    Group(group::Group),
}

pub async fn run(command: Identity, client: &Client) -> Result<Report, Failure> {
    match command {
        Identity::Offboard(args) => offboard::run(args, client).await,
        Identity::Group(command) => group::run(command, client).await,
    }
}
