//! Compares policies, tokens and their rights, secret IDs, and leases. Credentials are looked up by their
//! accessors, so that none of their uses is spent.

use std::collections::{BTreeMap, BTreeSet};

use conclave_api::token::TokenLookup;
use conclave_client::Request;
use conclave_proto::policy_name;
use conclave_schema::Response;
use futures::lock::Mutex;
use serde_json::{Value, json};

use super::findings::{Finding, Verdict, expect};
use super::servers::{Servers, expect_both};
use super::{accounts, members};
use crate::json::{lenient, text, texts, unix_ms};
use crate::policy_text;
use crate::responses::{Identity, Policy};

const TOKEN: &str = "policies identity_policies entity_id meta num_uses bound_cidrs renewable path role";
const SECRET_ID: &str = "cidr_list token_bound_cidrs metadata secret_id_num_uses";
/// Policies that are part of the server.
const BUILT_IN: [&str; 4] = ["control-group", "default-ceiling", "response-wrapping", "root"];
/// How much two times may differ, because servers round them differently.
const TOLERANCE_MS: u64 = 2_000;
const PATHS_PER_REQUEST: usize = 64;
const REMEMBERED_MAX: usize = 10_000;

/// The members that explain why a token, a secret ID or a lease expires at different times on the two servers.
#[derive(Response)]
struct Renewal {
    last_renewal: String,
    orphan: bool,
}

/// Caches the comparisons of rights. Most tokens share their policies and entity with others, and need no
/// further request.
#[derive(Default)]
pub struct Rights {
    /// The paths of the rules that each policy has on either server.
    paths_by_policy: Mutex<BTreeMap<String, Vec<String>>>,
    /// The combinations of policies and entity whose rights were found to be the same.
    same: Mutex<BTreeSet<String>>,
}

/// Reads a policy from both servers. Returns `None` if it is built in, or is a default policy that nobody has
/// changed on either server.
async fn read_policy(servers: &Servers, name: &str) -> Result<Option<(Value, Value)>, Finding> {
    if BUILT_IN.contains(&name) {
        return Ok(None);
    }
    let (source, target) = servers.each(Request::get(format!("sys/policies/acl/{name}"))).await?;
    let [there, here] = [&source, &target].map(lenient::<Policy>);
    let is_default = |policy: &Policy| name == "default" && policy_text::is_unchanged_default(policy.text());
    if (is_default(&there) || policy_text::is_old_default(there.text())) && is_default(&here) {
        return Ok(None);
    }
    Ok(Some((source, target)))
}

pub async fn policy(servers: &Servers, name: &str) -> Verdict {
    let (mut source, target) = read_policy(servers, name).await?.ok_or(Finding::Absent)?;
    expect_both(&source, &target)?;
    if let Some(rewritten) = policy_text::rewrite(lenient::<Policy>(&source).text(), &servers.ids) {
        source["policy"] = rewritten.text.into();
    }
    members::compare(&source, &target, "policy expiration")
}

pub async fn token(servers: &Servers, rights: &Rights, accessor: &str) -> Verdict {
    let lookup = Request::post("auth/token/lookup-accessor", json!({ "accessor": accessor }));
    let (mut source, target) = servers.each(lookup).await?;

    let [there, here] = [&source, &target].map(lenient::<TokenLookup>);

    // Vault reports the token of a deleted role as renewable, but does not renew it.
    if here.renewable == Some(false)
        && !there.role.is_empty()
        && servers.source(Request::get(format!("auth/token/roles/{}", there.role))).await?.is_null()
    {
        source["renewable"] = false.into();
    }

    // In a rehearsal, root tokens are skipped. The throwaway node's own root token is of no interest, and the
    // import has already reported those of the source.
    if servers.snapshot_ms.is_some() && (there.policies == ["root"] || here.policies == ["root"]) {
        return Err(Finding::Absent);
    }
    if target.is_null() && there.policies.iter().any(|name| name == "root") {
        return Err(Finding::Note("it is a root token, and those are not imported".to_owned()));
    }

    // A token does not record when it was used. So in a rehearsal, fewer remaining uses at the source are taken
    // to mean a use after the snapshot.
    let was_used = servers.snapshot_ms.is_some() && (1..here.num_uses).contains(&there.num_uses);
    if was_used {
        source["num_uses"] = here.num_uses.into();
    }

    let compared = async {
        expect_both(&source, &target)
            .map_err(|finding| if here.imported { finding } else { finding.or_own() })?;
        members::compare(&servers.translate_ids(&source), &servers.translate_ids(&target), TOKEN)?;
        lifetime(&there, &here)?;
        rights.compare(servers, &there).await.map_err(Finding::required)?;
        end(&source, &target, "expire_time")?;
        if was_used { Err(Finding::changed_since()) } else { Ok(()) }
    };
    let verdict = servers.unless_changed(&source, compared.await);
    if verdict.is_err() && is_shut_out(servers, &there.entity_id).await? {
        return Err(Finding::Note("its entity is deleted or disabled on both servers".to_owned()));
    }

    if verdict.is_err()
        && let Some(note) = accounts::explain(servers, &there, (!target.is_null()).then_some(&here)).await?
    {
        return Err(Finding::Note(note.to_owned()));
    }

    // An accessor alone says nothing about whose token it is.
    verdict.map_err(|finding| match finding {
        Finding::Different(reason) => {
            Finding::Different(format!("{reason} (from {}, with {})", there.path, there.policies.join(", ")))
        }
        other => other,
    })
}

