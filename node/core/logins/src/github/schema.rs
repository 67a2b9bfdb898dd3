//! The fields of the method's requests.

use conclave_kernel::backend::schema::{Field, ignored, integer, secret, text};

pub const LOGIN: &[Field] =
    &[secret("token", "A personal access token with the scope `read:org`.").required()];

pub const CONFIG: &[Field] = &[
    text("organization", "The organization whose members may log in. The first write needs it."),
    integer("organization_id", "Its ID. Default: GitHub is asked for it."),
    text("base_url", "The API of GitHub Enterprise, such as `https://git.example.com/api/v3/`."),
];

pub const MAPPING: &[Field] = &[text("value", "Policies, with commas between them."), ignored("key")];
