//! `sys/cluster/lost`: finds, compares, saves and deletes the data that nodes have set aside, after a promotion or a
//! restore from snapshots. The *old site* is the history that the cluster has not gone on with.

pub mod folder;

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use conclave_access::policy::Right;
use conclave_access::token::load_caller;
use conclave_api::cluster::site::{
    LostChanges, LostFolder, LostFolderQuery, LostFolderSummary, LostFolders, UnansweredMember,
};
use conclave_kernel::crypto::{Backup, Keyring, Kind, plain_key};
use conclave_kernel::scan::right_after;
use conclave_kernel::sorted_page::{Rows, SortedPage};
use conclave_kernel::{Barrier, Context, MountTable, Operation, Reply, View};
use conclave_runtime::blocking::run_blocking;
use conclave_schema::{Encode as _, Response as _};
use conclave_system::lost::{Comparison, Cut, Guard, Loss, Replay};
use conclave_system::seal;
use conclave_system::undo::may_name;
use serde_json::Value;
use tokio::time::Instant;

use self::folder::Folder;
use crate::backup::{Draft, DraftError, Keep, Moment, part_of, routes::answer_with};
use crate::cluster::{Cluster, long_read};
use crate::failure::Failure;
use crate::fair::Resource;
use crate::node::Node;
use crate::pipeline::access::listing_accessors;
use crate::pipeline::envelope::Shape;
use crate::pipeline::question::{Question, ask_peer};
use crate::pipeline::{Answer, Call, Service, plan, queueing};
use crate::raft::roster::epoch;
use crate::registry::{METHODS, RECORD_TYPES};
use crate::routes::TABLE;
use crate::routes::questions::ask_members;
use crate::seal::auto;

/// How long a member may take to open or delete its folders.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(25);
/// An epoch number that tells restores that a backup is outside this history. The backup's true number may
/// equal this epoch's, if two zones were promoted independently.
const NO_EPOCH: u64 = epoch::NUMBER_MAX + 1;

const LOG_IS_SHORT: &str = "The old site's log does not reach back to the last entry that both sites share. So some times are \
    unknown, and the list may lack deletions and revocations of what was changed or renewed here since: \
    see that site's audit log";
const RESTORED_THERE: &str = "The old site has restored a backup after the two sites diverged, so the list may have extra or \
    missing changes";

/// Lists the set-aside folders of all members, the most advanced first.
pub async fn overview(service: &Arc<Service>, cluster: &Cluster) -> Result<Answer<LostFolders>, Failure> {
    let mut folders = Vec::new();
    let mut unanswered = Vec::new();
    for (node, answer) in ask_members(service, cluster, &Question::SupersededFolders, ANSWER_TIMEOUT).await {
        let api_addr = cluster.find_member(&node).map(|member| member.node.api_addr);
        let parse =
            |found: Value| Vec::<LostFolderSummary>::from_json(&found).map_err(|error| error.to_string());
        match answer.and_then(parse) {
            Ok(found) => folders.extend(found.into_iter().map(|summary| LostFolder {
                node: node.clone(),
                api_addr: api_addr.clone(),
                summary,
            })),
            Err(error) => unanswered.push(UnansweredMember { node, error }),
        }
    }

    // Among equally advanced folders, this node's comes first, since the client is known to reach this node.
    folders.sort_by_key(|folder: &LostFolder| {
        let last = folder.summary.extent.as_ref().map(|extent| (extent.last_term, extent.last_index));
        std::cmp::Reverse((last, folder.node == service.node_name()))
    });
    Ok(Answer::data(&LostFolders { folders, unanswered }, Shape::Envelope))
}

/// Returns this node's part of the overview.
pub fn folders_here(node: &Node, cluster: &Cluster) -> Result<Value, Failure> {
    let describe = |folder: String| match Folder::open(node, cluster, &folder) {
        Ok(opened) => LostFolderSummary { folder, extent: Some(opened.extent()), error: None },
        Err(failure) => LostFolderSummary { folder, extent: None, error: Some(failure.messages().concat()) },
    };
    run_blocking(|| {
        Ok(Vec::from_iter(folder::names(&node.config.data_dir)?.into_iter().map(describe)).to_json())
    })
}

pub async fn delete(
    service: &Service,
    cluster: &Cluster,
    call: &Call,
    name: &str,
) -> Result<Answer, Failure> {
    let query = LostFolderQuery::parse(&call.query.first_fields())?;
    let node = query.node.as_deref().unwrap_or(service.node_name());
    let member = cluster
        .find_member(node)
        .ok_or_else(|| Failure::invalid("no member has this name: see 'conclave members'"))?;
    if member.node_id == cluster.node_id {
        delete_here(&service.node().config.data_dir, name)?;
    } else {
        let question = Question::DeleteSuperseded { folder: name.to_owned() };
        let answer = ask_peer(cluster, member.node_id, &question, Instant::now() + ANSWER_TIMEOUT).await;
        answer.map_err(|why| Failure::invalid(format!("{node} has not confirmed the deletion: {why}")))?;
    }
    Ok(Answer::no_content())
}

