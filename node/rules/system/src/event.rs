//! Makes events from the records that a node applies, so every node has the same ones. An event may name a secret,
//! but never has its value. Their form is that of Vault's event notifications, which is
//! [CloudEvents](https://cloudevents.io).

use bytes::Bytes;
use conclave_kernel::backend::Engines;
use conclave_kernel::crypto::{Kind, Opened};
use conclave_kernel::event::{ANNOUNCEMENTS, Announcement, ChangedRecord};
use conclave_kernel::time::time_text;
use conclave_kernel::{Barrier, Error, Mount, MountTable, stored};
use serde_json::{Map, Value, json};
use zeroize::Zeroizing;

use crate::alert::{self, Alert};

/// The first bytes of the keys of all records whose changes make events.
pub const KINDS: &[u8] = &[Kind::KvV1 as u8, Kind::KvMeta as u8, Kind::Alert as u8, Kind::EngineMoment as u8];

/// An event, which is the same on all nodes.
pub struct Event {
    pub event_type: String,
    /// The path at which the secret is read. It decides who may see the event.
    pub data_path: String,
    /// Whether the secret's mount has secrets with policies of their own.
    pub has_resource_policies: bool,
    /// The payload of the secret's metadata record, for policies that ask about a secret that is gone by now.
    pub metadata: Option<Zeroizing<Vec<u8>>>,
    /// The event as JSON in one line.
    pub text: Bytes,
}

/// A changed record: its key, and its sealed values before and after the change.
pub struct SealedChange<'s> {
    pub key: &'s [u8],
    pub before: Option<&'s [u8]>,
    pub after: Option<&'s [u8]>,
    /// The cluster's time, Unix milliseconds.
    pub time_ms: u64,
}

impl Event {
    /// Returns the event that a change makes, or `None` if it makes none or its mount is gone. `cluster` is
    /// the cluster's name, and `id` is the event's ID, which is the same at every node.
    pub fn of(
        barrier: &Barrier,
        engines: Engines,
        table: &MountTable,
        change: &SealedChange<'_>,
        (cluster, id): (&str, &str),
    ) -> Result<Option<Self>, Error> {
        if change.key.first() == Some(&(Kind::Alert as u8)) {
            return Self::from_alert_change(barrier, change, cluster, id);
        }

        let open = |sealed: Option<&[u8]>| sealed.map(|sealed| barrier.open(change.key, sealed)).transpose();
        let before = open(change.before)?;
        let after = open(change.after)?;
        let Some(opened) = after.as_ref().or(before.as_ref()) else { return Ok(None) };
        let Some((uuid, path)) = opened.path.split_once('/') else { return Ok(None) };
        let Some(mount) = table.iter().find(|mount| mount.uuid() == uuid) else { return Ok(None) };

        if change.key.first() == Some(&(Kind::EngineMoment as u8)) {
            if path != ANNOUNCEMENTS {
                return Ok(None);
            }
            let Some(after) = &after else { return Ok(None) };
            let event = serde_json::from_slice(&after.payload).map_err(|_| stored::unknown())?;
            return Ok(Some(Self::new(mount, event, None, change.time_ms, (cluster, id))));
        }

        let kind = if change.key.first() == Some(&(Kind::KvV1 as u8)) { Kind::KvV1 } else { Kind::KvMeta };
        fn payload(opened: &Option<Opened>) -> Option<&[u8]> {
            opened.as_ref().map(|opened| opened.payload.as_slice())
        }
        let record = ChangedRecord { kind, path, before: payload(&before), after: payload(&after) };
        let event = engines.of(mount)?.event_for_change(mount, &record)?;
        let metadata =
            if kind == Kind::KvMeta { after.or(before).map(|opened| opened.payload) } else { None };
        Ok(event.map(|event| Self {
            metadata,
            ..Self::new(mount, event.into(), None, change.time_ms, (cluster, id))
        }))
    }

