//! Replaces the root key. One transaction writes the seal and the keyring, so after a crash either the old or the
//! new key is in force, and never a mixture. Nothing in that transaction is encrypted by a key that the old root
//! key opens.

use conclave_kernel::crypto::{Keyring, Kind, RootKey, plain_key};
use conclave_kernel::{Context, Error};
use conclave_proto::log::Txn;

use super::ceremony::require_no_change;
use super::config::SealConfig;
use super::keys::load_keyring;

/// The replacement of the `present` root key by `next`.
pub struct Replacement<'a> {
    pub present: &'a RootKey,
    pub next: &'a RootKey,
    /// The new configuration from [`SealConfig::with_root_key`]. `revision` is that of the configuration that
    /// it was made from.
    pub config: &'a SealConfig,
    pub revision: u64,
    pub keep_batch_tokens: bool,
}

impl Replacement<'_> {
    /// # Errors
    /// [`Error::Invalid`]: key shares or seals are being changed, or the keyring is full.
    pub fn plan(&self, ctx: &mut Context<'_>) -> Result<Txn, Error> {
        let mut txn = self.config.txn(self.revision);
        require_no_change(ctx, &mut txn)?;

        let (wrapped, revision) = load_keyring(ctx.view)?;
        let keyring = Keyring::unwrap(self.present, &self.config.cluster_id, &wrapped)?;
        let keyring = keyring.retire(self.present, self.keep_batch_tokens, ctx.rng, ctx.now_ms)?;
        txn.require(plain_key(Kind::Keyring), revision);
        txn.put(plain_key(Kind::Keyring), keyring.wrap(self.next, &self.config.cluster_id, ctx.rng));
        Ok(txn)
    }
}

#[cfg(test)]
mod tests {
    use conclave_kernel::Barrier;
    use conclave_kernel::crypto::Carried;
    use conclave_kernel::crypto::testing::seeded;
    use conclave_kernel::view::testing::MemoryView;

    use super::*;
    use crate::seal::testing::{CLUSTER, kms_slot, shamir, static_key};
    use crate::seal::{Progress, UnsealProgress, load_config, open_barrier, with_slot};

    struct Cluster {
        state: MemoryView,
        root_key: RootKey,
    }

    impl Cluster {
        fn new() -> Self {
            let (made, mut state) = (shamir(1, 1), MemoryView::default());
            state.apply(&made.txn()).unwrap();
            Self { state, root_key: made.root_key }
        }

        fn barrier(&self) -> Barrier {
            open_barrier(&self.state, &load_config(&self.state).unwrap().unwrap().0, &self.root_key).unwrap()
        }

        fn replace(&mut self, seed: u64, keep_batch_tokens: bool) -> Barrier {
            let (rng, present) = (&mut seeded(seed), &self.root_key);
            let (config, revision) = load_config(&self.state).unwrap().unwrap();
            let next = RootKey::generate(rng);
            let config = &config.with_root_key(present, &next, &[], rng).unwrap();
            let mut ctx =
                Context { view: &self.state, barrier: &self.barrier(), now_ms: 1, agreed_ms: 1, rng };
            let txn = Replacement { present, next: &next, config, revision, keep_batch_tokens }
                .plan(&mut ctx)
                .unwrap();
            self.state.apply(&txn).unwrap();
            self.root_key = next;
            self.barrier()
        }
    }

    #[test]
    fn the_old_root_key_opens_nothing_that_is_written_afterwards() {
        let (mut cluster, rng) = (Cluster::new(), &mut seeded(1));
        let (old_key, old) = (cluster.root_key.clone(), cluster.barrier());
        let new = cluster.replace(2, false);
        let key = new.key(Kind::KvV1, ["a"]);
        assert_eq!((&key, new.token_hash(b"t")), (&old.key(Kind::KvV1, ["a"]), old.token_hash(b"t")));
        assert!(new.open(&key, &old.seal(&key, "a", b"before", rng).unwrap()).is_ok());
        assert!(old.open(&key, &new.seal(&key, "a", b"after", rng).unwrap()).is_err());
        assert!(Keyring::unwrap(&old_key, &CLUSTER, &load_keyring(&cluster.state).unwrap().0).is_err());
        assert_ne!(old.recipient(), new.recipient());
        assert_ne!(old.snapshot_mac().finish(), new.snapshot_mac().finish());
        old.retire();
        assert!(old.seal(&key, "a", b"late", rng).is_err());
    }

    #[test]
    fn batch_tokens_end_unless_they_are_kept_and_none_comes_back() {
        let mut cluster = Cluster::new();
        let barriers = [
            cluster.barrier(),
            cluster.replace(1, true),
            cluster.replace(2, false),
            cluster.replace(3, true),
        ];
        let valid_at = |maker: &Barrier| {
            let token = maker.seal_carried(Carried::BatchToken, b"", &mut seeded(4));
            barriers.each_ref().map(|barrier| barrier.open_carried(Carried::BatchToken, &token).is_some())
        };
        assert_eq!(valid_at(&barriers[0]), [true, true, false, false]);
        assert_eq!(valid_at(&barriers[2]), [false, false, true, true]);
    }

    #[test]
    fn backups_of_every_root_key_are_recognised_and_those_of_a_copy_that_went_on_are_not() {
        let (mut cluster, mut copy) = (Cluster::new(), Cluster::new());
        let backup =
            |of: &Cluster| (load_keyring(&of.state).unwrap().0, of.barrier().snapshot_mac().finish());
        let mut backups = vec![backup(&cluster)];
        for seed in [1, 2] {
            cluster.replace(seed, false);
            backups.push(backup(&cluster));
        }
        let mac = |wrapped: Option<&[u8]>| {
            let keyring =
                cluster.barrier().keyring().earlier_version(&cluster.root_key, &CLUSTER, wrapped)?;
            Some(Barrier::new(CLUSTER, keyring).snapshot_mac().finish())
        };
        for (wrapped, expected) in &backups {
            assert_eq!(mac(Some(&wrapped[..])), Some(*expected));
        }
        assert_eq!(mac(None), Some(backups[0].1));
        copy.replace(3, false);
        assert_eq!(mac(Some(&backup(&copy).0[..])), None);
    }

    #[test]
    fn the_same_shares_and_every_seal_open_each_new_root_key() {
        let (made, rng) = (shamir(1, 1), &mut seeded(1));
        let slots = [static_key(1).into(), kms_slot("kms")];
        let (mut config, mut present) = (made.config, made.root_key);
        for slot in &slots {
            config = with_slot(&config, &present, slot, rng).unwrap();
        }
        for _ in 0..2 {
            let next = RootKey::generate(rng);
            assert!(config.with_root_key(&present, &next, &slots[..1], rng).is_err(), "a seal is lost");
            let stored = config.with_root_key(&present, &next, &slots, rng).unwrap().to_bytes();
            config = SealConfig::from_bytes(&stored).unwrap();
            let by_shares = UnsealProgress::new(config.clone()).submit(made.shares[0].to_hex().expose(), rng);
            assert!(matches!(by_shares, Ok(Progress::Unsealed(key)) if key.expose() == next.expose()));
            for (slot, new) in config.slots().iter().zip(&slots) {
                assert_eq!(config.open_slot(slot, &new.key).unwrap().expose(), next.expose());
            }
            present = next;
        }
        config.forget_public_key();
        let refusal = config.with_root_key(&present, &present, &slots, rng).unwrap_err().to_string();
        assert!(refusal.contains("rekey -target=recovery"), "{refusal}");
    }
}