pub fn delete_here(data_dir: &Path, name: &str) -> Result<(), Failure> {
    run_blocking(|| folder::delete(data_dir, name))?;
    tracing::warn!(folder = name, "deleted data that was set aside");
    Ok(())
}

/// Lists the changes that the old site made after the cut, as far as the caller may see them.
pub async fn changes(
    service: &Service,
    cluster: &Cluster,
    call: &Call,
    name: &str,
) -> Result<Answer<LostChanges>, Failure> {
    let (folder, barrier) = open(service, cluster, name).await?;
    let listed = plan::as_caller(&TABLE, cluster, call, |present, caller, table| {
        let present = &*present;
        let caller = load_caller(present, caller, table, call.origin())?;
        let mut page = SortedPage::parse(&call.query.fields())?;
        let (cut, has_all_deletions) = folder.cut()?;
        let sees_credentials =
            [listing_accessors(), Right::new(Operation::Write, "sys/leaked").with_sudo(true)]
                .iter()
                .all(|right| caller.acl().could(right));

        let mut counts = BTreeMap::<String, u64>::new();
        let mut hidden = 0;
        let compare = |view: &dyn View| {
            let old = &Context {
                view,
                barrier: &barrier,
                now_ms: folder.time_ms,
                agreed_ms: folder.time_ms,
                rng: &mut rand::rng(),
            };
            let old_table = MountTable::load(view, &barrier)?;
            let may_see = |path: &String| {
                may_name(&caller, path)
                    && conclave_kv::search::may_name(present, &caller, table, path)
                    && conclave_kv::search::may_name(old, &caller, &old_table, path)
            };
            comparison(old, present, &cut).each(&mut rand::rng(), &mut |loss: Loss| {
                let is_shown = match &loss.guard {
                    Guard::Paths(paths) => paths.iter().all(may_see),
                    Guard::Credentials => sees_credentials,
                };
                if !is_shown {
                    hidden += 1;
                    return;
                }
                let count = counts.entry(loss.category.name().to_owned()).or_default();
                *count += 1;
                // The count keeps the sort keys of several changes to one path apart.
                page.add(format!("{} {} {count}", loss.category as u8, loss.path), || loss.described());
            })
        };

        // Compare only if the folder has entries after the cut. Otherwise, records that it never received would
        // look like deletions.
        if folder.index > folder.cut_index {
            folder.view(compare)?;
        }
        let Rows { rows: changes, total, next } = page.into_rows();
        Ok((LostChanges { changes, total, next, counts, hidden }, has_all_deletions))
    });

    let (data, has_all_deletions) = listed.await?;
    let mut warnings = Vec::new();
    if !has_all_deletions {
        warnings.push(LOG_IS_SHORT.to_owned());
    }
    if folder.marker.revision > folder.cut_index {
        warnings.push(RESTORED_THERE.to_owned());
    }
    Ok(Answer::from_reply(Reply { warnings, ..Reply::of(&data) }, Shape::Envelope, None))
}

/// Returns up to `count` of a folder's revocations that this node's state lacks.
pub async fn revocations(
    service: &Service,
    cluster: &Cluster,
    name: &str,
    count: usize,
) -> Result<Vec<Replay>, Failure> {
    let (folder, barrier) = open(service, cluster, name).await?;
    let unsealed = cluster.seal.unsealed().ok_or(Failure::Sealed)?;
    let mut found = Vec::new();
    // If the cut is unknown, or the folder has nothing beyond it or was restored after it, a missing record
    // does not mean a revocation.
    if folder.cut_index == 0 || folder.index <= folder.cut_index || folder.marker.revision > folder.cut_index
    {
        return Ok(found);
    }

    let mut compare = |view: &dyn View, present: &Context<'_>| {
        let (cut, _) = folder.cut()?;
        let old = &Context {
            view,
            barrier: &barrier,
            now_ms: folder.time_ms,
            agreed_ms: folder.time_ms,
            rng: &mut rand::rng(),
        };
        comparison(old, present, &cut).each(&mut rand::rng(), &mut |loss| {
            if found.len() < count {
                found.extend(loss.replay);
            }
        })
    };
    run_blocking(|| cluster.plan(&unsealed, |present| folder.view(|old| compare(old, present))))?;
    Ok(found)
}