    /// Returns the event for a new alert, or `None` if only the count of an already reported alert has
    /// changed.
    fn from_alert_change(
        barrier: &Barrier,
        change: &SealedChange<'_>,
        cluster: &str,
        id: &str,
    ) -> Result<Option<Self>, Error> {
        let open = |sealed: &[u8]| -> Result<Alert, Error> {
            serde_json::from_slice(&barrier.open(change.key, sealed)?.payload).map_err(|_| stored::unknown())
        };
        let Some(alert) = change.after.map(open).transpose()? else { return Ok(None) };
        let before = change.before.map(open).transpose()?;
        if before.is_some_and(|before| before.id == alert.id) {
            return Ok(None);
        }

        // All values are texts, as in other events.
        let text = |value: Value| match value {
            Value::String(text) => text,
            Value::Array(items) => items.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(", "),
            value => value.to_string(),
        };
        let described = alert.described().into_iter();
        let mut metadata: Map<_, _> = described.map(|(name, value)| (name, text(value).into())).collect();
        for (name, value) in
            [("path", alert::PATH), ("data_path", alert::PATH), ("operation", "alert"), ("modified", "false")]
        {
            metadata.insert(name.to_owned(), value.into());
        }

        let data = json!({ "event": { "id": id, "metadata": metadata }, "event_type": alert::EVENT_TYPE });
        let text = envelope(cluster, id, change.time_ms, data);
        Ok(Some(Self {
            event_type: alert::EVENT_TYPE.to_owned(),
            data_path: alert::PATH.to_owned(),
            has_resource_policies: false,
            metadata: None,
            text,
        }))
    }

    /// Returns the same event for the watchers of a secret's former path. Both paths are below the mount.
    /// `number` gives the copy an ID of its own.
    pub fn at_former_path(&self, present: &str, former: &str, number: usize) -> Option<Self> {
        let renamed = |path: &str| Some([path.strip_suffix(present)?, former].concat());
        let mut json: Value = serde_json::from_slice(&self.text).ok()?;
        for pointer in ["/data/event/metadata/path", "/data/event/metadata/data_path"] {
            let path = json.pointer_mut(pointer)?;
            *path = renamed(path.as_str()?)?.into();
        }
        for pointer in ["/id", "/data/event/id"] {
            let id = json.pointer_mut(pointer)?;
            *id = format!("{}-former-{number}", id.as_str()?).into();
        }

        Some(Self {
            event_type: self.event_type.clone(),
            data_path: renamed(&self.data_path)?,
            has_resource_policies: self.has_resource_policies,
            metadata: self.metadata.clone(),
            text: json.to_string().into(),
        })
    }

    /// Builds an event. `cause` is set for an event about a secret that no request has changed.
    pub fn new(
        mount: &Mount,
        announcement: Announcement,
        cause: Option<&str>,
        time_ms: u64,
        (cluster, id): (&str, &str),
    ) -> Self {
        let Announcement { event_type, path, data_path, versions, name } = announcement;
        let data_path = format!("{}{data_path}", mount.path());
        let operation = event_type.split_once('/').map_or(event_type.as_str(), |(_, operation)| operation);

        // All values are texts, as in Vault.
        let mut metadata = Map::new();
        metadata.insert("path".to_owned(), format!("{}{path}", mount.path()).into());
        metadata.insert("data_path".to_owned(), data_path.as_str().into());
        metadata.insert("operation".to_owned(), operation.into());
        metadata.insert("modified".to_owned(), "true".into());
        if let Some(name) = name {
            metadata.insert("name".to_owned(), name.into());
        }
        if let Some(cause) = cause {
            metadata.insert("cause".to_owned(), cause.into());
        }
        if let Some((current, oldest)) = versions {
            metadata.insert("current_version".to_owned(), current.to_string().into());
            metadata.insert("oldest_version".to_owned(), oldest.to_string().into());
        }

        let data = json!({
            "event": {"id": id, "metadata": metadata},
            "event_type": event_type,
            "plugin_info": {
                "mount_class": "secret",
                "mount_accessor": mount.accessor(),
                "mount_path": mount.path(),
                "plugin": mount.engine_type(),
            },
        });
        let has_resource_policies = mount.record.has_resource_policies;
        let text = envelope(cluster, id, time_ms, data);
        Self { event_type, data_path, has_resource_policies, metadata: None, text }
    }
}

fn envelope(cluster: &str, id: &str, time_ms: u64, data: Value) -> Bytes {
    let json = json!({
        "id": id,
        "source": format!("vault://{cluster}"),
        "specversion": "1.0",
        "type": "*",
        "datacontenttype": "application/json",
        "time": time_text(time_ms),
        "data": data,
    });
    json.to_string().into()
}

#[cfg(test)]
mod tests {
    use conclave_kernel::View as _;

    use super::*;
    use crate::testing::engines::Harness;

