//! All record types of a server.

use conclave_kernel::backend::{Engines, RecordType, RecordTypes};
use conclave_kernel::crypto::{Backup, Kind, Owner};
use conclave_logins::METHODS;
use conclave_system::record_types::COMMON as OF_CORE;

use crate::review::leaver;
use crate::{grant, project};

const COMMON: &[&[RecordType]] = &{
    let mut all = [project::RECORD_TYPES; OF_CORE.len() + 5];
    all[OF_CORE.len()] = grant::RECORD_TYPES;
    all[OF_CORE.len() + 1] = project::sync_record::RECORD_TYPES;
    all[OF_CORE.len() + 2] = leaver::RECORD_TYPES;
    all[OF_CORE.len() + 3] = conclave_kv::leaked::RECORD_TYPES;
    all.split_at_mut(OF_CORE.len()).0.copy_from_slice(OF_CORE);
    all
};

pub const fn with_engines(engines: Engines) -> RecordTypes {
    RecordTypes {
        common: COMMON,
        engines,
        of_login_mount: |mount| METHODS.of(mount).map(|method| method.record_types()).unwrap_or_default(),
    }
}

// Fails the build if a kind of record that belongs to the cluster, and that backups restore, has no record
// type.
const _: () = {
    let mut is_declared = [false; 256];
    let mut lists = COMMON;
    while let [list, later @ ..] = lists {
        let mut rows = *list;
        while let [row, rest @ ..] = rows {
            is_declared[row.kind as usize] = true;
            rows = rest;
        }
        lists = later;
    }

    let mut kinds = Kind::ALL;
    while let [kind, rest @ ..] = kinds {
        let lifecycle = kind.lifecycle();
        let needs_row = matches!((lifecycle.owner, lifecycle.backup), (Owner::Cluster, Backup::Restored(_)));
        assert!(!needs_row || is_declared[*kind as usize], "a kind that backups contain has no record type");
        kinds = rest;
    }
};