/// Whether the entity is deleted or disabled on both servers, so that neither accepts its tokens.
async fn is_shut_out(servers: &Servers, entity_id: &str) -> Result<bool, Finding> {
    if entity_id.is_empty() {
        return Ok(false);
    }
    let (source, target) = servers.each(Request::get(format!("identity/entity/id/{entity_id}"))).await?;
    Ok([source, target].iter().all(|entity| entity.is_null() || lenient::<Identity>(entity).disabled))
}

/// Compares a token's period and explicit maximum TTL. The target's values may be shorter, because the import
/// copies two limits into the token: those of its role, and the expiry of a parent that is a root token.
fn lifetime(source: &TokenLookup, target: &TokenLookup) -> Verdict {
    let has_role = !source.role.is_empty();
    let periods = [source, target].map(|token| token.period.unwrap_or_default());
    // Old releases have the period of a login only in its lease, and do not show it.
    let is_period_hidden = periods[0] == 0 && !source.path.starts_with("auth/token/");

    for (member, limits, is_copied) in [
        ("period", periods, has_role || is_period_hidden),
        (
            "explicit_max_ttl",
            [source.explicit_max_ttl, target.explicit_max_ttl],
            has_role || source.orphan != target.orphan,
        ),
    ] {
        // 0 means that there is no limit.
        let [there, here] = limits.map(|seconds| if seconds == 0 { u64::MAX } else { seconds });
        expect(here == there || (is_copied && here < there), &format!("it differs in {member}"))?;
    }
    Ok(())
}

/// Compares a secret ID. `path` ends in `role/NAME/secret-id/ACCESSOR`.
pub async fn secret_id(servers: &Servers, path: &str) -> Verdict {
    let (folder, accessor) = path.rsplit_once('/').unwrap_or_default();
    let lookup =
        Request::post(format!("{folder}-accessor/lookup"), json!({ "secret_id_accessor": accessor }));
    let (source, target) = servers.same(lookup, SECRET_ID).await?;
    end(&source, &target, "expiration_time")
}

pub async fn lease(servers: &Servers, id: &str) -> Verdict {
    let lookup = Request::post("sys/leases/lookup", json!({ "lease_id": id }));
    let (source, target) = servers.both(lookup).await?;
    end(&source, &target, "expire_time")
}

/// Compares the expiry times in `member`. A renewal on one server only is no difference, because clients go
/// on renewing during the comparison.
fn end(source: &Value, target: &Value, member: &str) -> Verdict {
    let time_ms = |time: &str| unix_ms(time).unwrap_or_default().max(0);
    let [there_ms, here_ms] = [source, target].map(|found| time_ms(text(&found[member])));
    if there_ms.abs_diff(here_ms) <= TOLERANCE_MS {
        return Ok(());
    }

    let [there, here] = [source, target].map(lenient::<Renewal>);
    if here_ms > 0 && time_ms(&there.last_renewal) != time_ms(&here.last_renewal) {
        let end = text(&target[member]);
        return Err(Finding::Note(format!("it was renewed on one server only, and expires here at {end}")));
    }
    if here_ms > 0 && here_ms < there_ms && there.orphan != here.orphan {
        return Err(Finding::Note(
            "its parent is a root token, so it has that token's expiry here".to_owned(),
        ));
    }
    Err(Finding::Different("it expires at another time here".to_owned()))
}

