# A root, an intermediate, their settings and certificates, and an SSH authority. terraform.py applies it with terraform.tf.

resource "vault_mount" "root" {
  path                  = "terraform/root"
  type                  = "pki"
  max_lease_ttl_seconds = 315360000
}

resource "vault_pki_secret_backend_root_cert" "root" {
  backend      = vault_mount.root.path
  type         = "internal"
  common_name  = "Example Root"
  issuer_name  = "root"
  key_type     = "ec"
  key_bits     = 256
  organization = "Example"
  ttl          = "315360000"
}

resource "vault_pki_secret_backend_issuer" "root" {
  backend                 = vault_mount.root.path
  issuer_ref              = vault_pki_secret_backend_root_cert.root.issuer_id
  issuer_name             = "root"
  leaf_not_after_behavior = "truncate"
}

resource "vault_mount" "issuing" {
  path = "terraform/issuing"
  type = "pki"
}

resource "vault_pki_secret_backend_key" "spare" {
  backend  = vault_mount.issuing.path
  type     = "internal"
  key_name = "spare"
  key_type = "ec"
  key_bits = 256
}

resource "vault_pki_secret_backend_intermediate_cert_request" "issuing" {
  backend     = vault_mount.issuing.path
  type        = "internal"
  key_type    = "ec"
  key_bits    = 256
  common_name = "Example Issuing"
}

resource "vault_pki_secret_backend_root_sign_intermediate" "issuing" {
  backend               = vault_mount.root.path
  issuer_ref            = vault_pki_secret_backend_issuer.root.issuer_id
  csr                   = vault_pki_secret_backend_intermediate_cert_request.issuing.csr
  common_name           = "Example Issuing"
  ttl                   = "8760h"
  permitted_dns_domains = ["example.com"]
  revoke                = true
}

resource "vault_pki_secret_backend_intermediate_set_signed" "issuing" {
  backend     = vault_mount.issuing.path
  certificate = vault_pki_secret_backend_root_sign_intermediate.issuing.certificate_bundle
}

resource "vault_pki_secret_backend_config_issuers" "issuing" {
  backend                       = vault_mount.issuing.path
  default                       = vault_pki_secret_backend_intermediate_set_signed.issuing.imported_issuers[0]
  default_follows_latest_issuer = true
}

resource "vault_pki_secret_backend_config_cluster" "issuing" {
  backend  = vault_mount.issuing.path
  path     = "https://pki.example.com/v1/terraform/issuing"
  aia_path = "http://pki.example.com/v1/terraform/issuing"
}

resource "vault_pki_secret_backend_config_urls" "issuing" {
  backend                 = vault_pki_secret_backend_config_cluster.issuing.backend
  enable_templating       = true
  issuing_certificates    = ["{{cluster_aia_path}}/issuer/{{issuer_id}}/der"]
  crl_distribution_points = ["{{cluster_aia_path}}/issuer/{{issuer_id}}/crl/der"]
}

resource "vault_pki_secret_backend_crl_config" "issuing" {
  backend      = vault_mount.issuing.path
  expiry       = "48h"
  auto_rebuild = true
  enable_delta = true
}

resource "vault_pki_secret_backend_config_auto_tidy" "issuing" {
  backend           = vault_mount.issuing.path
  enabled           = true
  tidy_cert_store   = true
  interval_duration = "12h"
  safety_buffer     = "24h"
}

resource "vault_pki_secret_backend_role" "web" {
  backend          = vault_pki_secret_backend_config_issuers.issuing.backend
  name             = "web"
  allowed_domains  = ["example.com"]
  allow_subdomains = true
  key_type         = "ec"
  key_bits         = 256
  ttl              = 86400
}

resource "vault_pki_secret_backend_role" "devices" {
  backend              = vault_mount.issuing.path
  name                 = "devices"
  serial_number_source = "json"
  key_usage            = ["DigitalSignature"]
  not_before_duration  = "45s"
  policy_identifier {
    oid    = "1.3.6.1.4.1.32473.1"
    notice = "For tests"
  }
}

resource "vault_pki_secret_backend_cert" "shop" {
  backend               = vault_pki_secret_backend_config_urls.issuing.backend
  name                  = vault_pki_secret_backend_role.web.name
  common_name           = "shop.example.com"
  auto_renew            = true
  min_seconds_remaining = 3600
  revoke_with_key       = true
}

data "vault_pki_secret_backend_issuers" "issuing" {
  backend = vault_pki_secret_backend_config_issuers.issuing.backend
}

resource "vault_mount" "ssh" {
  path = "terraform/ssh"
  type = "ssh"
}

resource "vault_ssh_secret_backend_ca" "ssh" {
  backend              = vault_mount.ssh.path
  generate_signing_key = true
  key_type             = "ed25519"
}

resource "vault_ssh_secret_backend_role" "admin" {
  backend                 = vault_mount.ssh.path
  name                    = "admin"
  key_type                = "ca"
  allow_user_certificates = true
  allowed_users           = "deploy"
  default_extensions      = { permit-pty = "" }
  ttl                     = "3600"
  allowed_user_key_config {
    type    = "rsa"
    lengths = [3072, 4096]
  }
}

resource "vault_ssh_secret_backend_role" "otp" {
  backend      = vault_mount.ssh.path
  name         = "otp"
  key_type     = "otp"
  default_user = "deploy"
  cidr_list    = "10.0.0.0/8"
}
