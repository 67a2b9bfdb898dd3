//! Renders the Kubernetes Secrets, and writes each one or reports its failure.

use conclave_client::ErrorCode;
use conclave_toolkit::failure::Failure;

use super::{Delivery, DeliveryError};
use crate::cache::countdown;
use crate::config::KubernetesSecret;
use crate::kubernetes::sync::{SecretSync, Values};
use crate::source::RenderError;

/// Writes all Secrets if `renders_all` is set or the periodic check is due, and otherwise only those whose
/// retry is due.
pub async fn write_secrets(
    delivery: &mut Delivery<'_>,
    sync: &mut SecretSync<'_>,
    renders_all: bool,
) -> Result<(), Failure> {
    let is_check = sync.begin_check_if_due();
    for secret in &delivery.config.kubernetes.secrets {
        let name = sync.title(secret);
        if !(renders_all || is_check || delivery.retries.is_due(&name)) {
            continue;
        }

        let Err(error) = write(delivery, sync, &name, secret).await else {
            delivery.retries.succeeded(&name);
            continue;
        };

        let (DeliveryError::Write(failure)
        | DeliveryError::Render(RenderError::Invalid(failure) | RenderError::Unavailable(failure))) = &error;
        sync.report(secret, failure).await;
        delivery.failed(&name, error, true)?;
    }

    if is_check {
        sync.tidy(delivery.retries.is_empty()).await;
    }
    Ok(())
}

/// Collects the values of one Secret, from its path and then from its templates, and writes the Secret.
async fn write(
    delivery: &mut Delivery<'_>,
    sync: &mut SecretSync<'_>,
    name: &str,
    secret: &KubernetesSecret,
) -> Result<(), DeliveryError> {
    let mut values = Values::default();
    if let Some(path) = &secret.path {
        let fields = delivery.source.fields(path).await;
        if fields.as_ref().is_err_and(|failure| failure.refusal() == Some(ErrorCode::NotFound)) {
            sync.source_is_gone(secret).await.map_err(DeliveryError::Write)?;
        }

        let fields = fields.map_err(|failure| DeliveryError::Render(RenderError::Unavailable(failure)))?;
        for (key, value) in fields.values {
            delivery.warn_of_placeholders(name, &value);
            values.insert(key, value.into_bytes());
        }
        if fields.counts_down {
            values.countdowns.extend(countdown::FIELDS);
        }
    }

    for (key, content) in &secret.data {
        // A template replaces the field of the same name, so a change of that key is a real change.
        values.countdowns.retain(|countdown| countdown != key);
        values.insert(key.clone(), delivery.render(&format!("{name}, {key}"), content).await?.content);
    }
    sync.put(secret, &values).await.map_err(DeliveryError::Write)
}
