//! The checkers of chaos, the oracle, the drills and the simulation. Each begins its violations with its name and a colon.

use std::fmt;

macro_rules! checkers {
    ($($(#[$doc:meta])* $checker:ident $name:literal,)+) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Checker {
            $($(#[$doc])* $checker,)+
        }

        impl Checker {
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$checker => $name,)+
                }
            }

            pub fn from_name(name: &str) -> Option<Self> {
                match name {
                    $($name => Some(Self::$checker),)+
                    _ => None,
                }
            }
        }
    };
}

checkers! {
    /// The history of each key is linearizable.
    Linearizability "linearizability",
    /// No acknowledged write is lost.
    LostWrites "lost-writes",
    /// Of several writes that expect the same version, at most one succeeds.
    CasOnce "cas-once",
    /// A request that is repeated with an idempotency key is applied once.
    IdempotentOnce "idempotent-once",
    /// States are equal at an equal index.
    StateHash "state-hash",
    /// Neither revision nor time runs backwards.
    NeverBackwards "never-backwards",
    /// Records disappear when they expire, and not earlier.
    Expiry "expiry",
    /// No file, log or metric contains a canary, and no ciphertext decrypts in another place.
    Secrecy "secrecy",
    /// A stale response is not older than it says.
    StaleBound "stale-bound",
    /// An operator's command that would do harm is refused.
    Refusal "refusal",
    /// After all faults are repaired, every node serves all data.
    AllServed "all-served",
    /// While a majority works, its clients are served in time.
    Availability "availability",
    /// Revoked tokens and rights are refused at every node, and all others are accepted.
    Revocation "revocation",
    /// A token is valid for exactly its lifetime.
    TokenLife "token-life",
    /// Users are locked out after wrong passwords, and for no other reason.
    Lockout "lockout",
    /// A wrapped response can be unwrapped once.
    Wrapping "wrapping",
    /// There are never more leases than a quota allows.
    LeaseCount "lease-count",
    /// An MFA code is accepted once.
    SecondFactor "second-factor",
    /// Tokens of an external signer are verified with the key that was configured last.
    SignedLogin "signed-login",
    /// Transit ciphertexts can be decrypted exactly as long as their key version exists.
    TransitKeys "transit-keys",
    /// Users that are made in another system end with their leases, and not earlier.
    ExternalUsers "external-users",
    /// Certificates are as their roles allow, and revoked ones stay revoked.
    Certificates "certificates",
    /// Each change of a watched secret is reported once, in order.
    Events "events",
    /// The hash chains of audit logs are intact.
    Trail "audit-log",
    /// Nodes with one configuration never form two clusters.
    OneCluster "one-cluster",
    /// A credential that was withdrawn never works again, also after a restore.
    NeverRevived "never-revived",
    /// No key is lost, and no credential is lost unless it was revoked. That also holds after a restore.
    NeverLost "never-lost",
    /// Memory, disk, open files and latency do not grow without a cause.
    Growth "growth",
    /// A folder lists the keys that exist, and no others.
    List "list",
    /// A read of an earlier version agrees with what was done to that version.
    Versions "versions",
    /// An old site stops answering once it has met the promoted one.
    Fencing "fencing",
    /// No node takes a vote from an epoch that it has not entered.
    EpochIsolation "epoch-isolation",
}

impl fmt::Display for Checker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
