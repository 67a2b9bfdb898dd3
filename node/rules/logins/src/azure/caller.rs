//! What a token proves about its caller.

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

/// `/subscriptions/ID/resourcegroups/NAME/providers/NAMESPACE/TYPE/NAME`.
#[derive(Default, Serialize, Deserialize)]
pub struct ResourceId(String);

impl Caller {
    pub fn of(claims: &Claims) -> Result<Self, Error> {
        let text = |name: &str| claims.get(name).and_then(Value::as_str).filter(|text| !text.is_empty());
        let groups = claims.get("groups").and_then(Value::as_array).into_iter().flatten();
        Ok(Self {
            object_id: text("oid")
                .ok_or_else(|| Error::invalid("the token has no object ID (oid)"))?
                .to_owned(),
            app_id: text("appid").unwrap_or_default().to_owned(),
            groups: groups.filter_map(Value::as_str).filter(|id| !id.is_empty()).map(str::to_owned).collect(),
            resource_id: ResourceId(text("xms_az_rid").or(text("xms_mirid")).unwrap_or_default().to_owned()),
            identity_id: ResourceId(text("xms_mirid").unwrap_or_default().to_owned()),
        })
    }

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
        let known = |(name, value): (&str, Option<String>)| {
            Some((name.to_owned(), value.filter(|value| !value.is_empty())?))
        };
        facts.into_iter().filter_map(known).collect()
    }
}

impl ResourceId {
    pub fn subscription(&self) -> Option<String> {
        self.segment(1, "subscriptions")
    }

    pub fn resource_group(&self) -> Option<String> {
        self.segment(3, "resourcegroups")
    }

    /// Returns the name of the scale set, if it is a uniform one. The machines of a flexible scale set show
    /// it only in their names, which any other machine could take.
    pub fn scale_set(&self) -> Option<String> {
        self.machine("virtualMachineScaleSets")
    }

    /// Returns the resource's name, if it is a compute resource of the type `kind`.
    fn machine(&self, kind: &str) -> Option<String> {
        self.segment(5, "providers").filter(|provider| provider.eq_ignore_ascii_case("Microsoft.Compute"))?;
        self.segment(7, kind)
    }

    /// Returns the segment after `label`, which must be at `index`. A search for the label would be wrong,
    /// because a resource group can be called `subscriptions`.
    fn segment(&self, index: usize, label: &str) -> Option<String> {
        let mut rest = self.0.split('/').skip(index);
        rest.next().filter(|found| found.eq_ignore_ascii_case(label))?;
        rest.next().map(str::to_owned)
    }
}