    /// The types and paths of the events that requests make, one line each.
    fn events_of(harness: &mut Harness, lines: &str) -> Vec<String> {
        let mut events = Vec::new();
        for line in lines.lines().map(str::trim).filter(|line| !line.is_empty()) {
            let before = harness.fork();
            let changes = harness.send_returning_writes(line);
            let table = harness.table();
            for (key, after) in changes.iter().filter(|(key, _)| KINDS.contains(&key[0])) {
                let before = before.view.get(key).unwrap().map(|record| record.sealed.to_vec());
                let change =
                    SealedChange { key, before: before.as_deref(), after: after.as_deref(), time_ms: 1 };
                let event = Event::of(
                    harness.context().barrier,
                    crate::tests::ENGINES,
                    &table,
                    &change,
                    ("c", "1.0"),
                )
                .unwrap();
                let Some(event) = event else { continue };
                let json: serde_json::Value = serde_json::from_slice(&event.text).unwrap();
                let metadata = &json["data"]["event"]["metadata"];
                assert_eq!(metadata["data_path"], event.data_path);
                let version = metadata["current_version"].as_str().unwrap_or("-");
                events.push(format!("{} {} {version}", event.event_type, metadata["path"].as_str().unwrap()));
            }
        }
        events
    }

    #[test]
    fn each_request_that_changes_a_secret_has_the_event_that_vault_has_for_it() {
        let events = events_of(
            &mut Harness::with_mounts(crate::tests::ENGINES),
            r#"
            POST v2/data/a/b {"data":{"canary":1}}
            POST v2/data/a/b {"data":{"canary":2}}
            GET v2/data/a/b
            DELETE v2/data/a/b
            POST v2/undelete/a/b {"versions":[2]}
            POST v2/delete/a/b {"versions":[1]}
            POST v2/destroy/a/b {"versions":[1]}
            POST v2/metadata/a/b {"custom_metadata":{"owner":"canary"}}
            DELETE v2/metadata/a/b
            POST v1/c {"canary":1}
            DELETE v1/c
            "#,
        );
        let expected = [
            "kv-v2/data-write v2/data/a/b 1",
            "kv-v2/data-write v2/data/a/b 2",
            "kv-v2/data-delete v2/data/a/b 2",
            "kv-v2/undelete v2/undelete/a/b 2",
            "kv-v2/delete v2/delete/a/b 2",
            "kv-v2/destroy v2/destroy/a/b 2",
            "kv-v2/metadata-write v2/metadata/a/b 2",
            "kv-v2/metadata-delete v2/metadata/a/b 2",
            "kv-v1/write v1/c -",
            "kv-v1/delete v1/c -",
        ];
        assert_eq!(events, expected);
    }

    #[test]
    fn a_patch_is_told_as_a_write_and_as_a_patch() {
        let events = events_of(
            &mut Harness::with_mounts(crate::tests::ENGINES),
            r#"
            POST v2/data/a {"data":{"k":1}}
            PATCH v2/data/a {"data":{"k":2}}
            PATCH v2/data/a {"data":{"k":3}}
            PATCH v2/metadata/a {"max_versions":5}
            POST v2/config {"max_versions":7}
            POST v2/config {"max_versions":7}
            "#,
        );
        let expected = [
            "kv-v2/data-write v2/data/a 1",
            "kv-v2/data-write v2/data/a 2",
            "kv-v2/data-patch v2/data/a 2",
            "kv-v2/data-write v2/data/a 3",
            "kv-v2/data-patch v2/data/a 3",
            "kv-v2/metadata-write v2/metadata/a 3",
            "kv-v2/metadata-patch v2/metadata/a 3",
            "kv-v2/config-write v2/config -",
        ];
        assert_eq!(events, expected);
    }

    #[test]
    fn a_mount_that_begins_to_keep_versions_changes_nothing_for_watchers() {
        let mut harness = Harness::with_mounts(crate::tests::ENGINES);
        let events = events_of(
            &mut harness,
            r#"
            POST v1/a {"k":1}
            POST sys/mounts/v1/tune {"options":{"version":"2"}}
            POST v1/metadata/a {"custom_metadata":{"k":"v"}}
            POST v1/data/a {"data":{}}
            "#,
        );
        assert_eq!(events[0], "kv-v1/write v1/a -");
        assert_eq!(events.last().unwrap(), "kv-v2/data-write v1/data/a 2");
    }
}
