//! Stores the deploy hooks that belong to projects. Each is a [`Receiver`] in a record of its own, so that their
//! number does not burden the settings that every node reads.

use conclave_kernel::crypto::Kind;
use conclave_kernel::{Context, Error, stored};
use conclave_proto::log::Txn;

use super::{Queue, Receiver, deployment};
use crate::alert::Settings;

/// Joins the parts of a hook's ID. No name of a receiver, a project or an environment contains it.
const SEPARATOR: char = ':';

/// Identifies a hook. The project and the environment have their fixed names.
#[derive(Clone, Copy)]
pub struct HookName<'a> {
    pub project: &'a str,
    pub environment: &'a str,
    pub name: &'a str,
}

impl<'a> HookName<'a> {
    /// Parses a hook's ID. Returns `None` for the name of another receiver.
    pub fn parse(id: &'a str) -> Option<Self> {
        let (project, rest) = id.split_once(SEPARATOR)?;
        let (environment, name) = rest.split_once(SEPARATOR)?;
        Some(Self { project, environment, name })
    }

    /// Returns the hook's ID, which is also the name of its queue.
    pub fn id(self) -> String {
        format!("{}{SEPARATOR}{}{SEPARATOR}{}", self.project, self.environment, self.name)
    }

    fn key(self, ctx: &Context<'_>) -> Vec<u8> {
        ctx.barrier.key(Kind::ProjectHook, [self.project, self.environment, self.name])
    }

    pub fn plan_save(self, ctx: &mut Context<'_>, txn: &mut Txn, hook: &Receiver) -> Result<(), Error> {
        let key = self.key(ctx);
        stored::put(ctx, txn, &key, &self.id(), hook, 0)?;
        deployment::end_pause(ctx, txn, &self.id())
    }

    /// Removes the hook, with the message that waits for it.
    pub fn plan_removal(self, ctx: &Context<'_>, txn: &mut Txn) -> Result<(), Error> {
        txn.delete(self.key(ctx));
        Queue(&self.id()).clear(ctx, txn)
    }
}

/// Returns the prefix of the keys of a project's hooks, or with `None`, of all hooks.
pub fn prefix(ctx: &Context<'_>, project: Option<&str>) -> Vec<u8> {
    ctx.barrier.key(Kind::ProjectHook, project)
}

/// Visits the hooks of a project, or with `None`, all hooks. Their projects and environments may be gone.
pub fn each(
    ctx: &Context<'_>,
    project: Option<&str>,
    mut visit: impl FnMut(HookName<'_>, Receiver) -> Result<(), Error>,
) -> Result<(), Error> {
    stored::each_below(ctx.view, ctx.barrier, &prefix(ctx, project), 0, |id, hook| {
        visit(HookName::parse(id).ok_or_else(stored::unknown)?, hook)
    })
}

/// Loads a project's hook by its ID, or another receiver by its name. Makes `txn` require that it stays unchanged.
pub fn require_receiver(ctx: &Context<'_>, txn: &mut Txn, id: &str) -> Result<Option<Receiver>, Error> {
    let Some(name) = HookName::parse(id) else {
        let settings = Settings::load(ctx.view, ctx.barrier)?;
        settings.require_unchanged(txn);
        return Ok(settings.receiver(id));
    };

    let found = stored::load::<Receiver>(ctx.view, ctx.barrier, &name.key(ctx), 0)?;
    txn.require(name.key(ctx), found.as_ref().map_or(0, |found| found.revision));
    Ok(found.map(|found| found.value))
}
