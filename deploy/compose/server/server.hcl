# The same file for all three nodes. Their names and addresses are in compose.yaml.
ui = true

# Without files, the cluster issues the certificate.
listener "tcp" {
  address = "0.0.0.0:8200"
}

storage "raft" {
  path = "/conclave/file"
  retry_join { leader_api_addr = "https://n1:8200" }
  retry_join { leader_api_addr = "https://n2:8200" }
  retry_join { leader_api_addr = "https://n3:8200" }
}

seal "static" {
  current_key_id = "compose"
  current_key    = "file:///keys/seal.key"
}

# The new cluster runs these once. No root token is left.
initialize "admin" {
  request "method" {
    operation = "update"
    path      = "sys/auth/userpass"
    data      = { type = "userpass" }
  }
  request "limit" {
    operation = "update"
    path      = "sys/quotas/rate-limit/logins"
    data      = { path = "auth/userpass/login/*", rate = 60, interval = "1m" }
  }
  request "policy" {
    operation = "update"
    path      = "sys/policies/acl/admin"
    data = {
      policy = <<-EOT
        path "*" { capabilities = ["create", "read", "update", "patch", "delete", "list", "scan", "sudo"] }
      EOT
    }
  }
  request "user" {
    operation = "update"
    path      = "auth/userpass/users/admin"
    data = {
      token_policies = "admin"
      token_ttl      = "1h"
      password       = { eval_source = "file", eval_type = "string", path = "/keys/admin-password" }
    }
  }
}

initialize "shop" {
  request "engine" {
    operation = "update"
    path      = "sys/mounts/secret"
    data      = { type = "kv", options = { version = "2" } }
  }
  request "secret" {
    operation = "update"
    path      = "secret/data/shop"
    data      = { data = { api_key = { eval_source = "file", eval_type = "string", path = "/keys/api-key" } } }
  }
  request "policy" {
    operation = "update"
    path      = "sys/policies/acl/shop"
    data = {
      policy = <<-EOT
        path "secret/data/shop"       { capabilities = ["read"] }
        path "sys/events/subscribe/*" { capabilities = ["read"] }
      EOT
    }
  }
  request "method" {
    operation = "update"
    path      = "sys/auth/approle"
    data      = { type = "approle" }
  }
  request "role" {
    operation = "update"
    path      = "auth/approle/role/shop"
    data = {
      token_policies = "shop"
      token_ttl      = "20m"
      role_id        = { eval_source = "file", eval_type = "string", path = "/keys/role-id" }
    }
  }
  request "secret_id" {
    operation = "update"
    path      = "auth/approle/role/shop/custom-secret-id"
    data      = { secret_id = { eval_source = "file", eval_type = "string", path = "/keys/secret-id" } }
  }
}
