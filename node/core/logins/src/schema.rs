//! The fields of users and roles that say what their tokens are like.

use conclave_kernel::backend::schema::{Field, boolean, choice, duration, integer, pairs, texts};

pub const TOKEN: &[Field] = &[
    texts("token_policies", "Policies of the tokens."),
    duration("token_ttl", "Lifetime of a token at first. Default: the mount's."),
    duration("token_max_ttl", "Limit of a token's lifetime, with renewals. Default: the mount's."),
    duration("token_explicit_max_ttl", "A limit that is fixed at the login. It ends periodic tokens too."),
    duration("token_period", "Makes tokens periodic: each renewal gives this long, without an end."),
    integer("token_num_uses", "How many requests a token is good for. Default: any number."),
    choice("token_type", "default service batch", "Type of the tokens. Default: the mount decides."),
    boolean("token_no_default_policy", "Leave out the policy `default`."),
    texts("token_bound_cidrs", "Networks from which clients may log in and use their tokens."),
    boolean("token_strictly_bind_ip", "A token works only from the address that has logged in."),
    texts("policies", "Older name of `token_policies`."),
    pairs("alias_metadata", "The custom metadata of an alias that a login creates."),
];

pub const OLD_TTLS: &[Field] =
    &[duration("ttl", "Older name of `token_ttl`."), duration("max_ttl", "Older name of `token_max_ttl`.")];

pub const OLD_PERIOD: &[Field] = &[duration("period", "Older name of `token_period`.")];

pub const OLD_CIDRS: &[Field] = &[texts("bound_cidrs", "Older name of `token_bound_cidrs`.")];

pub const OLD_USES: &[Field] = &[integer("num_uses", "Older name of `token_num_uses`.")];
