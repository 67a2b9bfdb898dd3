//! New key shares for the same root key: `sys/rekey`, and `sys/rotate/root/init` as OpenBao names it.
//!
//! If verification was requested, the new shares are not valid until a quorum of them was
//! submitted; until then the old ones are. The seal's configuration is replaced by one write, so
//! that at any moment exactly one set is valid.
//!
//! A cluster without shares has no quorum to ask: a token with `sudo` gets its first recovery keys at once.
//!
//! The stored answer to the last share is the only place where shares are kept without being encrypted to a
//! PGP key, unless the client asks for response wrapping. It is encrypted a second time, by a key that
//! follows from the idempotency key, because the old shares would otherwise open the new ones in a later
//! backup.

use conclave_api::cluster::ceremony::{
    KeyShareEncryption, KeyShareRequest, NewKeyShares, RekeyAttempt, RekeyRequest, RekeyResult, RekeyStatus,
    RekeyVerificationRequest, RekeyVerificationStatus,
};
use conclave_kernel::crypto::{Kind, plain_key};
use conclave_kernel::{Context, Error, Operation, Plan, Reply, Stored};
use conclave_keys::pgp::{self, Recipient};
use conclave_proto::log::Txn;
use conclave_schema::{Either, Payload};
use serde::{Deserialize, Serialize};

use super::super::config::SealConfig;
use super::super::handout::Handout;
use super::super::init::replace_shares;
use super::quorum::{SubmittedShares, recognise};
use super::rekey_backup::Backup;
use super::{
    CEREMONY_MS, Caller, Ceremony, Form, Running, Seal, begun_by, cancel, check_cancel, load, new_nonce,
    plan_end, plan_keep, with_field_warnings,
};

/// A rekey that is in progress.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Rekey {
    nonce: String,
    shares: u8,
    threshold: u8,
    verify: bool,
    /// The hash of the token that began the rekey.
    begun_by: Option<String>,
    shown: SubmittedShares,
    made: Option<PendingShares>,
    /// The PGP key to which each new share is encrypted. If empty, the shares are returned in clear.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    holders: Vec<Recipient>,
    /// Whether the cluster keeps a copy of the encrypted shares.
    #[serde(default)]
    backup: bool,
}

/// New shares that were returned, and must be verified before they are valid.
#[derive(Clone, Serialize, Deserialize)]
struct PendingShares {
    nonce: String,
    /// The future seal configuration, in its stored form. Holds no secret.
    config: String,
    shown: SubmittedShares,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    backup: Option<Backup>,
}

impl Rekey {
    fn encryption(&self) -> KeyShareEncryption {
        let fingerprints = self.holders.iter().map(|holder| holder.fingerprint.clone());
        KeyShareEncryption {
            pgp_fingerprints: (!self.holders.is_empty()).then(|| fingerprints.collect()),
            backup: self.backup,
        }
    }

    fn verification_nonce(&self, form: Form) -> Option<String> {
        match (&self.made, form) {
            (Some(made), _) => Some(made.nonce.clone()),
            (None, Form::OpenBao) => Some(String::new()),
            (None, Form::Vault) => None,
        }
    }
}

impl Running for Rekey {
    const KIND: Kind = Kind::Rekey;

    fn shown(&self) -> &SubmittedShares {
        &self.shown
    }

    fn begun_by(&self) -> Option<&str> {
        self.begun_by.as_deref()
    }
}

/// Returns the backup of new shares that are not verified yet.
pub(super) fn unverified_backup(ctx: &Context<'_>, seal: &Seal) -> Result<Option<Backup>, Error> {
    Ok(load::<Rekey>(ctx, seal)?.and_then(|rekey| rekey.value.made?.backup))
}

/// The response of a step that may make the new shares.
type StatusOrShares = Either<RekeyStatus, NewKeyShares>;
/// The response of a step that may end the verification.
type StatusOrResult = Either<RekeyVerificationStatus, RekeyResult>;

