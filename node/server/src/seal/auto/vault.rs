//! Opens what Vault or OpenBao has encrypted with the same seal, to import its storage.

use conclave_vault_storage::{Blob, Bytes};

use super::{Keys, Seal, SealError, WRONG_ANSWER, WRONG_STATIC_KEY, unavailable};

impl Seal {
    /// Decrypts a blob from the storage of Vault or OpenBao.
    pub async fn open_blob(&self, blob: &Blob) -> Result<Bytes, SealError> {
        let Keys::Kms(kms) = &*self.keys else {
            let wrong = SealError::WrongKey("the static key is wrong: the storage is sealed by another one");
            let opened = self.try_static_keys(|key| blob.decrypt(key.key().expose()));
            return opened.map_err(|error| if error == WRONG_STATIC_KEY { wrong } else { error });
        };

        // Without a data key, the KMS has encrypted the content directly.
        let key = blob.key.clone().unwrap_or_default();
        if key.data_key.is_empty() {
            return kms.decrypt_for_vault(&key.id, &blob.nonce_and_ciphertext()).await.map_err(unavailable);
        }

        let data_key = kms.decrypt_for_vault(&key.id, &key.data_key).await.map_err(unavailable)?;
        blob.decrypt(&data_key).ok_or(WRONG_ANSWER)
    }
}
