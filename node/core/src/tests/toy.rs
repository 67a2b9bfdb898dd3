//! The smallest possible engine, for tests of the code around engines: it stores texts, and computes their
//! length.

use conclave_proto::log::Txn;
use conclave_kernel::backend::{Engine, Endpoint, Request};
use conclave_kernel::mount::Mount;
use conclave_kernel::crypto::Kind;
use conclave_kernel::error::Error;
use conclave_kernel::operation::Operation::{Delete, List, Read, Write};
use conclave_kernel::context::Context;
use conclave_kernel::plan::{Plan, PlanOutcome, Reply};
use conclave_kernel::{fields, stored};
use serde_json::json;

pub struct Toy;

const TEXTS: &str = "texts";

fn key(ctx: &Context<'_>, mount: &Mount, name: &str) -> Vec<u8> {
    ctx.barrier.key(Kind::EngineRecord, [mount.uuid(), TEXTS, name])
}

impl Engine for Toy {
    fn name(&self) -> &'static str {
        "toy"
    }

    fn endpoints(&self) -> &'static [Endpoint] {
        const {
            &[
                Endpoint::new(&[List], "texts", "List texts."),
                Endpoint::new(&[Read, Write, Delete], "texts/{name}", "Read, write or delete a text."),
                Endpoint::computes("length", "Compute the length of a text."),
            ]
        }
    }

    fn types(&self) -> &'static [&'static str] {
        &["toy"]
    }

    fn creates(&self, ctx: &Context<'_>, mount: &Mount, path: &str) -> Result<bool, Error> {
        let Some(name) = path.strip_prefix("texts/") else { return Ok(false) };
        Ok(ctx.view.stamp(&key(ctx, mount, name))?.is_none())
    }

    fn handle(
        &self,
        ctx: &mut Context<'_>,
        mount: &Mount,
        request: &Request<'_>,
    ) -> Result<PlanOutcome, Error> {
        let text = || fields::text(request.body, "text")?.ok_or_else(|| Error::invalid("missing text"));
        let mut txn: Txn = mount.guarded_txn(ctx);
        let reply = match (request.path.strip_prefix("texts/"), request.operation) {
            (None, Write) if request.path == "length" => {
                return Ok(Plan::from(Reply::json(&json!({ "length": text()?.len() }))).into());
            }
            (None, List) if request.path.trim_end_matches('/') == TEXTS => {
                let below = ctx.barrier.key(Kind::EngineRecord, [mount.uuid(), TEXTS]);
                let names = stored::names_below(ctx.view, ctx.barrier, &below, ctx.now_ms)?;
                return Ok(Plan::from(Reply::json(&json!({ "keys": names }))).into());
            }
            (None, _) => return Err(Error::Unsupported),
            (Some(name), Read) => {
                let found =
                    stored::load::<String>(ctx.view, ctx.barrier, &key(ctx, mount, name), ctx.now_ms)?;
                return Ok(
                    Plan::from(Reply::json(&json!({ "text": found.ok_or(Error::NotFound)?.value }))).into()
                );
            }
            (Some(name), Write) => {
                let (key, path) = (key(ctx, mount, name), format!("{}/{name}", mount.uuid()));
                stored::put(ctx, &mut txn, &key, &path, &text()?, 0)?;
                Reply::no_content()
            }
            (Some(name), Delete) => {
                txn.delete(key(ctx, mount, name));
                Reply::no_content()
            }
            _ => return Err(Error::Unsupported),
        };
        Ok(Plan { txn, reply }.into())
    }
}

mod tests {
    use conclave_kernel::backend::engine;
    use conclave_kernel::operation::Operation;

    use crate::testing::engines::Harness;

    #[test]
    fn what_stands_around_an_engine_knows_it_from_its_folder() {
        let mut harness = Harness::new();
        harness.check(
            r#"
            POST sys/mounts/t {"type": "toy"}
            -> 204
            POST t/texts/a {"text": "abc"}
            -> 204
            GET t/texts/a
            -> 200 {"text": "abc"}
            LIST t/texts
            -> 200 {"keys": ["a"]}
            POST t/length {"text": "four"}
            -> 200 {"length": 4}
            PATCH t/texts/a {"text": "x"}
            -> 405
            POST sys/remount {"from": "t", "to": "moved"}
            -> 200
            GET moved/texts/a
            -> 200 {"text": "abc"}
            "#,
        );
        let table = harness.table();
        assert!(engine::only_reads(&table, Operation::Write, "moved/length"));
        assert!(!engine::only_reads(&table, Operation::Write, "moved/texts/a"));
        let records = harness.view.len();
        assert_eq!(harness.send("DELETE sys/mounts/moved").status, 204);
        assert!(harness.housekeep() > 0 && harness.view.len() < records, "its records go with its mount");
    }
}