/// Reads, begins or cancels the replacement.
pub(super) fn init(
    ctx: &mut Context<'_>,
    ceremony: &Ceremony<'_>,
    seal: &Seal,
    payload: Payload<'_, RekeyRequest>,
) -> Result<Plan<StatusOrShares>, Error> {
    let current = load::<Rekey>(ctx, seal)?;
    match ceremony.operation {
        Operation::Read => Ok(status(current.as_ref().map(|found| &found.value), ceremony.form, seal).into()),
        Operation::Write => begin(ctx, ceremony, seal, current.is_some(), payload),
        Operation::Delete => cancel(ctx, ceremony, seal, current.as_ref()),
        _ => Err(Error::Unsupported),
    }
}

/// Reads, continues or restarts the verification of the new shares.
pub(super) fn verification(
    ctx: &mut Context<'_>,
    ceremony: &Ceremony<'_>,
    seal: &Seal,
    payload: Payload<'_, RekeyVerificationRequest>,
) -> Result<Plan<StatusOrResult>, Error> {
    let current = load::<Rekey>(ctx, seal)?;
    let errors = ErrorMessages(ceremony.form);
    match ceremony.operation {
        Operation::Read => Ok(verify_status(&current.ok_or_else(|| errors.no_configuration())?.value).into()),
        Operation::Write => verify(ctx, ceremony, seal, current, payload),
        Operation::Delete => restart_verify(ctx, ceremony, seal, current),
        _ => Err(Error::Unsupported),
    }
}

fn begin(
    ctx: &mut Context<'_>,
    ceremony: &Ceremony<'_>,
    seal: &Seal,
    is_running: bool,
    payload: Payload<'_, RekeyRequest>,
) -> Result<Plan<StatusOrShares>, Error> {
    let request = payload.parse()?;
    if request.stored_shares != 0 {
        return Err(Error::invalid("stored_shares is not supported: key shares are never stored in clear"));
    }
    let (shares, threshold) = check_split(request.secret_shares, request.secret_threshold)?;

    if pgp::is_given(payload.json(), "pgp_keys") {
        ctx.view.spend(pgp::STEPS)?;
    } else if request.backup {
        return Err(Error::invalid(
            "cannot request a backup of the new keys without providing PGP keys for encryption",
        ));
    }
    let holders = Recipient::for_shares(payload.json(), "pgp_keys", shares, ctx.now_ms)?;

    if is_running {
        return Err(ErrorMessages(ceremony.form).already_running());
    }

    // A cluster without shares has no quorum to wait for, so it gets its first shares at once.
    let is_first = seal.config.shares() == 0;
    let rekey = Rekey {
        nonce: new_nonce(ctx.rng),
        shares,
        threshold,
        verify: request.require_verification,
        begun_by: begun_by(&ceremony.caller),
        shown: if is_first { SubmittedShares::default() } else { SubmittedShares::empty_for(&seal.config)? },
        made: None,
        holders,
        backup: request.backup,
    };
    if is_first {
        check_first(ceremony)?;
        let Plan { txn, reply } = make_shares(ctx, ceremony, seal, rekey, ctx.now_ms + CEREMONY_MS)?;
        return Ok(Plan { txn, reply: with_field_warnings(reply, ceremony.form, payload) });
    }

    let txn = plan_keep(ctx, seal, &rekey, ctx.now_ms + CEREMONY_MS)?;
    Ok(Plan {
        txn,
        reply: with_field_warnings(status(Some(&rekey), ceremony.form, seal), ceremony.form, payload),
    })
}

/// Checks that the caller may make the first recovery keys of a cluster.
fn check_first(ceremony: &Ceremony<'_>) -> Result<(), Error> {
    match (&ceremony.caller, ceremony.form) {
        (Caller::Token { may_sudo: true, .. }, Form::OpenBao) => Ok(()),
        // Vault's clients expect no keys in this answer, and would drop them unseen.
        (Caller::Token { may_sudo: true, .. }, Form::Vault) => Err(Error::invalid(
            "this cluster has no recovery keys yet. Make the first ones at sys/rotate/recovery/init: \
             conclave operator rekey -target=recovery -init -verify",
        )),
        _ => Err(Error::Denied),
    }
}

