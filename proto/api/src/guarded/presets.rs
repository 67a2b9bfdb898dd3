//! The providers whose hosts, headers and paths are known.
//!
//! Each preset denies the requests that make credentials, because a new credential in a response cannot be masked. A
//! guarded key stores a copy of its preset, so a change here affects only the keys that are guarded later.

pub struct Preset {
    pub name: &'static str,
    pub hosts: &'static [&'static str],
    pub headers: &'static [&'static str],
    /// How the provider's keys begin. Placeholders begin alike, because some clients check that.
    pub prefix: &'static str,
    pub allow: &'static [&'static str],
    pub deny: &'static [&'static str],
    /// The variable from which the provider's SDKs take the address of the first host, and the path that they expect in it.
    pub base_url: Option<(&'static str, &'static str)>,
    /// The user name with which git sends the key as its password.
    pub git_user: Option<&'static str>,
}

pub const PRESETS: &[Preset] = &[
    Preset {
        name: "anthropic",
        hosts: &["api.anthropic.com"],
        headers: &["x-api-key", "authorization"],
        prefix: "sk-ant-",
        allow: &["* /v1/*"],
        deny: &["* /v1/organizations*", "* /v1/oauth*"],
        base_url: Some(("ANTHROPIC_BASE_URL", "")),
        git_user: None,
    },
    Preset {
        name: "gemini",
        hosts: &["generativelanguage.googleapis.com"],
        headers: &["x-goog-api-key", "authorization"],
        prefix: "AIza",
        allow: &["* /v1/*", "* /v1beta/*", "* /v1alpha/*", "* /upload/*", "GET /download/*", "GET /ws/*"],
        deny: &["* /+/auth_tokens*", "* /+/authTokens*"],
        base_url: Some(("GOOGLE_GEMINI_BASE_URL", "")),
        git_user: None,
    },
    Preset {
        name: "github",
        hosts: &["api.github.com", "github.com"],
        headers: &["authorization"],
        prefix: "ghp_",
        allow: &[
            "GET /*",
            "HEAD /*",
            "* /repos/*",
            "* /gists*",
            "* /notifications*",
            "POST /graphql",
            "POST /markdown*",
            "POST /user/repos",
            "POST /orgs/+/repos",
            "POST /+/+/git-upload-pack",
            "POST /+/+/git-receive-pack",
            "POST /+/+/info/lfs/*",
        ],
        deny: &[
            "* /login/*",
            "* /copilot_internal*",
            "POST /repos/+/+/keys*",
            "POST /repos/+/+/actions/runners*",
            "PUT /repos/+/+/collaborators*",
            "POST /repos/+/+/transfer*",
        ],
        base_url: None,
        git_user: Some("x-access-token"),
    },
    Preset {
        name: "openai",
        hosts: &["api.openai.com"],
        headers: &["authorization"],
        prefix: "sk-",
        allow: &["* /v1/*"],
        deny: &[
            "* /v1/organization*",
            "* /v1/projects*",
            "* /v1/dashboard*",
            "* /v1/+/sessions",
            "* /v1/+/transcription_sessions*",
            "* /v1/+/client_secrets*",
            "* /v1/+/+/client_secrets*",
        ],
        base_url: Some(("OPENAI_BASE_URL", "/v1")),
        git_user: None,
    },
    Preset {
        name: "openrouter",
        hosts: &["openrouter.ai"],
        headers: &["authorization"],
        prefix: "sk-or-",
        allow: &["* /api/v1/*"],
        deny: &["* /api/v1/keys*", "* /api/v1/auth/keys*"],
        base_url: None,
        git_user: None,
    },
    Preset {
        name: "stripe",
        hosts: &["api.stripe.com", "files.stripe.com"],
        headers: &["authorization"],
        prefix: "sk_",
        allow: &["* /v1/*", "* /v2/*"],
        deny: &[
            "* /v1/ephemeral_keys*",
            "* /v1/apps/secrets*",
            "* /v1/account_links*",
            "* /v1/account_sessions*",
            "* /v1/accounts/+/login_links*",
            "* /v1/terminal/connection_tokens*",
            "POST /v1/webhook_endpoints*",
            "* /v2/core/account_links*",
            "* /v2/core/event_destinations*",
            "* /v2/billing/meter_event_session*",
            "* /v2/iam*",
        ],
        base_url: None,
        git_user: None,
    },
];

impl Preset {
    pub fn find(name: &str) -> Option<&'static Self> {
        PRESETS.iter().find(|preset| preset.name == name)
    }
}
