//! A durable work queue: a change writes a job, and the leader processes the jobs in batches, even if nodes
//! fail in between. A job is deleted with its last batch.

use conclave_proto::log::Txn;
use serde::de::DeserializeOwned;

use crate::context::Context;
use crate::crypto::{Kind, plain_key};
use crate::error::Error;
use crate::scan::right_after;
use crate::stored::{self, Stored};

/// Maximum number of jobs that are scanned to find one batch.
const JOBS_SCANNED_MAX: usize = 64;

/// Plans the next batch of work for jobs of this kind. `plan_batch` gets a job and its key, and the
/// transaction requires that the job has not changed. A job for which `plan_batch` fails, or returns `false`
/// for "not yet", stays in the queue and does not block the others.
///
/// # Errors
/// [`Error::View`]. Also the error of the first job that failed, if no job yields a batch.
pub fn next_batch<N: DeserializeOwned>(
    ctx: &mut Context<'_>,
    kind: Kind,
    mut plan_batch: impl FnMut(&mut Context<'_>, &mut Txn, &[u8], N) -> Result<bool, Error>,
) -> Result<Option<Txn>, Error> {
    let jobs = plain_key(kind);
    let mut from = jobs.clone();
    let mut first_error = None;
    for _ in 0..JOBS_SCANNED_MAX {
        let found = ctx.view.cursor_below(&jobs).seek(&from)?.filter(|(key, _)| key.starts_with(&jobs));
        let Some((key, _)) = found else { break };

        let mut txn = Txn::default();
        let planned = stored::load(ctx.view, ctx.barrier, &key, 0).and_then(|job| match job {
            Some(Stored { revision, value, .. }) => {
                txn.require(key.clone(), revision);
                plan_batch(ctx, &mut txn, &key, value)
            }
            None => Ok(false),
        });

        match planned {
            Ok(true) => return Ok(Some(txn)),
            Ok(false) => {}
            // Keep the first error and go on, so that one broken job does not block the queue.
            Err(error) => first_error = first_error.or(Some(error)),
        }
        from = right_after(&key);
    }
    first_error.map_or(Ok(None), Err)
}

#[cfg(test)]
mod tests {
    use crate::testing::Fixture;

    use super::*;

    const KIND: Kind = Kind::GroupClearing;

    fn note(fixture: &mut Fixture, name: &str, value: &impl serde::Serialize) {
        let mut txn = Txn::default();
        let key = fixture.context().barrier.key(KIND, [name]);
        stored::put(&mut fixture.context(), &mut txn, &key, name, value, 0).unwrap();
        fixture.view.apply(&txn).unwrap();
    }

    /// Processes numbers above 0, and nothing else.
    fn next(fixture: &mut Fixture) -> Result<Option<u32>, Error> {
        let mut done = None;
        let txn = next_batch(&mut fixture.context(), KIND, |_, txn, key, number: u32| {
            if number > 0 {
                done = Some(number);
                txn.delete(key.to_vec());
            }
            Ok(number > 0)
        })?;
        if let Some(txn) = txn {
            fixture.view.apply(&txn).unwrap();
        }
        Ok(done)
    }

    #[test]
    fn a_note_that_cannot_be_worked_off_stays_and_holds_up_no_other() {
        let mut fixture = Fixture::default();
        for name in ["a", "b", "c", "d"] {
            note(&mut fixture, &format!("unreadable {name}"), &"text");
            note(&mut fixture, &format!("not yet {name}"), &0);
            note(&mut fixture, name, &7);
        }
        for _ in 0..4 {
            assert_eq!(next(&mut fixture), Ok(Some(7)));
        }
        assert!(matches!(next(&mut fixture), Err(Error::Corrupt(_))), "it is told that some are left");
        assert_eq!(fixture.view.len(), 8);
    }
}