fn check_split(shares: i64, threshold: i64) -> Result<(u8, u8), Error> {
    let wrong = |why: &str| Error::invalid(format!("invalid rekey seal configuration: {why}"));
    match (shares, threshold) {
        (..=0, _) => Err(wrong("shares must be at least one")),
        (_, ..=0) => Err(wrong("threshold must be at least one")),
        (shares, threshold) if threshold > shares => Err(wrong("threshold cannot be larger than shares")),
        (2.., 1) => Err(wrong("threshold must be greater than one for multiple shares")),
        (shares, threshold) => match (u8::try_from(shares), u8::try_from(threshold)) {
            (Ok(shares), Ok(threshold)) => Ok((shares, threshold)),
            _ => Err(wrong("shares must be less than 256")),
        },
    }
}

/// Takes one of the old shares. The share that completes the quorum makes the new ones.
pub(super) fn update(
    ctx: &mut Context<'_>,
    ceremony: &Ceremony<'_>,
    seal: &Seal,
    payload: Payload<'_, KeyShareRequest>,
) -> Result<Plan<StatusOrShares>, Error> {
    let current = load::<Rekey>(ctx, seal)?;
    if ceremony.operation != Operation::Write {
        return Err(Error::Unsupported);
    }

    let errors = ErrorMessages(ceremony.form);
    let KeyShareRequest { key: share, nonce } = payload.parse()?;
    if share.is_empty() {
        return Err(errors.no_key());
    }

    let current = current.ok_or_else(|| errors.none_running())?;
    let mut rekey = current.value;
    if let Some(made) = &rekey.made {
        return Err(errors.already_made(&made.nonce));
    }
    errors.check_nonce(&nonce, &rekey.nonce)?;

    if !rekey.shown.take(&seal.config, &share, errors.repeated())? {
        let txn = plan_keep(ctx, seal, &rekey, current.expires_at_ms)?;
        let reply = status(Some(&rekey), ceremony.form, seal);
        return Ok(Plan { txn, reply: with_field_warnings(reply, ceremony.form, payload) });
    }

    let Plan { txn, reply } = make_shares(ctx, ceremony, seal, rekey, current.expires_at_ms)?;
    Ok(Plan { txn, reply: with_field_warnings(reply, ceremony.form, payload) })
}

/// Makes the new shares and returns them in the reply. They become valid at once, unless they must be
/// verified.
fn make_shares(
    ctx: &mut Context<'_>,
    ceremony: &Ceremony<'_>,
    seal: &Seal,
    mut rekey: Rekey,
    ends_ms: u64,
) -> Result<Plan<StatusOrShares>, Error> {
    ctx.view.spend(rekey.holders.len() * pgp::STEPS)?;
    let (mut config, shares) =
        replace_shares(&seal.config, ceremony.root_key, rekey.shares, rekey.threshold, ctx.now_ms, ctx.rng)?;
    if rekey.holders.is_empty() && ceremony.is_wrapped {
        // A wrapped response is stored with the new shares in it, encrypted under the present root key. So that key
        // would reveal the shares, and through them every later root key that is wrapped to them. Forgetting the
        // shares' public key prevents such wrapping.
        config.forget_public_key();
    }

    let handout = Handout::new(&shares, &rekey.holders, ctx.rng)?;
    let backup = rekey.backup.then(|| Backup::new(&rekey.nonce, &rekey.holders, &handout));

    let txn = if rekey.verify {
        let shown = SubmittedShares::empty_for(&config)?;
        let config = String::from_utf8(config.to_bytes()).expect("JSON is text");
        rekey.made = Some(PendingShares { nonce: new_nonce(ctx.rng), config, shown, backup });
        plan_keep(ctx, seal, &rekey, ends_ms)?
    } else {
        config.mark_shares_unverified();
        plan_seal(ctx, seal, &config, backup.as_ref())?
    };
    Ok(Plan { txn, reply: new_shares_reply(&rekey, handout, ceremony.form) })
}

