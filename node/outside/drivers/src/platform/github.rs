//! The secrets of GitHub Actions, in a repository or in one of its environments.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conclave_cloud::http::Method;
use conclave_kernel::platform::{Evidence, KeyChange, Listing, PlatformError, RemoteKey};
use serde_json::json;

use super::api::{Api, PAGES_MAX};
use super::sealed_box;

const PAGE_SIZE: &str = "100";

pub struct PublicKey {
    id: String,
    bytes: [u8; sealed_box::KEY_BYTES],
}

pub async fn list(api: &Api<'_>) -> Result<Listing, PlatformError> {
    let mut listing = Listing::new();
    let mut first_count = None;
    for page in 1..=PAGES_MAX {
        let answer = api.get(&["secrets"], &[("per_page", PAGE_SIZE), ("page", &page.to_string())]).await?;
        let secrets = api.items(&answer["secrets"])?;
        for secret in secrets {
            let evidence = Evidence::Stamp(api.text(&secret["updated_at"])?.to_owned());
            listing.insert(
                api.text(&secret["name"])?.to_ascii_uppercase(),
                RemoteKey { evidence, ..RemoteKey::default() },
            );
        }

        // Pages are numbered, so a secret that is deleted meanwhile moves another one to a page that was already read.
        let count = answer["total_count"].as_u64().ok_or_else(|| api.unexpected())?;
        if *first_count.get_or_insert(count) != count {
            break;
        }
        if listing.len() as u64 >= count {
            return Ok(listing);
        }
        if secrets.is_empty() {
            break;
        }
    }
    Err(api.incomplete())
}

pub async fn change(
    api: &Api<'_>,
    key: &mut Option<PublicKey>,
    batch: &[KeyChange],
) -> Result<(), PlatformError> {
    for KeyChange { name, value } in batch {
        let path = ["secrets", name.as_str()];
        let Some(value) = value else {
            api.delete(&path).await?;
            continue;
        };

        let key = match key {
            Some(key) => key,
            None => key.insert(public_key(api).await?),
        };
        let sealed = sealed_box::seal(&key.bytes, value.as_bytes()).ok_or_else(|| api.unexpected())?;
        let body = json!({ "encrypted_value": STANDARD.encode(sealed), "key_id": key.id });
        api.send(Method::PUT, &path, &[], body).await?;
    }
    Ok(())
}

async fn public_key(api: &Api<'_>) -> Result<PublicKey, PlatformError> {
    let answer = api.get(&["secrets", "public-key"], &[]).await?;
    let bytes = STANDARD.decode(api.text(&answer["key"])?).ok().and_then(|bytes| bytes.try_into().ok());
    Ok(PublicKey {
        id: api.text(&answer["key_id"])?.to_owned(),
        bytes: bytes.ok_or_else(|| api.unexpected())?,
    })
}
