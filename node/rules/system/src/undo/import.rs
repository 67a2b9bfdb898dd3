//! Imports an engine's item from another server. As for a rollback, the caller needs the right to write the object,
//! and the write is recorded in its history.

use conclave_access::review::preview::Preview;
use conclave_kernel::backend::endpoint::capture;
use conclave_kernel::import::{Item, Outcome};
use conclave_kernel::{Context, Error, Operation, Query};
use conclave_proto::log::Txn;
use conclave_schema::{Object, Request};
use zeroize::Zeroizing;

use super::Undo;
use super::realm::on_view;
use super::track::{Tracker, VersionCause};

#[derive(Request)]
struct EngineItem<'a> {
    /// The item's path below the mount.
    path: String,
    fields: Option<&'a Object>,
}

impl Undo<'_> {
    /// Imports one item of `sys/import/engines/MOUNT`.
    pub fn import(&self, ctx: &mut Context<'_>, txn: &mut Txn, item: &Item<'_>) -> Result<Outcome, Error> {
        let mount = self.realm.mount.filter(|mount| !mount.is_auth());
        let mount = mount.ok_or_else(|| Error::invalid("no secrets engine is mounted at this path"))?;
        let engine = self.realm.types.engines.of(mount)?;
        let EngineItem { path, fields } = &EngineItem::parse(item.fields)?;
        let found = engine.imports().iter().find_map(|row| Some((row, capture(row.pattern, path)?)));
        let (row, name) = found.ok_or_else(|| Error::invalid("this engine imports nothing at this path"))?;
        let body = fields.ok_or_else(|| Error::invalid("missing fields"))?;

        // The mark, which the import's journal keeps, is a keyed hash of the item's state in this cluster. It tells
        // whether the item has changed since it was imported.
        let mark = |ctx: &Context<'_>| {
            let state = row.state.map(|state| state(ctx, mount, name)).transpose()?.flatten();
            let text = state.map(|state| Zeroizing::new(state.to_string()));
            Ok::<_, Error>(text.map(|text| ctx.barrier.token_hash(text.as_bytes())))
        };

        for written in row.writes.iter().map(|pattern| pattern.replace("{name}", name)) {
            let mut right =
                self.right(ctx, Operation::Write, &written, engine.creates(ctx, mount, &written)?);
            right.needs_sudo |= engine.sudo_reason(&written, body).is_some();
            self.caller.acl().require(&right)?;
        }

        let before = mark(ctx)?;
        if item.is_known && !item.mark.is_empty() && before.is_none() {
            return Ok(Outcome::Ended);
        }

        let mut planned = (row.plan)(ctx, mount, name, body)?;
        let preview = Preview::new(ctx.view, &planned.writes, None);
        let after = mark(&on_view(ctx, &preview))?;
        match before {
            Some(same) if after.as_ref() == Some(&same) => return Ok(Outcome::Brought(same)),
            Some(changed) if changed != item.mark && !item.overwrites => return Ok(Outcome::Differs),
            _ => {}
        }

        let query = &Query::default();
        let cause = VersionCause::Write;
        Tracker { realm: self.realm, path, query, author: self.author, cause }.track(ctx, &mut planned)?;
        txn.append(planned);
        Ok(Outcome::Brought(after.unwrap_or_default()))
    }
}
