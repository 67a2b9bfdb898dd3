//! Describes a dry run: the harms that a real run would be refused for, and what readers would get.

use conclave_access::review::preview::Preview;
use conclave_api::teams::{ChangeHarm, DryRunEffects, PlannedReading};
use conclave_kernel::{Context, Error, Harm, MountTable, Reply, stored};
use conclave_kv::reading::{self, Readable, Reading};
use conclave_kv::references::{self, Rights};
use conclave_proto::log::Txn;
use conclave_system::undo::on_view;
use serde_json::{Map, Value};

/// Maximum number of secrets whose readings are described. A rename writes many more.
const READINGS_MAX: usize = 100;

/// Adds the effects of `trial` to the data of its reply. The harms also become warnings, which every client shows.
pub fn report(
    ctx: &mut Context<'_>,
    rights: &Rights<'_>,
    trial: &Txn,
    harms: Vec<Harm>,
    reply: &mut Reply,
) -> Result<(), Error> {
    let preview = Preview::new(ctx.view, &trial.writes, None);
    let table = MountTable::load(&preview, ctx.barrier)?;
    let after = Rights { caller: rights.caller, table: &table };

    let mut secrets = Vec::new();
    for secret in
        reading::written_secrets(&on_view(ctx, &preview), &table, trial)?.into_iter().take(READINGS_MAX)
    {
        if references::are_values_known(&on_view(ctx, &preview), &after, &secret)? {
            secrets.push(secret);
        }
    }
    let effects = describe(ctx, &after, trial, harms, &secrets)?;
    reply
        .warnings
        .extend(effects.harms.iter().map(|harm| format!("This change needs -force. {}", harm.text)));

    let parse =
        |json: &[u8]| serde_json::from_slice::<Map<String, Value>>(json).map_err(|_| stored::unknown());
    let mut data = reply.data.as_deref().map_or_else(|| Ok(Map::new()), |json| parse(json))?;
    data.extend(parse(&Reply::of(&effects).data.unwrap_or_default())?);
    reply.data = Reply::json(&data).data;
    Ok(())
}

/// Lists `harms`, and what the readers of `secrets` would get after `trial`. The caller must be allowed to read them.
pub(crate) fn describe(
    ctx: &mut Context<'_>,
    rights: &Rights<'_>,
    trial: &Txn,
    mut harms: Vec<Harm>,
    secrets: &[String],
) -> Result<DryRunEffects, Error> {
    harms.sort();
    harms.dedup();

    let preview = Preview::new(ctx.view, &trial.writes, None);
    let ctx = &on_view(ctx, &preview);
    let mut readings = Vec::new();
    for secret in secrets {
        let (readable, read) = match Reading::as_caller(ctx, rights, secret)? {
            Reading::Readable(read) => (true, *read),
            Reading::Missing | Reading::Broken => (false, Readable::default()),
        };
        readings.push(PlannedReading {
            path: secret.clone(),
            readable,
            keys: read.keys.into_iter().flatten().collect(),
            expanded: read.expanded.into_iter().collect(),
            empty: read.empty.into_iter().collect(),
        });
    }
    Ok(DryRunEffects { harms: harms.into_iter().map(ChangeHarm::from).collect(), readings })
}