/// Takes one of the new shares. The share that completes their quorum makes them valid.
fn verify(
    ctx: &mut Context<'_>,
    ceremony: &Ceremony<'_>,
    seal: &Seal,
    current: Option<Stored<Rekey>>,
    payload: Payload<'_, RekeyVerificationRequest>,
) -> Result<Plan<StatusOrResult>, Error> {
    let errors = ErrorMessages(ceremony.form);
    let RekeyVerificationRequest { key: share, nonce } = payload.parse()?;
    if share.is_empty() {
        return Err(errors.no_key());
    }
    if matches!(ceremony.caller, Caller::Keeper) {
        check_keeper(seal, current.as_ref().map(|found| &found.value), &share)?;
    }

    let current = current.ok_or_else(|| errors.none_running())?;
    let mut rekey = current.value;
    let made = rekey.made.as_mut().ok_or_else(|| errors.none_to_verify())?;
    if nonce.get()? != made.nonce {
        return Err(Error::invalid(format!(
            "incorrect nonce supplied; nonce for this verify operation is \"{}\"",
            made.nonce
        )));
    }

    let config = SealConfig::from_bytes(made.config.as_bytes())?;
    let repeated = "given key has already been provided during this verify operation";
    let (txn, reply) = if made.shown.take(&config, &share, repeated)? {
        let reply = Reply::of(&Either::Right(RekeyResult {
            nonce: made.nonce.clone(),
            complete: true,
            warnings: Vec::new(),
        }));
        (plan_seal(ctx, seal, &config, made.backup.as_ref())?, reply)
    } else {
        (plan_keep(ctx, seal, &rekey, current.expires_at_ms)?, verify_status(&rekey))
    };
    Ok(Plan { txn, reply: with_field_warnings(reply, ceremony.form, payload) })
}

/// Ends the rekey and stores the shares of `prepared`. From then on the new shares open the seal, and the old
/// ones do not.
fn plan_seal(
    ctx: &mut Context<'_>,
    seal: &Seal,
    prepared: &SealConfig,
    backup: Option<&Backup>,
) -> Result<Txn, Error> {
    let mut txn = plan_end::<Rekey>(ctx, seal)?;
    txn.put(plain_key(Kind::SealConfig), seal.config.with_shares_of(prepared).to_bytes());
    if let Some(backup) = backup {
        backup.put(ctx, &mut txn)?;
    }
    Ok(txn)
}

/// Checks that `share` is one of the old or new shares. A caller who has neither a token nor a share must learn
/// nothing about the ceremony.
fn check_keeper(seal: &Seal, rekey: Option<&Rekey>, share: &str) -> Result<(), Error> {
    if recognise(&seal.config, share).is_ok() {
        return Ok(());
    }
    let made = rekey.and_then(|rekey| rekey.made.as_ref()).ok_or(Error::Denied)?;
    let config = SealConfig::from_bytes(made.config.as_bytes())?;
    recognise(&config, share).map(drop).map_err(|_| Error::Denied)
}

/// Discards the shares that were submitted so far; submitting them again requires the new nonce.
fn restart_verify(
    ctx: &mut Context<'_>,
    ceremony: &Ceremony<'_>,
    seal: &Seal,
    current: Option<Stored<Rekey>>,
) -> Result<Plan<StatusOrResult>, Error> {
    let errors = ErrorMessages(ceremony.form);
    let current = current.ok_or_else(|| errors.no_configuration())?;
    let mut rekey = current.value;
    check_cancel(&ceremony.caller, rekey.begun_by.as_deref())?;

    let Some(made) = rekey.made.as_mut() else { return Ok(verify_status(&rekey).into()) };
    made.shown = SubmittedShares::empty_for(&SealConfig::from_bytes(made.config.as_bytes())?)?;
    made.nonce = new_nonce(ctx.rng);
    let txn = plan_keep(ctx, seal, &rekey, current.expires_at_ms)?;
    Ok(Plan { txn, reply: verify_status(&rekey) })
}

