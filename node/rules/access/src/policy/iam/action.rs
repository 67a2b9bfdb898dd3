//! The actions that statements can name, and sets of them.

use conclave_kernel::cloud_apis::{Api, CloudOperation};

macro_rules! actions {
    ($($service:literal: $($name:ident)+;)+) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Action {
            $($($name,)+)+
        }

        const NAMED: &[(Action, &str)] = &[$($((Action::$name, concat!($service, ":", stringify!($name))),)+)+];
    };
}

actions! {
    "secretsmanager":
        AssociateCrossAccountReplica BatchGetSecretValue CancelRotateSecret CreateSecret
        DeleteResourcePolicy DeleteSecret DescribeSecret DisassociateCrossAccountReplica
        GetRandomPassword GetResourcePolicy GetSecretValue ListResourcePolicies
        ListSecretVersionIds ListSecrets PutResourcePolicy PutSecretValue
        RemoveRegionsFromReplication ReplicateSecretToRegions RestoreSecret RotateSecret
        StopReplicationToReplica TagResource UntagResource UpdateSecret
        UpdateSecretVersionStage ValidateResourcePolicy;
    "lambda": InvokeFunction;
}

impl Action {
    /// The action with exactly this name, such as `secretsmanager:GetSecretValue`.
    pub fn find(name: &str) -> Option<Self> {
        NAMED.iter().find(|(_, known)| *known == name).map(|(action, _)| *action)
    }

    /// Returns the action of a cloud operation; `None`: the operation is not one of AWS's.
    pub fn from_operation(operation: CloudOperation) -> Option<Self> {
        NAMED.iter().map(|(action, _)| *action).find(|action| action.operation() == operation)
    }

    pub fn operation(self) -> CloudOperation {
        CloudOperation {
            api: Api::Aws,
            name: self.name().strip_prefix("secretsmanager:").unwrap_or_default(),
        }
    }

    pub fn name(self) -> &'static str {
        NAMED[self as usize].1
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Actions(u32);

impl Actions {
    pub const NONE: Self = Self(0);
    pub const ALL: Self = Self((1 << NAMED.len()) - 1);
    /// The actions that are about no particular secret, so that only the `Resource` `*` matches them.
    pub(super) const WITHOUT_RESOURCE: Self =
        Self::of(&[Action::ListSecrets, Action::GetRandomPassword, Action::BatchGetSecretValue]);

    pub const fn of(actions: &[Action]) -> Self {
        match actions {
            [] => Self::NONE,
            [first, rest @ ..] => Self(1 << *first as u32 | Self::of(rest).0),
        }
    }

    pub(super) fn matching(matches: impl Fn(&str) -> bool) -> Self {
        let found = NAMED.iter().filter(|(_, name)| matches(name));
        found.fold(Self::NONE, |all, (action, _)| all.with(Self::of(&[*action])))
    }

    #[must_use]
    pub fn with(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    #[must_use]
    pub fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    pub fn has(self, action: Action) -> bool {
        self.meets(Self::of(&[action]))
    }

    /// Whether both sets have an action in common.
    pub fn meets(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    pub fn iter(self) -> impl Iterator<Item = Action> {
        NAMED.iter().map(|(action, _)| *action).filter(move |action| self.has(*action))
    }

    /// Whether the set has all actions of Secrets Manager.
    pub(super) fn has_all_of_secrets(self) -> bool {
        self.with(Self::of(&[Action::InvokeFunction])) == Self::ALL
    }

    pub fn names(self) -> Vec<&'static str> {
        match self {
            Self::ALL => vec!["*"],
            _ if self.has_all_of_secrets() => vec!["secretsmanager:*"],
            _ => self.iter().map(Action::name).collect(),
        }
    }
}
