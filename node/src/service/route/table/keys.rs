//! Key rotation, and what a quorum of key shares authorizes: new shares, root tokens and automatic seals.

use conclave_core::seal::ceremony::{self, Step, Target};
use conclave_kernel::Operation;
use conclave_kernel::operation::Operation::{Delete, Read, Write};

use super::super::{Action, Route, Scope, SealsRequest};
use super::{open, token};

/// A path that key shares authorize. A client without a token submits a share instead; the handler decides.
const fn shares(
    step: Step,
    form: ceremony::Form,
    operations: &'static [Operation],
    pattern: &'static str,
    summary: &'static str,
) -> Route {
    token(Action::Ceremony(step, form), operations, pattern, Scope::Replicated, summary)
}

const fn seals(
    request: SealsRequest,
    operations: &'static [Operation],
    pattern: &'static str,
    summary: &'static str,
) -> Route {
    token(Action::Seals(request), operations, pattern, Scope::Node, summary).with_sudo()
}

const VAULT: ceremony::Form = ceremony::Form::Vault;
const OPENBAO: ceremony::Form = ceremony::Form::OpenBao;
const RWD: &[Operation] = &[Read, Write, Delete];
const MAKE_ROOT: &str = "Start, inspect or cancel the generation of a root token.";
const GIVE_SHARE: &str = "Submit a key share.";
const REKEY: &str = "Start, inspect or cancel the replacement of the key shares.";
const STATIC_SEAL: &str = "Start, inspect or cancel adding or removing a static seal key.";
const SEAL_CHANGE: &str = "Inspect or cancel the change of a seal that waits for key shares.";
const BACKUP: &str = "Read or delete the PGP-encrypted backup of the key shares.";
const VERIFY: &str = "Verify the new key shares before they replace the old ones.";

pub(super) const ROUTES: &[Route] = &[
    token(
        Action::KeyStatus,
        &[Read],
        "sys/key-status",
        Scope::Replicated,
        "Read the active encryption key's term.",
    ),
    token(
        Action::ReadRotateConfig,
        &[Read],
        "sys/rotate/config",
        Scope::Replicated,
        "Read the settings of automatic key rotation.",
    ),
    token(
        Action::WriteRotateConfig,
        &[Write],
        "sys/rotate/config",
        Scope::Replicated,
        "Configure automatic key rotation.",
    ),
    token(
        Action::ReadRotateConfig,
        &[Read],
        "sys/rotate/keyring/config",
        Scope::Replicated,
        "Read the settings of automatic key rotation.",
    ),
    token(
        Action::WriteRotateConfig,
        &[Write],
        "sys/rotate/keyring/config",
        Scope::Replicated,
        "Configure automatic key rotation.",
    ),
    token(
        Action::RotateKeyring,
        &[Write],
        "sys/rotate/keyring",
        Scope::Replicated,
        "Rotate the encryption key.",
    )
    .with_sudo(),
    token(Action::RotateKeyring, &[Write], "sys/rotate", Scope::Replicated, "Rotate the encryption key.")
        .with_sudo(),
    open(
        Action::RootChallenge,
        &[Write],
        "sys/recover-root/challenge",
        Scope::Node,
        "Prove this node's data, and get a challenge for its seal.",
    ),
    open(
        Action::RootRecovery,
        &[Write],
        "sys/recover-root/token",
        Scope::Node,
        "Prove this node's data and seal, and get a root token.",
    ),
    shares(Step::RootAttempt, VAULT, RWD, "sys/generate-root/attempt", MAKE_ROOT),
    shares(Step::RootUpdate, VAULT, &[Write], "sys/generate-root/update", GIVE_SHARE),
    shares(Step::RootAttempt, OPENBAO, RWD, "sys/generate-root-token/attempt", MAKE_ROOT),
    shares(Step::RootUpdate, OPENBAO, &[Write], "sys/generate-root-token/update", GIVE_SHARE),
    shares(Step::RekeyInit(Target::Unseal), VAULT, RWD, "sys/rekey/init", REKEY),
    shares(Step::RekeyUpdate(Target::Unseal), VAULT, &[Write], "sys/rekey/update", GIVE_SHARE),
    shares(Step::RekeyVerify(Target::Unseal), VAULT, RWD, "sys/rekey/verify", VERIFY),
    shares(Step::RekeyInit(Target::Recovery), VAULT, RWD, "sys/rekey-recovery-key/init", REKEY),
    shares(Step::RekeyUpdate(Target::Recovery), VAULT, &[Write], "sys/rekey-recovery-key/update", GIVE_SHARE),
    shares(Step::RekeyVerify(Target::Recovery), VAULT, RWD, "sys/rekey-recovery-key/verify", VERIFY),
    shares(Step::RekeyBackup, VAULT, &[Read, Delete], "sys/rekey/backup", BACKUP),
    shares(Step::RekeyBackup, VAULT, &[Read, Delete], "sys/rekey/recovery-key-backup", BACKUP),
    shares(Step::RekeyBackup, OPENBAO, &[Read, Delete], "sys/rotate/root/backup", BACKUP),
    shares(Step::RekeyBackup, OPENBAO, &[Read, Delete], "sys/rotate/recovery/backup", BACKUP),
    shares(Step::SealChangeInit, VAULT, RWD, "sys/static-seal/init", STATIC_SEAL),
    shares(Step::SealChangeUpdate, VAULT, &[Write], "sys/static-seal/update", GIVE_SHARE),
    seals(SealsRequest::List, &[Read], "sys/seals", "Try every automatic seal at every node."),
    seals(SealsRequest::Add, &[Write], "sys/seals/add", "Add a seal of the nodes' configuration."),
    seals(SealsRequest::Remove, &[Write], "sys/seals/remove", "Remove an automatic seal."),
    shares(Step::SealChangeInit, VAULT, &[Read, Delete], "sys/seals/change", SEAL_CHANGE),
    shares(Step::SealChangeUpdate, VAULT, &[Write], "sys/seals/approve", GIVE_SHARE),
    shares(Step::RekeyInit(Target::Unseal), OPENBAO, RWD, "sys/rotate/root/init", REKEY),
    shares(Step::RekeyUpdate(Target::Unseal), OPENBAO, &[Write], "sys/rotate/root/update", GIVE_SHARE),
    shares(Step::RekeyVerify(Target::Unseal), OPENBAO, RWD, "sys/rotate/root/verify", VERIFY),
    shares(Step::RekeyInit(Target::Recovery), OPENBAO, RWD, "sys/rotate/recovery/init", REKEY),
    shares(Step::RekeyUpdate(Target::Recovery), OPENBAO, &[Write], "sys/rotate/recovery/update", GIVE_SHARE),
    shares(Step::RekeyVerify(Target::Recovery), OPENBAO, RWD, "sys/rotate/recovery/verify", VERIFY),
];