impl Rights {
    /// Compares a token's capabilities on both servers, at one sample path for each rule that its policies
    /// have on either server.
    async fn compare(&self, servers: &Servers, token: &TokenLookup) -> Verdict {
        let policies: BTreeSet<&str> =
            token.policies.iter().chain(&token.identity_policies).map(String::as_str).collect();
        let holder = json!([policies, token.entity_id]).to_string();
        if self.same.lock().await.contains(&holder) {
            return Ok(());
        }

        let entity = match token.entity_id.as_str() {
            "" => Value::Null,
            id => servers.same(Request::get(format!("identity/entity/id/{id}")), "disabled").await?.0,
        };
        if lenient::<Identity>(&entity).disabled {
            return Ok(());
        }

        let mut paths = BTreeSet::new();
        for policy in policies.into_iter().filter(|name| policy_name::is_valid(name)) {
            paths.extend(self.paths(servers, policy).await?.iter().map(|pattern| sample(pattern, &entity)));
        }
        paths.remove("");

        for paths in Vec::from_iter(paths).chunks(PATHS_PER_REQUEST) {
            let question = json!({ "accessor": token.accessor, "paths": paths });
            let (source, target) = servers.both(Request::post("sys/capabilities-accessor", question)).await?;
            for path in paths {
                let [there, here] =
                    [&source, &target].map(|rights| texts(&rights[path]).collect::<BTreeSet<_>>());
                expect(
                    there == here,
                    &format!("at {path} it has {} there, and {} here", json!(there), json!(here)),
                )?;
            }
        }

        let mut same = self.same.lock().await;
        if same.len() < REMEMBERED_MAX {
            same.insert(holder);
        }
        Ok(())
    }

    /// Returns the paths of the rules that a policy has on either server.
    async fn paths(&self, servers: &Servers, policy: &str) -> Result<Vec<String>, Finding> {
        let mut known = self.paths_by_policy.lock().await;
        if !known.contains_key(policy) {
            let (source, target) = read_policy(servers, policy).await?.unwrap_or_default();
            let paths = [source, target].map(|policy| policy_text::paths(lenient::<Policy>(&policy).text()));
            known.insert(policy.to_owned(), paths.concat());
        }
        Ok(known[policy].clone())
    }
}

/// Returns a path that the rule's `pattern` matches for this entity. Templates about groups are not filled
/// in.
fn sample(pattern: &str, entity: &Value) -> String {
    let mut path = String::new();
    for part in pattern.split("{{") {
        let mut rest = part;
        if let Some((variable, after)) = part.split_once("}}") {
            path.push_str(template_value(variable.trim(), entity).unwrap_or("any"));
            rest = after;
        }
        path.push_str(&rest.replace(['*', '+'], "any"));
    }
    path
}

/// Returns the value of a template variable for an entity, by following the variable through its JSON.
fn template_value<'v>(variable: &str, entity: &'v Value) -> Option<&'v str> {
    let mut owner = entity;
    let mut member = variable.strip_prefix("identity.entity.")?;
    if let Some((accessor, rest)) = member.strip_prefix("aliases.").and_then(|rest| rest.split_once('.')) {
        owner = entity["aliases"].as_array()?.iter().find(|alias| alias["mount_accessor"] == accessor)?;
        member = rest;
    }
    member.splitn(2, '.').fold(owner, |value, name| &value[name]).as_str()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_is_tried_at_a_path_of_the_tokens_entity() {
        let entity = json!({ "id": "7", "aliases": [{ "mount_accessor": "m", "metadata": { "a.b": "c" } }] });
        let pattern = "kv/+/{{ identity.entity.id }}-{{identity.entity.aliases.m.metadata.a.b}}/{{other}}/*";
        assert_eq!(sample(pattern, &entity), "kv/any/7-c/any/any");
    }

    #[test]
    fn a_role_explains_a_lower_limit_but_not_a_lost_one() {
        let token = |role: &str, limit: u64| {
            lenient::<TokenLookup>(&json!({ "role": role, "explicit_max_ttl": limit }))
        };
        assert!(lifetime(&token("ci", 0), &token("ci", 60)).is_ok());
        assert!(lifetime(&token("ci", 60), &token("ci", 0)).is_err());
        assert!(lifetime(&token("", 0), &token("", 60)).is_err());
    }

    #[test]
    fn only_a_renewal_explains_another_end() {
        let (early, late) = ("2026-01-01T00:00:00Z", "2026-01-02T00:00:00Z");
        let (first, renewed) = (json!({ "end": early }), json!({ "end": late, "last_renewal": early }));
        assert!(end(&first, &first, "end").is_ok());
        assert!(matches!(end(&renewed, &first, "end"), Err(Finding::Note(_))));
        assert!(matches!(end(&first, &json!({ "end": late }), "end"), Err(Finding::Different(_))));
        assert!(matches!(end(&renewed, &json!({}), "end"), Err(Finding::Different(_))));
    }
}
