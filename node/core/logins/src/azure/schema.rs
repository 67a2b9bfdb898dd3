//! The fields and parameters of the method's requests.

use conclave_kernel::backend::schema::{Field, ignored, secret, text, texts};

pub const LOGIN: &[Field] = &[
    text("role", "The role.").required(),
    secret("jwt", "An access token of the tenant, for the configured resource.").required(),
    // Vault's clients send where they run. Only the token's own claims count here.
    ignored("subscription_id resource_group_name vm_name vmss_name resource_id"),
];

pub const CONFIG: &[Field] = &[
    text("tenant_id", "ID or domain of the tenant whose tokens are trusted. The first write needs it."),
    text("resource", "The audience that tokens must have. The first write needs it."),
    text("environment", "The cloud of the tenant. Default: `AzurePublicCloud`."),
    text("authority_host", "URL of the login service, in place of that of the environment."),
    ignored("client_id client_secret"),
];

pub const ROLE: &[Field] = &[
    texts("bound_service_principal_ids", "Object IDs that may log in."),
    texts("bound_group_ids", "The caller must be in one of these groups."),
    texts("bound_subscription_ids", "The caller must be in one of these subscriptions."),
    texts("bound_resource_groups", "The caller must also be in one of these resource groups."),
    texts("bound_scale_sets", "The caller must also be one of these scale sets."),
    ignored("name bound_locations"),
];
