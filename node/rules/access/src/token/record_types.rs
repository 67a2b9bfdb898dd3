//! The record types of tokens and their roles.

use conclave_kernel::backend::{Class, RecordType};
use conclave_kernel::credential::revocation;
use conclave_kernel::crypto::Kind;
use conclave_kernel::object::{self, Object, ObjectType};
use conclave_kernel::reference::Reference;
use conclave_kernel::restore::Merge;
use conclave_schema::Encode as _;

use super::role::Role;
use super::role_api;

pub const RECORD_TYPES: &[RecordType] = &[
    RecordType::new(Kind::Revocation, revocation::NAME, Class::Revocation(Merge::With(revocation::merge))),
    RecordType::new(Kind::Token, "tokens", Class::Credential(None, Merge::Intersection)),
    RecordType::new(Kind::TokenChild, "links to child tokens", Class::Derived(Merge::Intersection)),
    RecordType::new(Kind::ImportedAccessor, "imported accessors", Class::Derived(Merge::Intersection)),
    RecordType::new(Kind::ImportedToken, "notes of imported tokens", Class::Derived(Merge::Union)),
    // The newer record wins, because a token that was renewed since the backup needs its shared record for longer.
    RecordType::new(Kind::TokenShared, "shared parts of tokens", Class::Derived(Merge::Union)),
    RecordType::new(Kind::TokenClearing, "jobs to delete tokens", Class::Derived(Merge::Union)),
    RecordType::new(Kind::TokenRole, "token roles", Class::Configuration(&ROLE, Merge::Backup))
        .with_references(|_, _, source| {
            let role: Role = source.parse()?;
            Ok(Reference::policies(&role.allowed_policies)
                .into_iter()
                .map(|policy| (path(&role), policy))
                .collect())
        }),
];

const ROLE: ObjectType = ObjectType {
    patterns: &["auth/token/roles/{name}"],
    read: |_, source| {
        let role: Role = source.parse()?;
        Ok(vec![Object::new("token role", path(&role), &role, role_api::show(&role).to_json())])
    },
    put_back: object::put_unchanged,
};

fn path(role: &Role) -> String {
    format!("auth/token/roles/{}", role.name)
}
