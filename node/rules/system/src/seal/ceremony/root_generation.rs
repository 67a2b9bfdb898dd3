//! A new root token, for the holders of a quorum of key shares: `sys/generate-root`, and
//! `sys/generate-root-token` as OpenBao names it.
//!
//! The token is returned XORed with a one-time password that only the cluster and the caller who began the ceremony
//! know, or encrypted to that caller's PGP key. So the response to the last share does not reveal the token to the
//! share's holder, or to anybody else who sees it.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use conclave_access::token;
use conclave_api::cluster::ceremony::{KeyShareRequest, RootGenerationRequest, RootGenerationStatus};
use conclave_kernel::crypto::Kind;
use conclave_kernel::{Context, Error, Operation, Plan, Reply, base62};
use conclave_keys::pgp::{self, Recipient};
use conclave_proto::secret::Secret;
use conclave_schema::Payload;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::quorum::SubmittedShares;
use super::{
    CEREMONY_MS, Ceremony, Form, Running, Seal, begun_by, cancel, load, new_nonce, plan_end, plan_keep,
    with_field_warnings,
};

/// The lengths of OpenBao's and Vault's one-time passwords, which client programs have built in. Clients
/// decode a token only if it is as long as the password. So a password of these lengths gets a shorter token,
/// with at least 142 random bits and no checksum.
const SHORT_PASSWORDS: [usize; 2] = [26, 28];
const TOKEN_PREFIX: &str = "s.";
const REPEATED: &str = "given key has already been provided during this generation operation";

/// The generation of a root token.
#[derive(Clone, Serialize, Deserialize)]
struct Generation {
    nonce: String,
    /// The one-time password, as long as the token; empty if there is a recipient.
    otp: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    recipient: Option<Recipient>,
    /// The hash of the token that began the generation.
    begun_by: Option<String>,
    shown: SubmittedShares,
}

impl Running for Generation {
    const KIND: Kind = Kind::RootGeneration;

    fn shown(&self) -> &SubmittedShares {
        &self.shown
    }

    fn begun_by(&self) -> Option<&str> {
        self.begun_by.as_deref()
    }
}

/// Reads, begins or cancels the generation.
pub(super) fn attempt(
    ctx: &mut Context<'_>,
    ceremony: &Ceremony<'_>,
    seal: &Seal,
    payload: Payload<'_, RootGenerationRequest>,
) -> Result<Plan<RootGenerationStatus>, Error> {
    let current = load::<Generation>(ctx, seal)?;
    match ceremony.operation {
        Operation::Read => {
            let progress = GenerationStatus {
                generation: current.map(|found| found.value),
                ..GenerationStatus::default()
            };
            Ok(progress.reply(ceremony.form, seal).into())
        }
        Operation::Write => begin(ctx, ceremony, seal, current.is_some(), payload),
        Operation::Delete => cancel(ctx, ceremony, seal, current.as_ref()),
        _ => Err(Error::Unsupported),
    }
}

fn begin(
    ctx: &mut Context<'_>,
    ceremony: &Ceremony<'_>,
    seal: &Seal,
    is_running: bool,
    payload: Payload<'_, RootGenerationRequest>,
) -> Result<Plan<RootGenerationStatus>, Error> {
    let request = payload.parse()?;
    let is_short = has_short_password(&request);
    let given = request.otp.filter(|otp| !otp.is_empty());
    if given.as_ref().is_some_and(|otp| otp.len() != token::TOKEN_CHARACTERS) && !is_short {
        return Err(Error::invalid("OTP string has incorrect length"));
    }

    if pgp::is_given(payload.json(), "pgp_key") {
        if given.is_some() {
            return Err(Error::invalid("give either otp or pgp_key, not both"));
        }
        ctx.view.spend(pgp::STEPS)?;
    }
    let recipient = Recipient::in_field(payload.json(), "pgp_key", ctx.now_ms)?;

    if is_running {
        return Err(Error::invalid("root generation already in progress"));
    }
    let shown = SubmittedShares::empty_for(&seal.config)?;

    // A caller who gave neither a password nor a PGP key gets a generated password.
    let made = (given.is_none() && recipient.is_none()).then(|| token::one_time_password(ctx.rng));
    let otp = given.or_else(|| made.clone()).unwrap_or_default();
    let generation =
        Generation { nonce: new_nonce(ctx.rng), otp, recipient, begun_by: begun_by(&ceremony.caller), shown };
    let txn = plan_keep(ctx, seal, &generation, ctx.now_ms + CEREMONY_MS)?;

    let progress =
        GenerationStatus { generation: Some(generation), otp: made, ..GenerationStatus::default() };
    Ok(Plan { txn, reply: with_field_warnings(progress.reply(ceremony.form, seal), ceremony.form, payload) })
}

pub(super) fn has_short_password(request: &RootGenerationRequest) -> bool {
    request.otp.as_ref().is_some_and(|otp| SHORT_PASSWORDS.contains(&otp.len()))
}

