//! Key rotation, and what a quorum of key shares authorizes: new shares, root tokens and automatic seals.

use conclave_core::seal::ceremony::Form::{OpenBao, Vault};
use conclave_core::seal::ceremony::{Step, Target};
use conclave_kernel::Operation::{Delete, Read, Write};
use conclave_kernel::backend::schema::{
    Field, boolean, choice, duration, ignored, integer, secret, text, texts,
};
use conclave_kernel::{Context, Error, Plan, PlanOutcome, Reply};

use super::super::Label::Sys;
use super::super::row::Format::Any;
use super::super::row::{Route, Special, route};
use crate::envelope::Shape;
use crate::failure::Failure;
use crate::service::plan::Permitted;
use crate::service::sys::{cluster_ca, keys, root_key, root_recovery, seals, strict_mode};

pub(super) const ROUTES: &[Route] = &[
    route(Sys, &[Read], "sys/key-status", "Read the active encryption key's term.")
        .reply(|_, request| Ok(Reply::json(&keys::status(request.decision.unsealed))))
        .special(Special::ShowsKeyring)
        .shape(Shape::Doubled),
    route(Sys, &[Read], "sys/rotate/config", "Read the settings of automatic key rotation.")
        .reply(read_rotation),
    route(Sys, &[Write], "sys/rotate/config", "Configure automatic key rotation.")
        .decide(Any, write_rotation)
        .fields(&[ROTATION]),
    route(Sys, &[Read], "sys/rotate/keyring/config", "Read the settings of automatic key rotation.")
        .reply(read_rotation),
    route(Sys, &[Write], "sys/rotate/keyring/config", "Configure automatic key rotation.")
        .decide(Any, write_rotation)
        .fields(&[ROTATION]),
    route(Sys, &[Write], "sys/rotate/keyring", "Rotate the encryption key.")
        .decide(Any, rotate)
        .no_fields()
        .sudo(),
    route(Sys, &[Write], "sys/rotate", "Rotate the encryption key.").decide(Any, rotate).no_fields().sudo(),
    route(Sys, &[Write], "sys/rotate/root", "Replace the root key and the encryption key.")
        .local(|service, cluster, call, _| Box::pin(root_key::rotate(service, cluster, call)))
        .fields(&[ROOT_KEY])
        .sudo(),
    route(Sys, &[Read, Write], "sys/cluster/ca", "Read the cluster's CA, or move the end of its overlap.")
        .local(|service, cluster, call, _| Box::pin(cluster_ca::answer(service, cluster, call)))
        .fields(&[&[
            duration("overlap", "How long from now the API keeps certificates of the old CA.").required()
        ]])
        .sudo(),
    route(Sys, &[Read, Write], "sys/cluster/strict", "Read or set strict mode.")
        .local(|service, cluster, call, _| Box::pin(strict_mode::answer(service, cluster, call)))
        .fields(&[&[
            boolean("enabled", "Peers unseal nobody, and no disk has a key for the cluster port.").required()
        ]])
        .sudo(),
    route(
        Sys,
        &[Write],
        "sys/recover-root/challenge",
        "Prove this node's data, and get a challenge for its seal.",
    )
    .when_sealed(|service, call| Box::pin(root_recovery::challenge(service, call)))
    .unchecked_fields(&[PROOF]),
    route(Sys, &[Write], "sys/recover-root/token", "Prove this node's data and seal, and get a root token.")
        .when_sealed(|service, call| Box::pin(root_recovery::token(service, call)))
        .unchecked_fields(&[PROOF]),
    route(Sys, &[Read, Write, Delete], "sys/generate-root/attempt", MAKE_ROOT)
        .ceremony(Step::RootAttempt, Vault)
        .unchecked_fields(&[ROOT_ATTEMPT, SHARE_AS_TOKEN])
        .shape(Shape::Bare),
    route(Sys, &[Write], "sys/generate-root/update", GIVE_SHARE)
        .ceremony(Step::RootUpdate, Vault)
        .unchecked_fields(&[SHARE])
        .shape(Shape::Bare),
    route(Sys, &[Read, Write, Delete], "sys/generate-root-token/attempt", MAKE_ROOT)
        .ceremony(Step::RootAttempt, OpenBao)
        .unchecked_fields(&[ROOT_ATTEMPT, SHARE_AS_TOKEN]),
    route(Sys, &[Write], "sys/generate-root-token/update", GIVE_SHARE)
        .ceremony(Step::RootUpdate, OpenBao)
        .unchecked_fields(&[SHARE]),
    route(Sys, &[Read, Write, Delete], "sys/rekey/init", REKEY)
        .ceremony(Step::RekeyInit(Target::Unseal), Vault)
        .unchecked_fields(&[NEW_SHARES, SHARE_AS_TOKEN])
        .shape(Shape::Bare),
    route(Sys, &[Write], "sys/rekey/update", GIVE_SHARE)
        .ceremony(Step::RekeyUpdate(Target::Unseal), Vault)
        .unchecked_fields(&[SHARE])
        .shape(Shape::Bare),
    route(Sys, &[Read, Write, Delete], "sys/rekey/verify", VERIFY)
        .ceremony(Step::RekeyVerify(Target::Unseal), Vault)
        .unchecked_fields(&[NEW_SHARE])
        .shape(Shape::Bare),
    route(Sys, &[Read, Write, Delete], "sys/rekey-recovery-key/init", REKEY)
        .ceremony(Step::RekeyInit(Target::Recovery), Vault)
        .unchecked_fields(&[NEW_SHARES, SHARE_AS_TOKEN])
        .shape(Shape::Bare),
    route(Sys, &[Write], "sys/rekey-recovery-key/update", GIVE_SHARE)
        .ceremony(Step::RekeyUpdate(Target::Recovery), Vault)
        .unchecked_fields(&[SHARE])
        .shape(Shape::Bare),
    route(Sys, &[Read, Write, Delete], "sys/rekey-recovery-key/verify", VERIFY)
        .ceremony(Step::RekeyVerify(Target::Recovery), Vault)
        .unchecked_fields(&[NEW_SHARE])
        .shape(Shape::Bare),
    route(Sys, &[Read, Delete], "sys/rekey/backup", BACKUP)
        .ceremony(Step::RekeyBackup, Vault)
        .shape(Shape::Doubled),
    route(Sys, &[Read, Delete], "sys/rekey/recovery-key-backup", BACKUP)
        .ceremony(Step::RekeyBackup, Vault)
        .shape(Shape::Doubled),
    route(Sys, &[Read, Delete], "sys/rotate/root/backup", BACKUP).ceremony(Step::RekeyBackup, OpenBao),
    route(Sys, &[Read, Delete], "sys/rotate/recovery/backup", BACKUP).ceremony(Step::RekeyBackup, OpenBao),
    route(Sys, &[Read, Write, Delete], "sys/static-seal/init", STATIC_SEAL)
        .ceremony(Step::SealChangeInit, Vault)
        .unchecked_fields(&[STATIC_KEY, SHARE_AS_TOKEN])
        .shape(Shape::Bare),
    route(Sys, &[Write], "sys/static-seal/update", GIVE_SHARE)
        .ceremony(Step::SealChangeUpdate, Vault)
        .unchecked_fields(&[SHARE])
        .shape(Shape::Bare),
    route(Sys, &[Read], "sys/seals", "Try every automatic seal at every node.")
        .local(|service, cluster, _, _| Box::pin(seals::read(service, cluster)))
        .sudo(),
    route(Sys, &[Write], "sys/seals/add", "Add a seal of the nodes' configuration.")
        .local(|service, cluster, call, _| {
            Box::pin(seals::change(service, cluster, call, seals::Change::Add))
        })
        .fields(&[SEAL])
        .sudo(),
    route(Sys, &[Write], "sys/seals/remove", "Remove an automatic seal.")
        .local(|service, cluster, call, _| {
            Box::pin(seals::change(service, cluster, call, seals::Change::Remove))
        })
        .fields(&[SEAL])
        .sudo(),
    route(Sys, &[Read, Delete], "sys/seals/change", SEAL_CHANGE)
        .ceremony(Step::SealChangeInit, Vault)
        .shape(Shape::Bare),
    route(Sys, &[Write], "sys/seals/approve", GIVE_SHARE)
        .ceremony(Step::SealChangeUpdate, Vault)
        .unchecked_fields(&[SHARE])
        .shape(Shape::Bare),
    route(Sys, &[Read, Write, Delete], "sys/rotate/root/init", REKEY)
        .ceremony(Step::RekeyInit(Target::Unseal), OpenBao)
        .unchecked_fields(&[NEW_SHARES, SHARE_AS_TOKEN]),
    route(Sys, &[Write], "sys/rotate/root/update", GIVE_SHARE)
        .ceremony(Step::RekeyUpdate(Target::Unseal), OpenBao)
        .unchecked_fields(&[SHARE]),
    route(Sys, &[Read, Write, Delete], "sys/rotate/root/verify", VERIFY)
        .ceremony(Step::RekeyVerify(Target::Unseal), OpenBao)
        .unchecked_fields(&[NEW_SHARE]),
    route(Sys, &[Read, Write, Delete], "sys/rotate/recovery/init", REKEY)
        .ceremony(Step::RekeyInit(Target::Recovery), OpenBao)
        .unchecked_fields(&[NEW_SHARES, SHARE_AS_TOKEN]),
    route(Sys, &[Write], "sys/rotate/recovery/update", GIVE_SHARE)
        .ceremony(Step::RekeyUpdate(Target::Recovery), OpenBao)
        .unchecked_fields(&[SHARE]),
    route(Sys, &[Read, Write, Delete], "sys/rotate/recovery/verify", VERIFY)
        .ceremony(Step::RekeyVerify(Target::Recovery), OpenBao)
        .unchecked_fields(&[NEW_SHARE]),
];

