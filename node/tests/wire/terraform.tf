# What a team keeps in Terraform: engines, secrets, policies, logins, identities, limits and audit.
# terraform.py applies it at a follower, changes it at the leader, and destroys it.

terraform {
  required_providers {
    vault = { source = "hashicorp/vault" }
  }
}

variable "certificate" { type = string }
variable "public_key" { type = string }
variable "password" { type = string }

# A change of the description is sent to sys/mounts/auth/PATH/config/tune.
resource "vault_gcp_auth_backend" "google" {
  path        = "terraform-gcp"
  description = "changes with the password: ${sha1(var.password)}"
}

provider "vault" {}

# --- Secrets ---

resource "vault_mount" "kv2" {
  path        = "terraform/v2"
  type        = "kv"
  options     = { version = "2" }
  description = "Secrets of the shop"
}

resource "vault_kv_secret_backend_v2" "kv2" {
  mount                = vault_mount.kv2.path
  max_versions         = 5
  delete_version_after = 12600
}

resource "vault_kv_secret_v2" "database" {
  mount               = vault_mount.kv2.path
  name                = "shop/database"
  cas                 = 1
  delete_all_versions = true
  data_json           = jsonencode({ password = var.password, port = 5432 })
  custom_metadata {
    max_versions = 3
    data         = { owner = "team-shop" }
  }
}

resource "vault_mount" "kv1" {
  path    = "terraform/v1"
  type    = "kv"
  options = { version = "1" }
}

resource "vault_kv_secret" "plain" {
  path      = "${vault_mount.kv1.path}/shop"
  data_json = jsonencode({ key = "value" })
}

resource "vault_generic_secret" "generic" {
  path      = "${vault_mount.kv1.path}/generic"
  data_json = jsonencode({ key = "value" })
}

data "vault_kv_secret_v2" "database" {
  mount = vault_mount.kv2.path
  name  = vault_kv_secret_v2.database.name
}

data "vault_generic_secret" "plain" {
  path = vault_kv_secret.plain.path
}

data "vault_auth_backends" "all" {
  depends_on = [vault_auth_backend.approle]
}

data "vault_kv_secrets_list_v2" "shop" {
  mount      = vault_mount.kv2.path
  name       = "shop"
  depends_on = [vault_kv_secret_v2.database]
}

# --- Policies ---

data "vault_policy_document" "shop" {
  rule {
    path         = "terraform/v2/data/shop/*"
    capabilities = ["read", "list"]
    description  = "The shop's own secrets"
  }
}

resource "vault_policy" "shop" {
  name   = "terraform-shop"
  policy = data.vault_policy_document.shop.hcl
}

resource "vault_password_policy" "strong" {
  name   = "terraform-strong"
  policy = <<-EOT
    length = 24
    rule "charset" { charset = "abcdefghijklmnopqrstuvwxyz0123456789" }
  EOT
}

# --- Logins ---

resource "vault_auth_backend" "approle" {
  type = "approle"
  path = "terraform-approle"
  tune {
    max_lease_ttl     = "24h"
    default_lease_ttl = "1h"
  }
}

resource "vault_approle_auth_backend_role" "shop" {
  backend            = vault_auth_backend.approle.path
  role_name          = "shop"
  token_policies     = [vault_policy.shop.name]
  token_ttl          = 600
  secret_id_num_uses = 0
}

resource "vault_approle_auth_backend_role_secret_id" "shop" {
  backend   = vault_auth_backend.approle.path
  role_name = vault_approle_auth_backend_role.shop.role_name
  metadata  = jsonencode({ made_by = "terraform" })
}

resource "vault_approle_auth_backend_login" "shop" {
  backend   = vault_auth_backend.approle.path
  role_id   = vault_approle_auth_backend_role.shop.role_id
  secret_id = vault_approle_auth_backend_role_secret_id.shop.secret_id
}

data "vault_approle_auth_backend_role_id" "shop" {
  backend   = vault_auth_backend.approle.path
  role_name = vault_approle_auth_backend_role.shop.role_name
}

resource "vault_auth_backend" "userpass" {
  type = "userpass"
  path = "terraform-userpass"
}

resource "vault_generic_endpoint" "ann" {
  path                 = "auth/${vault_auth_backend.userpass.path}/users/ann"
  ignore_absent_fields = true
  data_json            = jsonencode({ token_policies = [vault_policy.shop.name], password = "ann's long password" })
}

resource "vault_jwt_auth_backend" "ci" {
  path                   = "terraform-jwt"
  type                   = "jwt"
  bound_issuer           = "https://ci.example.com"
  jwt_validation_pubkeys = [trimspace(var.public_key)]
  tune {
    listing_visibility = "unauth"
    max_lease_ttl      = "768h"
    default_lease_ttl  = "768h"
    token_type         = "default-service"
  }
}

resource "vault_jwt_auth_backend_role" "deploy" {
  backend         = vault_jwt_auth_backend.ci.path
  role_name       = "deploy"
  role_type       = "jwt"
  user_claim      = "sub"
  bound_audiences = ["conclave"]
  bound_claims    = { project = "shop,web" }
  claim_mappings  = { project = "project" }
  token_policies  = [vault_policy.shop.name]
}

resource "vault_auth_backend" "kubernetes" {
  type = "kubernetes"
  path = "terraform-kubernetes"
}