/// Takes one share. The share that completes the quorum creates the root token.
pub(super) fn update(
    ctx: &mut Context<'_>,
    ceremony: &Ceremony<'_>,
    seal: &Seal,
    payload: Payload<'_, KeyShareRequest>,
) -> Result<Plan<RootGenerationStatus>, Error> {
    let current = load::<Generation>(ctx, seal)?;
    if ceremony.operation != Operation::Write {
        return Err(Error::Unsupported);
    }

    let KeyShareRequest { key: share, nonce } = payload.parse()?;
    match ceremony.form {
        Form::OpenBao if nonce.is_empty() => return Err(Error::invalid("nonce is required")),
        Form::OpenBao if share.is_empty() => return Err(Error::invalid("key is required")),
        Form::Vault if share.is_empty() => {
            return Err(Error::invalid("'key' must be specified in request body as JSON"));
        }
        _ => {}
    }

    let current = current.ok_or_else(|| Error::invalid("no root generation in progress"))?;
    let mut generation = current.value;
    if nonce != generation.nonce {
        return Err(Error::invalid(format!(
            "incorrect nonce supplied; nonce for this root generation operation is \"{}\"",
            generation.nonce
        )));
    }

    let mut progress = GenerationStatus { is_update: true, ..GenerationStatus::default() };
    let txn = if generation.shown.take(&seal.config, &share, REPEATED)? {
        // The token must be as long as the one-time password.
        let length = generation.otp.len();
        let short = SHORT_PASSWORDS.contains(&length).then(|| {
            let random = Zeroizing::new(base62::random(length - TOKEN_PREFIX.len(), ctx.rng));
            Zeroizing::new([TOKEN_PREFIX, random.as_str()].concat())
        });
        let (root_token, made) = token::plan_root_token(ctx, short.as_ref().map(|text| text.as_str()))?;

        let mut txn = plan_end::<Generation>(ctx, seal)?;
        txn.preconditions.extend(made.preconditions);
        txn.writes.extend(made.writes);

        progress.encoded_token = Some(match &generation.recipient {
            Some(recipient) => STANDARD.encode(recipient.encrypt(root_token.expose().as_bytes(), ctx.rng)?),
            None => encode(&root_token, &generation.otp),
        });
        txn
    } else {
        plan_keep(ctx, seal, &generation, current.expires_at_ms)?
    };

    progress.generation = Some(generation);
    Ok(Plan { txn, reply: with_field_warnings(progress.reply(ceremony.form, seal), ceremony.form, payload) })
}

/// XORs the token with the one-time password, and encodes the result as `bao operator generate-root -decode`
/// expects it.
fn encode(token: &Secret<String>, otp: &str) -> String {
    let mixed: Zeroizing<Vec<u8>> =
        Zeroizing::new(token.expose().bytes().zip(otp.bytes()).map(|(token, otp)| token ^ otp).collect());
    debug_assert_eq!(mixed.len(), token.expose().len());
    STANDARD_NO_PAD.encode(&*mixed)
}

/// The contents of a response about the generation of a root token.
#[derive(Default)]
struct GenerationStatus {
    generation: Option<Generation>,
    is_update: bool,
    /// The generated one-time password. It is returned once, to the caller who began the ceremony.
    otp: Option<String>,
    encoded_token: Option<String>,
}

impl GenerationStatus {
    fn reply(&self, form: Form, seal: &Seal) -> Reply<RootGenerationStatus> {
        let nonce = self.generation.as_ref().map(|generation| generation.nonce.as_str());
        let progress = self.generation.as_ref().map_or(0, |generation| generation.shown.count());
        let encoded = self.encoded_token.as_deref().unwrap_or_default();
        let otp_length = if self.is_update { 0 } else { token::TOKEN_CHARACTERS };
        let otp = self.otp.as_deref().unwrap_or_default();
        let recipient = self.generation.as_ref().and_then(|generation| generation.recipient.as_ref());
        let fingerprint = recipient.map_or("", |recipient| recipient.fingerprint.as_str());
        let started = nonce.is_some();

        // Vault sends every member, and OpenBao only those that apply.
        let is_vault = form == Form::Vault;
        let has_attempt = is_vault || started;
        let has_token = is_vault || self.is_update;
        let has_password = is_vault || !self.is_update;

        Reply::of(&RootGenerationStatus {
            started,
            progress,
            required: seal.config.threshold(),
            complete: self.encoded_token.is_some(),
            nonce: has_attempt.then(|| nonce.unwrap_or_default().to_owned()),
            pgp_fingerprint: has_attempt.then(|| fingerprint.to_owned()),
            encoded_token: has_token.then(|| encoded.to_owned()),
            encoded_root_token: is_vault.then(|| encoded.to_owned()),
            otp: has_password.then(|| otp.to_owned()),
            otp_length: has_password.then_some(otp_length),
        })
    }
}
