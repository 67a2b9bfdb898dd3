//! The fields of the method's requests.

use conclave_kernel::backend::schema::{
    Field, boolean, choice, duration, ignored, integer, secret, text, texts,
};

pub const LOGIN: &[Field] =
    &[secret("password", "The password in the directory.").required(), ignored("username")];

pub const CONFIG: &[Field] = &[
    text("url", "`ldap://HOST` or `ldaps://HOST`. Several, with commas between them, are tried in turn."),
    boolean("starttls", "Switch `ldap://` to TLS before anything else is sent."),
    text("certificate", "Authorities of the directory's TLS, in PEM. Default: the system's."),
    boolean("insecure_tls", "Do not verify the directory's certificate."),
    choice("tls_min_version", "tls10 tls11 tls12 tls13", "Nothing older than TLS 1.2 is spoken in any case."),
    text("client_tls_cert", "A certificate to show to the directory, in PEM."),
    secret("client_tls_key", "Its key, in PEM."),
    duration("connection_timeout", "Limit for connecting to one server, within the request's own time."),
    duration("request_timeout", "Limit for one server's answers, within the request's own time."),
    text("binddn", "The account that searches for users and groups."),
    secret("bindpass", "Its password."),
    boolean("discoverdn", "Without such an account: search for the user anonymously."),
    text("userdn", "Where the users are, such as `ou=people,dc=example,dc=com`."),
    text("userattr", "The attribute with a user's name, such as `uid` or `sAMAccountName`. Default: `cn`."),
    text("userfilter", "Finds the one user. Default: `({{.UserAttr}}={{.Username}})`."),
    text("upndomain", "For Active Directory: users are `NAME@` and this domain."),
    boolean("enable_samaccountname_login", "With `upndomain`: also find users by `sAMAccountName`."),
    boolean("username_as_alias", "Name the alias after the login's name, and not after `userattr`."),
    boolean("case_sensitive_names", "Names below `users/` and `groups/` must match in their case."),
    text("groupdn", "Where the groups are. Without it, none are searched for."),
    text(
        "groupfilter",
        "Finds groups by `{{.Username}}` or `{{.UserDN}}`. Default: by the usual attributes.",
    ),
    text("groupattr", "The attribute of what is found that names groups, such as `memberOf`. Default: `cn`."),
    boolean("use_token_groups", "For Active Directory: all security groups, nested ones too."),
    boolean("anonymous_group_search", "Search for groups anonymously."),
    boolean("use_pre111_group_cn_behavior", "Take a group's name from its DN only after `CN=` in capitals."),
    integer("max_page_size", "Search for groups in pages of this size. Default: no pages."),
    choice("dereference_aliases", "never searching finding always", "When searches follow aliases."),
    ignored("deny_null_bind tls_max_version password_policy schema disable_automated_rotation"),
    ignored("rotation_period rotation_policy rotation_schedule rotation_url rotation_window"),
];

pub const POLICIES: &[Field] =
    &[texts("policies", "Policies that are added to the tokens."), ignored("name")];

pub const GROUPS: &[Field] = &[texts("groups", "Groups of the user, beside those in the directory.")];
