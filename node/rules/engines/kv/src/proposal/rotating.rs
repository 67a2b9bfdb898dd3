//! The edits that are for rotations, and what other edits mean for the rotations of keys.

use conclave_access::policy::Caller;
use conclave_kernel::{Context, Error, Mount};
use conclave_proto::log::Txn;
use conclave_proto::path::SecretPath;
use serde_json::{Map, Value as Json};

use super::{Action, Edit, Proposal};
use crate::rights::{self, Place};
use crate::v2::rotation::key::{self, Order};
use crate::v2::{Slot, rotation};

impl Proposal {
    /// Whether the proposal is for the rotation of a key, which storage format 10 does not have.
    pub fn has_key_rotation(&self) -> bool {
        self.edits.iter().any(|edit| edit.order.is_some())
    }
}

impl Edit {
    /// Fills an edit that is for the rotation of the whole secret, or of the key that it names.
    pub(super) fn order_rotation(
        &mut self,
        ctx: &Context<'_>,
        caller: &Caller,
        place: Place<'_>,
        (key, at_once): (String, bool),
        settings: Option<&Map<String, Json>>,
    ) -> Result<(), Error> {
        if key.is_empty() {
            if at_once || settings.is_some() || self.action == Action::StopRotation {
                return Err(Error::invalid("key is missing: name the key whose rotation is meant"));
            }
            return rotation::check_proposable(ctx, place.mount, place.path);
        }

        // A rotator gets the key, so not even an emergency lets somebody choose it who may not read the key.
        if settings.is_some() {
            rights::require_read(caller, place)?;
        }
        let (order, harm) =
            Order::draft(ctx, (place.mount, place.path), self.action, (key, at_once), settings)?;
        self.order = Some(order);
        self.harms.extend(harm);
        Ok(())
    }

    /// Adds a harm if this rollback brings back a value that a rotation has revoked.
    pub(super) fn refuse_revoked(&mut self, ctx: &Context<'_>, place: Place<'_>) -> Result<(), Error> {
        let Some(number) = self.version else { return Ok(()) };
        let restored = self.rollback_value(ctx, &Slot::load(ctx, place.mount, place.path)?, number)?;
        let is_restored = |name: &str| self.keys().any(|key| key == name);
        let harm = key::rollback_harm(ctx, (place.mount, place.path), &restored, is_restored)?;
        self.harms.extend(harm);
        Ok(())
    }

    /// Lets the rotations of the secret's keys follow this edit.
    pub(super) fn inform_rotations(
        &self,
        ctx: &mut Context<'_>,
        txn: &mut Txn,
        secret: (&Mount, &SecretPath),
    ) -> Result<(), Error> {
        let names = [self.removed.concat(), self.added.concat()];
        let renamed = (self.action == Action::Rename).then(|| names.each_ref().map(String::as_str));
        key::follow_edit(ctx, txn, secret, |name| self.keys().any(|key| key == name), renamed)
    }
}
