//! The configuration's section `[backup]`: a backup schedule, with the same field names as in the API.
//!
//! The API shows this schedule as `config-file`, and cannot change it.

use std::convert::Infallible;

use conclave_kernel::Error;
use conclave_system::backup_schedule::Schedule;
use serde::Deserialize;
use serde_json::{Map, Value};

/// Parses the value of a flag or variable, which is always text. In a file, a value may also be a number or a
/// boolean.
fn text(given: &str) -> Result<Value, Infallible> {
    Ok(Value::String(given.to_owned()))
}

macro_rules! settings {
    ($($(#[doc = $doc:literal])* $name:ident: $flag:literal, $variable:literal $(, $more:ident = $value:expr)*;)*) => {
        /// Every setting, from the file, a flag or the environment. If none is set, there is no schedule.
        #[derive(clap::Args, Deserialize, Default)]
        #[serde(deny_unknown_fields, default)]
        pub struct BackupSettings {
            $($(#[doc = $doc])*
            #[arg(long = $flag, env = $variable, value_parser = text $(, $more = $value)*)]
            $name: Option<Value>,)*
        }

        impl BackupSettings {
            /// Returns these settings, with each unset one taken from `lower`.
            pub fn or(self, lower: Self) -> Self {
                Self { $($name: self.$name.or(lower.$name),)* }
            }

            fn into_body(self) -> Map<String, Value> {
                let all = [$((stringify!($name), self.$name),)*];
                all.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect()
            }
        }
    };
}

settings! {
    /// Interval of scheduled backups, such as 24h. Set the same value on all nodes [default: only the nodes' own daily backups].
    interval: "backup-interval", "CONCLAVE_BACKUP_INTERVAL";
    /// Number of backups to keep, besides all that are younger than so many intervals [default: those of the last 7
    /// intervals, and one for each of the last 7 days and 4 weeks].
    retain: "backup-retain", "CONCLAVE_BACKUP_RETAIN";
    /// Directory to write backups to, or the key prefix in a bucket.
    ///
    /// A directory on the disk of data_dir is lost with that disk.
    path_prefix: "backup-path-prefix", "CONCLAVE_BACKUP_PATH_PREFIX";
    /// Prefix of the file names [default: vault-snapshot].
    file_prefix: "backup-file-prefix", "CONCLAVE_BACKUP_FILE_PREFIX";
    /// Where backups are written: local, or aws-s3 for any S3-compatible store.
    storage_type: "backup-storage-type", "CONCLAVE_BACKUP_STORAGE_TYPE";
    /// Maximum total size of the backups with this file prefix, in bytes; a backup beyond it fails [default: no limit].
    local_max_space: "backup-local-max-space", "CONCLAVE_BACKUP_LOCAL_MAX_SPACE";
    /// Bucket to write backups to.
    aws_s3_bucket: "backup-aws-s3-bucket", "CONCLAVE_BACKUP_AWS_S3_BUCKET";
    /// Region of the bucket.
    aws_s3_region: "backup-aws-s3-region", "CONCLAVE_BACKUP_AWS_S3_REGION";
    /// URL of an S3-compatible store other than AWS (https://HOST:9000).
    aws_s3_endpoint: "backup-aws-s3-endpoint", "CONCLAVE_BACKUP_AWS_S3_ENDPOINT";
    /// Use plain HTTP for the store.
    aws_s3_disable_tls: "backup-aws-s3-disable-tls", "CONCLAVE_BACKUP_AWS_S3_DISABLE_TLS",
        num_args = 0..=1, default_missing_value = "true";
    /// Put the bucket name in the URL's path instead of its host name.
    aws_s3_force_path_style: "backup-aws-s3-force-path-style", "CONCLAVE_BACKUP_AWS_S3_FORCE_PATH_STYLE",
        num_args = 0..=1, default_missing_value = "true";
    /// Encrypt backups in the store with AES-256.
    aws_s3_server_side_encryption: "backup-aws-s3-server-side-encryption", "CONCLAVE_BACKUP_AWS_S3_SERVER_SIDE_ENCRYPTION",
        num_args = 0..=1, default_missing_value = "true";
    /// Encrypt backups in the store with KMS.
    aws_s3_enable_kms: "backup-aws-s3-enable-kms", "CONCLAVE_BACKUP_AWS_S3_ENABLE_KMS",
        num_args = 0..=1, default_missing_value = "true";
    /// KMS key for the encryption.
    aws_s3_kms_key: "backup-aws-s3-kms-key", "CONCLAVE_BACKUP_AWS_S3_KMS_KEY";
    /// Certificate authorities (PEM) to trust for the store [default: those of the system].
    aws_s3_ca_certificate: "backup-aws-s3-ca-certificate", "CONCLAVE_BACKUP_AWS_S3_CA_CERTIFICATE";
    /// Access key ID for the bucket [default: the node's own credentials: AWS_ACCESS_KEY_ID, a web identity, a profile,
    /// or the container's or instance's role].
    aws_access_key_id: "backup-aws-access-key-id", "CONCLAVE_BACKUP_AWS_ACCESS_KEY_ID", hide_env_values = true;
    /// Secret access key.
    aws_secret_access_key: "backup-aws-secret-access-key", "CONCLAVE_BACKUP_AWS_SECRET_ACCESS_KEY", hide_env_values = true;
    /// Session token of a temporary access key.
    aws_session_token: "backup-aws-session-token", "CONCLAVE_BACKUP_AWS_SESSION_TOKEN", hide_env_values = true;
}

impl BackupSettings {
    /// Returns the schedule that the settings describe, or `None` if none of them is set.
    ///
    /// # Errors
    /// [`Error::Invalid`]: a setting is missing or wrong.
    pub fn complete(self) -> Result<Option<Schedule>, Error> {
        let body = self.into_body();
        if body.is_empty() { Ok(None) } else { Schedule::parse(&body, None).map(Some) }
    }
}

#[cfg(test)]
mod tests {
    use conclave_schema::field::Fields;
    use conclave_system::backup_schedule::{Destination, FIELDS};

    use super::*;

    #[test]
    fn the_file_takes_what_the_api_takes() {
        let text = |name: &str| format!("{name} = \"x\"");
        for name in Fields(FIELDS).names().filter(|name| *name != "autoload_enabled") {
            let settings: BackupSettings = toml::from_str(&text(name)).unwrap();
            assert_eq!(settings.into_body().keys().collect::<Vec<_>>(), [name]);
        }
        assert!(toml::from_str::<BackupSettings>(&text("intervall")).is_err());
    }

    #[test]
    fn a_section_is_a_schedule_and_none_is_none() {
        assert_eq!(BackupSettings::default().complete().unwrap(), None);
        let upper: BackupSettings = toml::from_str("interval = \"12h\"").unwrap();
        assert!(upper.complete().unwrap_err().to_string().contains("storage_type"));
        let upper: BackupSettings = toml::from_str("interval = \"12h\"").unwrap();
        let file = "interval = 3600\nretain = 7\nstorage_type = \"local\"\npath_prefix = \"/backups\"\nlocal_max_space = 100";
        let schedule = upper.or(toml::from_str(file).unwrap()).complete().unwrap().unwrap();
        assert_eq!((schedule.interval_s, schedule.retention().count), (43_200, Some(7)));
        assert_eq!(schedule.place, Destination::Local { max_bytes: 100 });
    }
}
