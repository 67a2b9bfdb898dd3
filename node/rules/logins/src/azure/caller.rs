//! The caller of a login, as the claims of their token describe them.

use std::collections::BTreeMap;

use conclave_kernel::Error;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::platform::Claims;

/// The identity and the resource that a token identifies. A field is empty if the token does not contain it.
#[derive(Serialize, Deserialize)]
pub struct Caller {
    pub object_id: String,
    app_id: String,
    pub groups: Vec<String>,
    /// The resource ID of the machine, or of the managed identity if the token names no machine.
    resource_id: ResourceId,
    /// The managed identity. In AKS, its resource group differs from the machine's.
    #[serde(default)]
    identity_id: ResourceId,
}

/// The ID of a resource, in the form `/subscriptions/ID/resourcegroups/NAME/providers/NAMESPACE/TYPE/NAME`.
#[derive(Default, Serialize, Deserialize)]
pub struct ResourceId(String);

impl Caller {
    pub fn from_claims(claims: &Claims) -> Result<Self, Error> {
        let text = |name: &str| claims.get(name).and_then(Value::as_str).filter(|text| !text.is_empty());
        let object_id = text("oid").ok_or_else(|| Error::invalid("the token has no object ID (oid)"))?;
        let groups = claims.get("groups").and_then(Value::as_array).into_iter().flatten();

        Ok(Self {
            object_id: object_id.to_owned(),
            app_id: text("appid").unwrap_or_default().to_owned(),
            groups: groups.filter_map(Value::as_str).filter(|id| !id.is_empty()).map(str::to_owned).collect(),
            resource_id: ResourceId(text("xms_az_rid").or(text("xms_mirid")).unwrap_or_default().to_owned()),
            identity_id: ResourceId(text("xms_mirid").unwrap_or_default().to_owned()),
        })
    }

    /// Returns the resource IDs of the machine and of the managed identity, in that order.
    pub fn resources(&self) -> [&ResourceId; 2] {
        [&self.resource_id, &self.identity_id]
    }

    /// Returns the caller's metadata, with the keys that Vault uses. Policies can refer to the metadata, so
    /// it comes only from the token, and never from the request's other fields.
    pub fn metadata(&self) -> BTreeMap<String, String> {
        let facts = [
            ("app_id", Some(self.app_id.clone())),
            ("resource_id", Some(self.resource_id.0.clone())),
            ("subscription_id", self.resource_id.subscription()),
            ("resource_group_name", self.resource_id.resource_group()),
            ("vm_name", self.resource_id.machine("virtualMachines")),
            ("vmss_name", self.resource_id.scale_set()),
        ];

        let mut metadata = BTreeMap::new();
        for (name, value) in facts {
            if let Some(value) = value
                && !value.is_empty()
            {
                metadata.insert(name.to_owned(), value);
            }
        }
        metadata
    }
}

impl ResourceId {
    pub fn subscription(&self) -> Option<String> {
        self.segment(1, "subscriptions")
    }

    pub fn resource_group(&self) -> Option<String> {
        self.segment(3, "resourcegroups")
    }

    /// Returns the name of the scale set, if it is a uniform one. A flexible scale set shows only in the names of
    /// its machines, and any other machine could take such a name.
    pub fn scale_set(&self) -> Option<String> {
        self.machine("virtualMachineScaleSets")
    }

    /// Returns the resource's name, if it is a compute resource of the type `kind`.
    fn machine(&self, kind: &str) -> Option<String> {
        let provider = self.segment(5, "providers")?;
        if !provider.eq_ignore_ascii_case("Microsoft.Compute") {
            return None;
        }
        self.segment(7, kind)
    }

    /// Returns the segment after `label`, which must be at `index`. A search for the label would be wrong,
    /// because a resource group can be called `subscriptions`.
    fn segment(&self, index: usize, label: &str) -> Option<String> {
        let mut rest = self.0.split('/').skip(index);
        if !rest.next()?.eq_ignore_ascii_case(label) {
            return None;
        }
        rest.next().map(str::to_owned)
    }
}