resource "vault_kubernetes_auth_backend_config" "kubernetes" {
  backend                = vault_auth_backend.kubernetes.path
  kubernetes_host        = "https://10.0.0.1:6443"
  disable_iss_validation = true
  disable_local_ca_jwt   = true
  kubernetes_ca_cert     = var.certificate
}

resource "vault_kubernetes_auth_backend_role" "shop" {
  backend                          = vault_auth_backend.kubernetes.path
  role_name                        = "shop"
  bound_service_account_names      = ["shop"]
  bound_service_account_namespaces = ["shop"]
  token_policies                   = [vault_policy.shop.name]
  token_ttl                        = 3600
}

resource "vault_auth_backend" "aws" {
  type = "aws"
  path = "terraform-aws"
}

resource "vault_aws_auth_backend_client" "aws" {
  backend                    = vault_auth_backend.aws.path
  iam_server_id_header_value = "conclave.example.com"
}

resource "vault_aws_auth_backend_config_identity" "aws" {
  backend      = vault_auth_backend.aws.path
  iam_alias    = "unique_id"
  iam_metadata = ["account_id", "auth_type"]
}

resource "vault_aws_auth_backend_role" "shop" {
  backend                  = vault_auth_backend.aws.path
  role                     = "shop"
  auth_type                = "iam"
  bound_iam_principal_arns = ["arn:aws:iam::123456789012:role/shop"]
  resolve_aws_unique_ids   = false
  token_policies           = [vault_policy.shop.name]
}

resource "vault_auth_backend" "cert" {
  type = "cert"
  path = "terraform-cert"
}

resource "vault_cert_auth_backend_role" "shop" {
  backend        = vault_auth_backend.cert.path
  name           = "shop"
  certificate    = var.certificate
  allowed_names  = ["shop.example.com"]
  token_policies = [vault_policy.shop.name]
}

# --- Tokens ---

resource "vault_token_auth_backend_role" "batch" {
  role_name              = "terraform-ci"
  allowed_policies       = [vault_policy.shop.name]
  token_explicit_max_ttl = "7200"
  orphan                 = true
  renewable              = false
}

resource "vault_token" "shop" {
  policies  = [vault_policy.shop.name]
  ttl       = "24h"
  renewable = true
  metadata  = { purpose = "terraform" }
}

# --- Identities ---

resource "vault_identity_entity" "ann" {
  name     = "terraform-ann"
  policies = [vault_policy.shop.name]
  metadata = { team = "shop" }
}

resource "vault_identity_entity_alias" "ann" {
  name           = "ann"
  mount_accessor = vault_auth_backend.userpass.accessor
  canonical_id   = vault_identity_entity.ann.id
}

resource "vault_identity_group" "shop" {
  name                       = "terraform-shop"
  external_member_entity_ids = true
  external_policies          = true
}

resource "vault_identity_group_member_entity_ids" "shop" {
  group_id          = vault_identity_group.shop.id
  exclusive         = false
  member_entity_ids = [vault_identity_entity.ann.id]
}

resource "vault_identity_group_policies" "shop" {
  group_id  = vault_identity_group.shop.id
  exclusive = true
  policies  = [vault_policy.shop.name]
}

resource "vault_identity_group" "outside" {
  name = "terraform-outside"
  type = "external"
}

resource "vault_identity_group_alias" "outside" {
  name           = "shop-team"
  mount_accessor = vault_jwt_auth_backend.ci.accessor
  canonical_id   = vault_identity_group.outside.id
}

resource "vault_identity_group" "all" {
  name             = "terraform-all"
  member_group_ids = [vault_identity_group.shop.id]
}

resource "vault_identity_entity_policies" "ben" {
  entity_id = vault_identity_entity.ben.id
  exclusive = true
  policies  = [vault_policy.shop.name]
}

resource "vault_identity_entity" "ben" {
  name              = "terraform-ben"
  external_policies = true
}

data "vault_identity_entity" "ann" {
  entity_name = vault_identity_entity.ann.name
}

# --- A second factor ---

resource "vault_identity_mfa_totp" "phone" {
  issuer = "Conclave"
  period = 30
}

resource "vault_identity_mfa_login_enforcement" "people" {
  name                  = "terraform-people"
  mfa_method_ids        = [vault_identity_mfa_totp.phone.method_id]
  auth_method_accessors = [vault_auth_backend.userpass.accessor]
}

# --- Limits and audit ---

resource "vault_quota_rate_limit" "kv" {
  name     = "terraform-kv"
  path     = "${vault_mount.kv2.path}/"
  rate     = 500
  interval = 1
}

resource "vault_quota_lease_count" "approle" {
  name       = "terraform-approle"
  path       = "auth/${vault_auth_backend.approle.path}/"
  max_leases = 1000
}

resource "vault_audit" "file" {
  type    = "file"
  path    = "terraform-file"
  options = { file_path = "terraform.log" }
}

resource "vault_audit_request_header" "request" {
  name = "X-Terraform-Request"
  hmac = false
}

output "password" {
  value     = jsondecode(data.vault_kv_secret_v2.database.data_json).password
  sensitive = true
}

output "secrets" {
  value     = data.vault_kv_secrets_list_v2.shop.names
  sensitive = true
}

output "approle_token" {
  value     = vault_approle_auth_backend_login.shop.client_token
  sensitive = true
}
