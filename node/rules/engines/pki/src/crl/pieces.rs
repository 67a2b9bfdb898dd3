//! The entries of one CRL, split into records of bounded size, called pieces. A piece is never changed in place: its
//! replacement gets a new name. The CRL's `Head` record lists the names, so its revision changes whenever any piece
//! does.

use conclave_kernel::{Context, Error, stored};
use conclave_proto::log::Txn;

use crate::CRL_PIECE_RECORDS;
use crate::x509::der::Element;
use crate::x509::signature::BYTES_PER_STEP;

pub const PIECES: &str = "crl-pieces";
/// Maximum number of entries in a piece. An entry has about 50 bytes, and a revocation replaces one piece.
pub const ENTRIES_MAX: usize = if cfg!(test) { 8 } else { 1_024 };
/// Maximum number of pieces that one transaction replaces.
const REPLACED_MAX: usize = 128;

#[derive(Clone)]
pub struct Entry {
    /// When the certificate expires, in Unix seconds.
    pub not_after_s: i64,
    pub der: Vec<u8>,
}

impl Entry {
    /// Returns the serial number in DER.
    pub fn serial(&self) -> &[u8] {
        let first = Element::whole(&self.der).and_then(|entry| Element::split(entry.content));
        first.map_or(&[], |(serial, _)| serial.raw)
    }
}

pub struct Pieces<'a> {
    mount_uuid: &'a str,
    scope: &'a str,
    /// The name and the entries of each piece.
    all: Vec<(String, Vec<Entry>)>,
}

impl<'a> Pieces<'a> {
    pub fn load(
        ctx: &Context<'_>,
        mount_uuid: &'a str,
        scope: &'a str,
        names: &[String],
    ) -> Result<Self, Error> {
        let mut pieces = Self { mount_uuid, scope, all: Vec::new() };
        for name in names {
            let key = pieces.key(ctx, name);
            let record = ctx
                .view
                .get(&key)?
                .ok_or_else(|| Error::Corrupt("a piece of a CRL is missing".to_owned()))?;
            ctx.view.spend(record.sealed.len() / BYTES_PER_STEP)?;
            let payload = ctx.barrier.open(&key, &record.sealed)?.payload;

            // Each entry is stored as eight bytes of expiry, followed by its DER.
            let mut rest = payload.as_slice();
            let mut entries = Vec::new();
            while let Some((end, after)) = rest.split_first_chunk() {
                let (entry, after) = Element::split(after).ok_or_else(stored::unknown)?;
                entries.push(Entry { not_after_s: i64::from_be_bytes(*end), der: entry.raw.to_vec() });
                rest = after;
            }
            pieces.all.push((name.clone(), entries));
        }
        Ok(pieces)
    }

    fn key(&self, ctx: &Context<'_>, name: &str) -> Vec<u8> {
        CRL_PIECE_RECORDS.key(ctx.barrier, self.mount_uuid, &[self.scope, name])
    }

    pub fn names(&self) -> Vec<String> {
        self.all.iter().map(|(name, _)| name.clone()).collect()
    }

    pub fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.all.iter().flat_map(|(_, entries)| entries)
    }

    /// Returns the concatenated DER of the entries from index `first` on.
    pub fn der_from(&self, first: usize) -> Vec<u8> {
        self.entries().skip(first).map(|entry| entry.der.as_slice()).collect::<Vec<_>>().concat()
    }

    /// Appends `added`. With `expired_before_s`, also drops the entries of certificates that expired before
    /// that time, which changes the order of the remaining entries. New pieces are named after `number`, the
    /// number of the new CRL.
    pub fn change(
        &mut self,
        ctx: &mut Context<'_>,
        txn: &mut Txn,
        number: u64,
        added: Vec<Entry>,
        expired_before_s: Option<i64>,
    ) -> Result<(), Error> {
        let is_expired =
            |entry: &Entry| expired_before_s.is_some_and(|before_s| entry.not_after_s < before_s);
        let count = self.all.len();
        let mut replaced = 0;
        let mut pool = Vec::new();
        let is_changing = !added.is_empty() || self.entries().any(is_expired);

        // Dissolve the pieces that have expired entries, or room for more. Unless expired entries are being dropped,
        // only the last piece takes more, because the delta CRL relies on the order of the entries.
        for (index, (name, entries)) in std::mem::take(&mut self.all).into_iter().enumerate() {
            let may_grow = index + 1 == count || expired_before_s.is_some();
            let has_room = is_changing && may_grow && entries.len() < ENTRIES_MAX;
            if replaced < REPLACED_MAX && (has_room || entries.iter().any(is_expired)) {
                replaced += 1;
                txn.delete(self.key(ctx, &name));
                pool.extend(entries.into_iter().filter(|entry| !is_expired(entry)));
            } else {
                self.all.push((name, entries));
            }
        }

        // Store the remaining and the added entries as new pieces.
        pool.extend(added);
        for (index, entries) in pool.chunks(ENTRIES_MAX).enumerate() {
            let name = format!("{number}-{index}");
            let mut payload = Vec::new();
            for entry in entries {
                payload.extend(entry.not_after_s.to_be_bytes());
                payload.extend(&entry.der);
            }
            let key = self.key(ctx, &name);
            txn.put(key.clone(), ctx.barrier.seal(&key, PIECES, &payload, ctx.rng)?);
            self.all.push((name, entries.to_vec()));
        }
        Ok(())
    }
}
