//! What the code that runs commands must know about each of them.

use crate::arguments::Command;
use crate::command::access_key::AccessKey;
use crate::command::kv::Kv;
use crate::command::logical::{self, Read};
use crate::command::operator::Operator;
use crate::command::policy::Policy;
use crate::command::token::Token;

pub struct Properties {
    /// Whether the command sends requests that need no token, so that it must not first log in as a service.
    pub needs_no_token: bool,
    /// Whether the command can print the wrapping token of a response.
    pub can_be_wrapped: bool,
    /// Whether the command shows the fields of one secret.
    pub has_fields: bool,
    /// Whether the command changes nothing if its requests to the cluster are held back. Other commands cannot
    /// be previewed, because they would change this machine or another server although no request is sent.
    pub only_sends_requests: bool,
    /// Whether `-force` only says that a write has no data. Vault's users type it there by habit, so it must not
    /// accept harms.
    pub force_means_no_data: bool,
}

/// The properties of a command that has none of the special ones.
const PLAIN: Properties = Properties {
    needs_no_token: false,
    can_be_wrapped: false,
    has_fields: false,
    only_sends_requests: false,
    force_means_no_data: false,
};
/// The properties of a command that can be previewed, and is otherwise plain.
const REQUESTS: Properties = Properties { only_sends_requests: true, ..PLAIN };

impl Properties {
    /// Returns the properties of a command. The match has no default arm, so that a new command must be given
    /// its properties.
    pub fn of(command: &Command) -> Self {
        use {Command as C, Operator as O};

        match command {
            C::Read(Read { path, .. }) => {
                Self { needs_no_token: logical::is_open(path), can_be_wrapped: true, ..REQUESTS }
            }
            C::Write(write) => Self {
                needs_no_token: logical::is_open(&write.path),
                can_be_wrapped: true,
                force_means_no_data: !write.has_data(),
                ..REQUESTS
            },
            C::Patch(patch) => Self { force_means_no_data: !patch.has_data(), ..REQUESTS },
            C::Unwrap(_) => Self { needs_no_token: true, can_be_wrapped: true, ..REQUESTS },
            C::List(_) | C::Token(Token::Create(_)) => Self { can_be_wrapped: true, ..REQUESTS },
            C::Kv(Kv::Get(_)) => Self { can_be_wrapped: true, has_fields: true, ..REQUESTS },
            C::AccessKey(AccessKey::Create(_)) => Self { has_fields: true, ..PLAIN },

            C::Status
            | C::Operator(
                O::Init(_) | O::Unseal(_) | O::CheckShare(_) | O::Status | O::GenerateRoot(_) | O::Rekey(_),
            ) => Self { needs_no_token: true, ..REQUESTS },
            C::Operator(O::RecoverRoot(_)) => Self { needs_no_token: true, ..PLAIN },
            C::Operator(O::Recover(_)) | C::Policy(Policy::Fmt { .. }) => PLAIN,

            C::Audit(_)
            | C::Auth(_)
            | C::Delete(_)
            | C::Kv(_)
            | C::Lease(_)
            | C::Login(_)
            | C::Members
            | C::Monitor(_)
            | C::Operator(_)
            | C::PathHelp(_)
            | C::Plugin(_)
            | C::Policy(_)
            | C::Secrets(_)
            | C::Token(_)
            | C::VersionHistory => REQUESTS,

            C::Access(_)
            | C::AccessKey(_)
            | C::Agent(_)
            | C::Check(_)
            | C::Cluster(_)
            | C::Debug(_)
            | C::Dev(_)
            | C::Doctor(_)
            | C::Env(_)
            | C::Export(_)
            | C::Get(_)
            | C::History(_)
            | C::Identity(_)
            | C::Import(_)
            | C::Invitation(_)
            | C::Join(_)
            | C::JoinToken(_)
            | C::Key(_)
            | C::Keys(_)
            | C::Leaked(_)
            | C::Leave(_)
            | C::Logout(_)
            | C::Pki(_)
            | C::Print(_)
            | C::Project(_)
            | C::Protect(_)
            | C::Receiver(_)
            | C::Run(_)
            | C::Scan(_)
            | C::Server { .. }
            | C::Set(_)
            | C::Setup(_)
            | C::Ssh(_)
            | C::Team(_)
            | C::Transit(_)
            | C::Trash(_)
            | C::Unprotect(_)
            | C::Unset(_)
            | C::Version
            | C::Watch(_) => PLAIN,
        }
    }
}
