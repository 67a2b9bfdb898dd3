auto_auth {
  method "approle" {
    config = {
      role_id_file_path                   = "/credentials/role-id"
      secret_id_file_path                 = "/credentials/secret-id"
      remove_secret_id_file_after_reading = false
    }
  }
}

template_config {
  # Maximum delay until a changed secret is in the file, for an agent that cannot watch it.
  static_secret_render_interval = "1m"
}

template {
  source      = "/agent/app.env.ctmpl"
  destination = "/secrets/app.env"
  perms       = "0600"
}
