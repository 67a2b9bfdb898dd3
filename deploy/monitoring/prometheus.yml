# An example: one cluster of three nodes, scraped with a token whose policy is
#   path "sys/metrics" { capabilities = ["read"] }
# Prometheus renews no token: let the agent keep the file current (node/docs/operating/monitoring.md).
# Servers with unauthenticated_metrics_access need no "authorization".
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - rules.yml

scrape_configs:
  - job_name: conclave
    metrics_path: /v1/sys/metrics
    scheme: https
    tls_config:
      ca_file: /etc/prometheus/conclave-ca.pem
    authorization:
      credentials_file: /etc/prometheus/conclave-token
    static_configs:
      - targets: [n1.example:8200, n2.example:8200, n3.example:8200]
