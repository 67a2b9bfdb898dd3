//! The people who were offboarded at the target, which therefore refuses to import them again. The report names
//! them. Their absence does not count as a missing restriction for anybody else.

use std::collections::{BTreeMap, BTreeSet};

use conclave_client::{Client, ErrorKind, Request};
use conclave_toolkit::failure::Failure;
use serde::Deserialize;

use crate::server::send;

#[derive(Default, Deserialize)]
pub struct Offboarded {
    pub entity_ids: BTreeSet<String>,
    /// Login names in lower case, by the target's accessors of their mounts.
    logins: BTreeMap<String, BTreeSet<String>>,
}

impl Offboarded {
    pub async fn load(client: &Client) -> Result<Self, Failure> {
        match send(client, Request::get("identity/import/offboarded")).await {
            Ok(answer) => Ok(Self::deserialize(answer.data()).unwrap_or_default()),
            // Without the list, the cluster's refusals still name these people.
            Err(error) if error.kind().is_some_and(ErrorKind::is_refusal) => Ok(Self::default()),
            Err(error) => Err(error.into()),
        }
    }

    pub fn has_login(&self, accessor: &str, name: &str) -> bool {
        self.logins.get(accessor).is_some_and(|names| names.contains(&name.to_lowercase()))
    }

    /// Checks whether an entity of the source was offboarded, by its ID or by one of its logins. If so, adds
    /// its ID and all its logins to this set, and returns its line for the report.
    pub fn recognise(&mut self, path: &str, id: &str, logins: &[(&str, &str)]) -> Option<String> {
        if !self.entity_ids.contains(id)
            && !logins.iter().any(|(accessor, name)| self.has_login(accessor, name))
        {
            return None;
        }

        self.entity_ids.insert(id.to_owned());
        for (accessor, name) in logins {
            self.logins.entry((*accessor).to_owned()).or_default().insert(name.to_lowercase());
        }
        Some(line(&logins.iter().fold(path.to_owned(), |shown, (_, name)| format!("{shown} ({name})"))))
    }
}

pub fn line(item: &str) -> String {
    format!("{item}: this person was offboarded here, so their logins and tokens are not imported")
}