const MAKE_ROOT: &str = "Start, inspect or cancel the generation of a root token.";
const GIVE_SHARE: &str = "Submit a key share.";
const REKEY: &str = "Start, inspect or cancel the replacement of the key shares.";
const STATIC_SEAL: &str = "Start, inspect or cancel adding or removing a static seal key.";
const SEAL_CHANGE: &str = "Inspect or cancel the change of a seal that waits for key shares.";
const BACKUP: &str = "Read or delete the PGP-encrypted backup of the key shares.";
const VERIFY: &str = "Verify the new key shares before they replace the old ones.";

const ROTATION: &[Field] = &[
    boolean("enabled", "Rotate the encryption key automatically. Default: true."),
    duration("interval", "Rotate a key of this age, at least 24h. Default: age does not count."),
    integer("max_operations", "Rotate after this many encryptions, at least a million."),
];
const ROOT_KEY: &[Field] = &[
    boolean(
        "keep_batch_tokens",
        "Batch tokens and STS sessions stay valid. Not after a leak: the old root key can forge them.",
    ),
    boolean("replace_ca", "Also replace the CA of the nodes. All members must be unsealed."),
    duration("ca_overlap", "How long the API keeps certificates of the old CA. Default: 30 days."),
];
const PROOF: &[Field] = &[
    text("nonce", "A nonce, as `conclave operator recover-root` sends it.").required(),
    text("mac", "The MAC that proves the caller's access.").required(),
];
const SHARE_AS_TOKEN: &[Field] = &[secret("key", "A current key share, from a caller that has no token.")];
const ROOT_ATTEMPT: &[Field] = &[
    secret("otp", "The one-time password that masks the token. Default: the server makes one."),
    text("pgp_key", "A public PGP key to encrypt the token with, instead of a password."),
];
const SHARE: &[Field] = &[
    secret("key", "One key share.").required(),
    text("nonce", "The nonce of the running attempt.").required(),
];
const NEW_SHARE: &[Field] = &[
    secret("key", "One of the new key shares.").required(),
    text("nonce", "The nonce of the verification.").required(),
];
const NEW_SHARES: &[Field] = &[
    integer("secret_shares", "The number of new shares.").required(),
    integer("secret_threshold", "How many of them are a quorum.").required(),
    texts("pgp_keys", "One public PGP key for each share, to encrypt it with."),
    boolean("backup", "Keep a copy of the PGP-encrypted shares in the cluster."),
    boolean("require_verification", "The old shares stay valid until a quorum of the new ones is shown."),
    ignored("stored_shares"),
];
const STATIC_KEY: &[Field] = &[choice("action", "add remove", "What to do with the static key.").required()];
const SEAL: &[Field] =
    &[text("name", "The name of the seal. Without one in its block, that is its type.").required()];

fn read_rotation(ctx: &mut Context<'_>, _: &Permitted<'_>) -> Result<Reply, Error> {
    Ok(Reply::json(&keys::config(&keys::Rotation::load(ctx)?.0)))
}

fn write_rotation(ctx: &mut Context<'_>, request: &Permitted<'_>) -> Result<PlanOutcome, Failure> {
    Ok(Plan { txn: keys::plan_config(ctx, request.fields)?, reply: Reply::no_content() }.into())
}

fn rotate(ctx: &mut Context<'_>, request: &Permitted<'_>) -> Result<PlanOutcome, Failure> {
    let txn = keys::plan_rotation(request.decision.cluster, request.decision.unsealed, ctx)?;
    Ok(Plan { txn, reply: Reply::no_content() }.into())
}