fn status(rekey: Option<&Rekey>, form: Form, seal: &Seal) -> Reply<StatusOrShares> {
    let required = seal.config.threshold();
    let is_vault = form == Form::Vault;
    let Some(rekey) = rekey else {
        return Reply::of(&Either::Left(RekeyStatus {
            required,
            attempt: is_vault.then(RekeyAttempt::default),
            encryption: is_vault.then(KeyShareEncryption::default),
            ..RekeyStatus::default()
        }));
    };

    let attempt = RekeyAttempt {
        nonce: rekey.nonce.clone(),
        // The submitted shares are used up once the new ones exist.
        progress: if rekey.made.is_some() { 0 } else { rekey.shown.count() },
        verification_required: rekey.verify,
    };
    Reply::of(&Either::Left(RekeyStatus {
        started: true,
        threshold: rekey.threshold,
        shares: rekey.shares,
        required,
        attempt: Some(attempt),
        encryption: (is_vault || !rekey.holders.is_empty()).then(|| rekey.encryption()),
        verification_nonce: rekey.verification_nonce(form),
        warnings: Vec::new(),
    }))
}

/// Builds the response with the new shares, which are returned only once.
fn new_shares_reply(rekey: &Rekey, handout: Handout, form: Form) -> Reply<StatusOrShares> {
    Reply::of(&Either::Right(NewKeyShares {
        nonce: rekey.nonce.clone(),
        complete: true,
        keys: handout.hex,
        keys_base64: handout.base64,
        encryption: rekey.encryption(),
        verification_required: rekey.verify,
        verification_nonce: rekey.verification_nonce(form),
        warnings: Vec::new(),
    }))
}

fn verify_status(rekey: &Rekey) -> Reply<StatusOrResult> {
    let made = rekey.made.as_ref();
    Reply::of(&Either::Left(RekeyVerificationStatus {
        nonce: made.map(|made| made.nonce.clone()).unwrap_or_default(),
        started: made.is_some(),
        threshold: rekey.threshold,
        shares: rekey.shares,
        progress: made.map_or(0, |made| made.shown.count()),
        warnings: Vec::new(),
    }))
}

/// The error messages, in the words of each API.
struct ErrorMessages(Form);

impl ErrorMessages {
    fn pick(&self, vault: &str, openbao: &str) -> Error {
        Error::invalid(match self.0 {
            Form::Vault => vault,
            Form::OpenBao => openbao,
        })
    }

    fn already_running(&self) -> Error {
        self.pick("rekey already in progress", "rotation already in progress")
    }

    fn none_running(&self) -> Error {
        self.pick("no barrier rekey in progress", "no rotation in progress")
    }

    fn no_configuration(&self) -> Error {
        self.pick("no rekey configuration found", "no rotation configuration found")
    }

    fn none_to_verify(&self) -> Error {
        self.pick("no rekey verification in progress", "no rotation verification in progress")
    }

    fn no_key(&self) -> Error {
        self.pick("'key' must be specified in request body as JSON", "missing required field 'key'")
    }

    fn repeated(&self) -> &'static str {
        match self.0 {
            Form::Vault => "given key has already been provided during this generation operation",
            Form::OpenBao => "given key has already been provided during this rotation",
        }
    }

    fn already_made(&self, nonce: &str) -> Error {
        let what = match self.0 {
            Form::Vault => "rekey operation",
            Form::OpenBao => "rotation",
        };
        Error::invalid(format!(
            "{what} already finished; verification must be performed; nonce for the verification operation \
             is \"{nonce}\""
        ))
    }

    fn check_nonce(&self, given: &str, expected: &str) -> Result<(), Error> {
        match (self.0, given) {
            (_, given) if given == expected => Ok(()),
            (Form::OpenBao, "") => Err(Error::invalid("missing required field 'nonce'")),
            (Form::Vault, _) => Err(Error::invalid(format!(
                "incorrect nonce supplied; nonce for this rekey operation is \"{expected}\""
            ))),
            (Form::OpenBao, _) => {
                Err(Error::invalid(format!("incorrect nonce supplied; nonce for rotation is \"{expected}\"")))
            }
        }
    }
}
