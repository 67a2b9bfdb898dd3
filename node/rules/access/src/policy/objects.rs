//! Policies and password policies as objects, with a history and a place in the trash.

use conclave_kernel::object::{Earlier, Object, ObjectType, PutBack};
use conclave_kernel::time::time_text;
use conclave_kernel::{Context, Error};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::terms::Terms;
use super::{builtin, name, password_api, store};

pub const POLICY: ObjectType = ObjectType {
    patterns: &["sys/policies/acl/{path}", "sys/policy/{path}"],
    read: |_, source| {
        let policy = PolicyVersion { expires_at_ms: source.expires_at_ms, ..source.parse()? };
        let built_in = (policy.name == name::DEFAULT).then(|| {
            let text = builtin::DEFAULT_TEXT.to_owned();
            Box::new(
                PolicyVersion { name: policy.name.clone(), text, ..PolicyVersion::default() }.to_object(),
            )
        });
        Ok(vec![Object { built_in, ..policy.to_object() }])
    },
    put_back,
};

pub const PASSWORD_POLICY: ObjectType = ObjectType {
    patterns: &["sys/policies/password/{path}"],
    read: |_, source| {
        let policy: PolicyVersion = source.parse()?;
        let path = format!("sys/policies/password/{}", policy.name);
        Ok(vec![Object::new("password policy", path, &policy, json!({ "policy": policy.text }))])
    },
    put_back: |ctx, earlier| {
        let PolicyVersion { name, text, .. } = earlier.parse()?;
        Ok(password_api::plan_write(ctx, &name, text)?.into())
    },
};

/// The fields of a policy's or a password policy's record, and the record's expiry.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct PolicyVersion {
    name: String,
    text: String,
    version: u64,
    cas_required: bool,
    expires_at_ms: u64,
}

impl PolicyVersion {
    fn to_object(&self) -> Object {
        let expiration = (self.expires_at_ms > 0).then(|| time_text(self.expires_at_ms));
        let shown =
            json!({ "policy": self.text, "cas_required": self.cas_required, "expiration": expiration });
        let object = Object::new("policy", format!("sys/policies/acl/{}", self.name), self, shown);
        Object { version: self.version, ..object.also_at(format!("sys/policy/{}", self.name)) }
    }
}

fn put_back(ctx: &mut Context<'_>, earlier: &Earlier<'_>) -> Result<PutBack, Error> {
    let PolicyVersion { name, text, version, cas_required, expires_at_ms } = earlier.parse()?;
    if conclave_kernel::stored::has_expired(expires_at_ms, ctx.now_ms) {
        let end = time_text(expires_at_ms);
        return Err(Error::invalid(format!(
            "version {version} of the policy {name} expired at {end}: write the policy's text again"
        )));
    }

    let present = earlier.present::<PolicyVersion>(ctx)?.map(|present| present.version);
    let terms = Terms { cas: Some(present.map_or(-1, u64::cast_signed)), cas_required, expires_at_ms };
    // A policy that returns from the trash continues its version numbers, since its history returns with it.
    Ok(store::plan_write_after(ctx, &name, &text, &terms, present.unwrap_or(version))?.1.into())
}
