# Conclave's credentials, for: kingfisher scan --rules-path FILE
rules:
  - id: conclave.token
    name: Conclave token
    pattern: '\b(s\.[0-9A-Za-z]{43}[0-4][0-9A-Za-z]{5})(?:[^0-9A-Za-z_-]|$)'
    min_entropy: 3.5
    confidence: high
  - id: conclave.batch-token
    name: Conclave batch token
    pattern: '\b(b\.A[Q-Za-f][0-9A-Za-z_-]{120,})(?:[^0-9A-Za-z_-]|$)'
    min_entropy: 3.5
    confidence: high
  - id: conclave.invitation
    name: Conclave invitation
    pattern: '\b(cvi\.[0-9A-Za-z]{32})(?:[^0-9A-Za-z_-]|$)'
    min_entropy: 3.5
    confidence: high
  - id: conclave.join-token
    name: Conclave join token
    pattern: '\b(cj1\.[0-9A-Za-z_-]{43}\.[0-9A-Za-z_-]{22})(?:[^0-9A-Za-z_-]|$)'
    min_entropy: 3.5
    confidence: high
  - id: conclave.oidc-client-secret
    name: Conclave OIDC client secret
    pattern: '\b(hvo_secret_[0-9A-Za-z]{64})(?:[^0-9A-Za-z_-]|$)'
    min_entropy: 3.5
    confidence: high
  - id: conclave.acme-account-key
    name: Conclave ACME account key
    pattern: '\b(vault-eab-0-[0-9A-Za-z_-]{43})(?:[^0-9A-Za-z_-]|$)'
    min_entropy: 3.5
    confidence: high
