//! Keeps the rotation of a secret in the trash, and resumes it when the secret is restored.

use conclave_access::review::preview::{Preview, append_step};
use conclave_kernel::{Context, Error, Harm, HarmKind, Mount, MountTable, Stored, stored};
use conclave_proto::log::Txn;
use conclave_proto::path::SecretPath;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::{Rotation, item, load, put, record_name};

/// A rotation without its work in progress, which the secret's deletion ends.
#[derive(Serialize, Deserialize)]
pub struct Suspended {
    /// The name of the rotation's record, because a rotation is tied to its secret's path.
    name: String,
    rotation: Rotation,
}

impl Suspended {
    /// Returns a secret's rotation as JSON text, or `None` if it is not rotated.
    pub fn export(
        ctx: &Context<'_>,
        mount: &Mount,
        path: &SecretPath,
    ) -> Result<Option<Zeroizing<String>>, Error> {
        let name = record_name(path);
        let Some(found) = load(ctx, mount.uuid(), &name)? else { return Ok(None) };
        let Rotation { settings, follows, aws, planned_ms, retiring, history, completed, .. } = found.value;
        // The deletion revokes a webhook's earlier value. A random one stays in the secret until its time is over.
        let retiring = if settings.is_random { retiring } else { None };
        let rotation = Rotation {
            retiring,
            settings,
            follows,
            aws,
            planned_ms,
            begins_ms: planned_ms,
            history,
            completed,
            ..Rotation::default()
        };
        let json = serde_json::to_string(&Self { name, rotation }).map_err(|_| stored::unknown())?;
        Ok(Some(json.into()))
    }

    pub fn parse(json: &str) -> Result<Self, Error> {
        serde_json::from_str(json).map_err(|_| stored::unknown())
    }

    /// Resumes the rotation of a secret that `txn` restores from the trash of `source`. Returns a harm instead if the secret
    /// gets another path, or if the caller could not have configured the rotation. `may_configure` is given the API path of
    /// the credentials that the secret follows.
    pub fn resume(
        self,
        ctx: &mut Context<'_>,
        txn: &mut Txn,
        source: &Mount,
        (mount, path): (&Mount, &SecretPath),
        may_configure: impl FnOnce(Option<String>) -> bool,
    ) -> Result<Option<Harm>, Error> {
        let credentials = match &self.rotation.follows {
            Some(role) => role.credentials_path(&MountTable::load(ctx.view, ctx.barrier)?),
            None => None,
        };
        let remedy = if source.uuid() != mount.uuid() || record_name(path) != self.name {
            "A rotation only comes back at the path that it had, so not elsewhere or after a rename: configure it again afterwards"
        } else if self.rotation.follows.is_some() && credentials.is_none() {
            "Restore the database mount that it follows first"
        } else if !may_configure(credentials) {
            "Ask somebody who may configure rotations to restore it"
        } else {
            return self.put(ctx, txn, mount).map(|()| None);
        };
        let text = format!("{}{} comes back without its rotation. {remedy}", mount.path(), path.as_str());
        Ok(Some(Harm::new(HarmKind::LiftedSafeguard, text)))
    }

    fn put(self, ctx: &mut Context<'_>, txn: &mut Txn, mount: &Mount) -> Result<(), Error> {
        let Self { name, mut rotation } = self;
        if let Some(role) = &rotation.follows {
            // `txn` may already add another follower to the same role.
            let preview = Preview::new(ctx.view, &txn.writes, None);
            let planned = &mut Context { view: &preview, rng: &mut *ctx.rng, ..*ctx };
            let mut step = Txn::default();
            role.add_follower(planned, &mut step, &item(mount.uuid(), &name))?;
            append_step(txn, step);

            // The role may have got other credentials meanwhile.
            rotation.begins_ms = ctx.now_ms;
        }
        put(ctx, txn, mount.uuid(), &name, Stored { revision: 0, expires_at_ms: 0, value: rotation })
    }
}
