//! Keys that Vault Agent accepts without using them, or that have no meaning here. They are ignored with a
//! warning.
//!
//! Vault Agent accepts any key anywhere outside of templates, so working configurations have keys of Vault's
//! server, and keys in the wrong block. A key that is in none of these lists is more likely misspelt, and is
//! refused. Keys that limit who has access are left out of the lists, because ignoring them would be unsafe.

const OF_AGENT: &str = "address agent_api ca_cert ca_path client_cert client_key command disable_idle_connections \
    disable_keep_alives enable_quit enable_reauth_on_new_credentials enforce_consistency error_on_missing_key \
    exit_after_auth exit_on_err exit_on_retry_failure lease_renewal_threshold log_file log_format log_level max_backoff \
    max_connections_per_host min_backoff mount_path name num_retries path pid_file prepend_configured_namespace \
    remove_jwt_after_reading remove_secret_id_file_after_reading retry role static_secret_render_interval \
    static_secret_token_capability_refresh_behavior static_secret_token_capability_refresh_interval \
    template_config tls_disable tls_server_name tls_skip_verify type use_auto_auth_token wait when_inconsistent";

const OF_CONSUL_TEMPLATE: &str = "attempts backoff enabled grace kill_signal max_stale reload_signal renew_token \
    retry_interval ssl syslog unwrap_token vault_agent_token_file";

const OF_SERVER: &str = "api_addr cluster_addr cluster_address cluster_name custom_response_headers default_lease_ttl \
    default_max_request_duration disable_cache disable_mlock http_idle_timeout http_read_header_timeout \
    http_read_timeout http_write_timeout log_requests_level max_lease_ttl max_request_duration max_request_size \
    passthrough_request_headers profiling purpose storage telemetry tls_cipher_suites tls_client_ca_file \
    tls_disable_client_certs tls_max_version tls_prefer_server_cipher_suites ui";

/// A name that ends in `_` stands for all keys with that prefix.
const OF_TELEMETRY: &str = "add_lease_metrics_namespace_labels add_mount_point_rollback_metrics circonus_ dogstatsd_ \
    enable_hostname_label filter_default lease_metrics_epsilon maximum_gauge_cardinality metrics_prefix \
    num_lease_metrics_buckets prefix_filter stackdriver_ statsd_address statsite_address \
    unauthenticated_metrics_access usage_gauge_period";

pub fn is_known(key: &str) -> bool {
    let mut names =
        [OF_AGENT, OF_CONSUL_TEMPLATE, OF_SERVER, OF_TELEMETRY].into_iter().flat_map(|all| all.split(' '));
    names.any(|name| name == key || (name.ends_with('_') && key.starts_with(name)))
}