fn comparison<'a, 'o, 'p>(
    old: &'a Context<'o>,
    present: &'a Context<'p>,
    cut: &'a Cut,
) -> Comparison<'a, 'o, 'p> {
    let describe_secret = conclave_kv::describe_divergence;
    Comparison { old, present, cut, types: RECORD_TYPES, methods: METHODS, describe_secret }
}

/// Answers with a backup of the old site's records under this cluster's keys and seals, so that it restores
/// here like any other backup.
pub async fn save(service: &Service, cluster: &Cluster, call: &Call, name: &str) -> Result<Answer, Failure> {
    // A rule for `sys/cluster/*` must not give out all records.
    let backups = Right::new(Operation::Read, "sys/storage/raft/snapshot");
    plan::as_caller(&TABLE, cluster, call, |_, caller, _| caller.identity.acl().require(&backups)).await?;

    let (folder, old_barrier) = open(service, cluster, name).await?;
    let draft = move || {
        let moment = Moment { epoch: NO_EPOCH, index: folder.index, time_ms: folder.time_ms };
        let scratch = &service.node().config.data_dir;
        Ok(cluster.draft_with(|barrier| {
            Draft::from_records(
                folder.store().reader(),
                Arc::clone(&barrier),
                cluster.cluster_id.to_string(),
                scratch,
                |keep| {
                    folder.view(|old| {
                        cluster.view(|present| copy((old, &old_barrier), (present, &barrier), keep))
                    })?;
                    Ok(moment)
                },
            )
        }))
    };
    let draft =
        long_read::run(&cluster.queues, Resource::LongReads, queueing::queue_caller(cluster, call), draft)
            .await?;

    // The backup's log index does not belong to this history, so the answer has none.
    Ok(Answer { index: None, ..answer_with(draft)? })
}

/// Copies the old site's records and this cluster's keys into a backup. Both sites may have added a key term
/// with the same number, so records that the old site's term has encrypted are encrypted again.
fn copy(
    (old, old_barrier): (&dyn View, &Barrier),
    (present, barrier): (&dyn View, &Barrier),
    keep: Keep<'_>,
) -> Result<(), DraftError> {
    let has_other_terms = !barrier.keyring().has_all_of(old_barrier.keyring());
    for kind in 0..=u8::MAX {
        let mut cursor = match part_of(&[kind]) {
            Some(Backup::Restored(_)) => old.cursor(),
            Some(Backup::Keys) => present.cursor(),
            _ => continue,
        };

        let mut from = vec![kind];
        while let Some((key, mut record)) =
            cursor.seek(&from).map_err(io::Error::other)?.filter(|(key, _)| key[0] == kind)
        {
            if has_other_terms
                && barrier.open(&key, &record.sealed).is_err()
                && let Ok(opened) = old_barrier.open(&key, &record.sealed)
            {
                let sealed = barrier.seal(&key, &opened.path, &opened.payload, &mut rand::rng());
                record.sealed = sealed.map_err(io::Error::other)?.into();
            }
            keep(&key, record.expires_at_ms, &record.sealed)?;
            from = right_after(&key);
        }
    }
    Ok(())
}

/// Opens a folder, and a barrier with the folder's own keys.
async fn open(service: &Service, cluster: &Cluster, name: &str) -> Result<(Folder, Barrier), Failure> {
    let folder = run_blocking(|| Folder::open(service.node(), cluster, name))?;
    cluster.refresh_keys()?;
    let unsealed = cluster.seal.unsealed().ok_or(Failure::Sealed)?;

    let cluster_id = unsealed.barrier.cluster_id();
    let config = folder.view(seal::load_config)?.filter(|(config, _)| config.cluster_id == *cluster_id);
    let wrapped = folder.view(|view| view.get(&plain_key(Kind::Keyring)))?;
    let Some(((config, _), wrapped)) = config.zip(wrapped) else {
        return Err(Failure::invalid(
            "the data that was set aside has no keys in common with this cluster: one of the sites has restored another cluster's backup",
        ));
    };

    let keyring =
        match unsealed.barrier.keyring().unwrap_related(&unsealed.root_key, cluster_id, &wrapped.sealed) {
            Some(keyring) => keyring,
            None => {
                let (_, root_key) = auto::open_any(&cluster.seal.configured, &config).await.map_err(|why| {
                Failure::invalid(format!(
                    "the old site has replaced its root key after the two sites diverged, and no seal of \
                     this node opens the new one ({why}): configure the seal that it had, or restore its \
                     newest backup into a spare cluster"
                ))
            })?;
                Keyring::unwrap(&root_key, cluster_id, &wrapped.sealed)?
            }
        };
    Ok((folder, Barrier::new(*cluster_id, keyring)))
}
