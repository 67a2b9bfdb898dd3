//! Writes that replace a whole secret, and the two things that they can drop unnoticed: references, and the
//! client's encryption.
//!
//! Such a write does not read the version that it replaces. So the metadata remembers how that version was written.

use conclave_access::review::preview::Preview;
use conclave_kernel::shell::quoted;
use conclave_kernel::{Context, Error, Harm, HarmKind, Mount};
use conclave_proto::log::Txn;
use conclave_proto::path::SecretPath;
use prost::Enumeration;

use super::{Meta, value_authors, whole};
use crate::envelope;

/// How the newest version of a secret was written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Enumeration)]
pub(crate) enum Writing {
    Unknown = 0,
    /// The version replaced the whole secret, and no client has encrypted it.
    Whole = 1,
    /// Like `Whole`, and programs other than Conclave's own have written every version in this way. Such a program,
    /// as Terraform is, has the whole secret elsewhere, and removes a key by leaving it out.
    AlwaysWhole = 2,
}

impl Writing {
    /// Classifies a write of plain fields that replaces the whole secret with the metadata `before`.
    pub(crate) fn after(before: Option<&Meta>, is_by_own_client: bool) -> Self {
        let was_always_whole =
            before.is_none_or(|meta| meta.current_version == 0 || meta.writing() == Self::AlwaysWhole);
        if was_always_whole && !is_by_own_client { Self::AlwaysWhole } else { Self::Whole }
    }
}

/// A secret whose current version is about to be replaced.
pub(crate) struct Replaced<'a> {
    pub(crate) mount: &'a Mount,
    pub(crate) path: &'a SecretPath,
    pub(crate) meta: &'a Meta,
}

impl Replaced<'_> {
    /// Returns the harm of a next version without references.
    pub(crate) fn flattening_harm(&self, now_ms: u64) -> Option<Harm> {
        let number = self.meta.readable_version(now_ms)?;
        self.meta.has_references(number).then(|| {
            let text = format!(
                "{} has references, and the new version has none: it misses later changes of their targets. 'conclave kv \
                 patch' and 'conclave kv edit' keep references, and 'kv put -references' writes them",
                self.shown()
            );
            Harm::new(HarmKind::LostKeys, text)
        })
    }

    /// Returns the harm of a next version that its client has not encrypted.
    pub(crate) fn decryption_harm(&self, ctx: &Context<'_>) -> Result<Option<Harm>, Error> {
        let Some(number) = self.meta.readable_version(ctx.now_ms) else { return Ok(None) };
        let is_known_plain = number == self.meta.current_version && self.meta.writing() != Writing::Unknown;
        if is_known_plain || !envelope::has_marks(&value_authors::peek(ctx, self.mount, self.path, number)?.0)
        {
            return Ok(None);
        }
        Ok(Some(envelope::decryption_harm(self.mount, self.path)))
    }

    fn shown(&self) -> String {
        quoted(&[self.mount.path(), self.path.as_str()].concat())
    }
}

/// Returns the harms of a change through a cloud's API. Those APIs know neither references nor the client's encryption,
/// and some add a version in one request and make it current in another.
pub(crate) fn harms_by_cloud(
    ctx: &mut Context<'_>,
    mount: &Mount,
    path: &SecretPath,
    txn: &Txn,
) -> Result<Vec<Harm>, Error> {
    let Some(meta) = &whole::meta(ctx, mount, path)? else { return Ok(Vec::new()) };
    let replaced = Replaced { mount, path, meta };
    let harms = Vec::from_iter(
        replaced.flattening_harm(ctx.now_ms).into_iter().chain(replaced.decryption_harm(ctx)?),
    );
    if harms.is_empty() {
        return Ok(harms);
    }

    // A return to an earlier version is a rollback, which may drop both on purpose.
    let preview = Preview::new(ctx.view, &txn.writes, None);
    let after = whole::meta(&Context { view: &preview, rng: &mut *ctx.rng, ..*ctx }, mount, path)?;
    let is_replaced =
        after.is_some_and(|after| after.current() > meta.current() && !after.has_references(after.current()));
    Ok(if is_replaced { harms } else { Vec::new() })
}
