# Three nodes that form a cluster and unseal themselves, and an application that gets its secret from the agent, as a file.
name: conclave

x-conclave: &conclave
  image: conclave:0.6.0
  pull_policy: never
  read_only: true

x-node: &node
  <<: *conclave
  command: [server, -audit-dir=/conclave/logs]
  cap_drop: [ALL]
  tmpfs: [/tmp]
  depends_on:
    keys: {condition: service_completed_successfully}
  healthcheck:
    test: [CMD, conclave, status, -timeout=2]
    interval: 2s
    retries: 60
  restart: unless-stopped

# For commands by `docker compose exec`.
x-client: &client
  CONCLAVE_CACERT: /conclave/file/tls/ca.pem
  HOME: /tmp

services:
  # Draws the seal key and the first credentials, once.
  keys:
    <<: *conclave
    # Only if `docker load` has not brought the image.
    build: {context: ../.., dockerfile: deploy/image/Containerfile}
    user: "0"
    command: [sh, /keys.sh]
    volumes: [./keys.sh:/keys.sh:ro, keys:/keys, credentials:/credentials]

  n1:
    <<: *node
    environment: {<<: *client, CONCLAVE_NODE_NAME: n1, CONCLAVE_API_ADDR: "https://n1:8200", CONCLAVE_CLUSTER_ADDR: "n1:8201"}
    volumes: [./server:/conclave/config:ro, keys:/keys:ro, n1:/conclave/file, n1-audit:/conclave/logs]
    ports: ["127.0.0.1:8200:8200"]

  n2:
    <<: *node
    environment: {<<: *client, CONCLAVE_NODE_NAME: n2, CONCLAVE_API_ADDR: "https://n2:8200", CONCLAVE_CLUSTER_ADDR: "n2:8201"}
    volumes: [./server:/conclave/config:ro, keys:/keys:ro, n2:/conclave/file, n2-audit:/conclave/logs]

  n3:
    <<: *node
    environment: {<<: *client, CONCLAVE_NODE_NAME: n3, CONCLAVE_API_ADDR: "https://n3:8200", CONCLAVE_CLUSTER_ADDR: "n3:8201"}
    volumes: [./server:/conclave/config:ro, keys:/keys:ro, n3:/conclave/file, n3-audit:/conclave/logs]

  # Hands the cluster's CA to the agent, which must not see the rest of a node's folder.
  ca:
    <<: *conclave
    user: "0"
    command: [sh, -c, "cat /n1/tls/ca.pem >/credentials/ca.pem"]
    volumes: [n1:/n1:ro, credentials:/credentials]
    depends_on:
      n1: {condition: service_healthy}

  agent:
    <<: *conclave
    command: [agent, -config=/agent/agent.hcl]
    cap_drop: [ALL]
    environment:
      CONCLAVE_ADDR: https://n1:8200,https://n2:8200,https://n3:8200
      CONCLAVE_CACERT: /credentials/ca.pem
    volumes: [./agent:/agent:ro, credentials:/credentials:ro, secrets:/secrets]
    depends_on:
      ca: {condition: service_completed_successfully}
    healthcheck:
      test: [CMD, test, -s, /secrets/app.env]
      interval: 1s
      retries: 60
    restart: unless-stopped

  app:
    image: debian:12-slim
    # The agent's user.
    user: "100"
    init: true
    command: [sh, -c, '. /secrets/app.env && echo "the key has $${#API_KEY} characters" && exec sleep inf']
    volumes: [secrets:/secrets:ro]
    depends_on:
      agent: {condition: service_healthy}

volumes:
  # For the nodes: the seal key, and the first password and credentials.
  keys:
  # For the agent: the application's login, and the cluster's CA.
  credentials:
  # Each node's data and daily backups, encrypted.
  n1:
  n2:
  n3:
  # Each node's audit log. It also shows that a cluster has existed, so that empty data volumes found no new one.
  n1-audit:
  n2-audit:
  n3-audit:
  # In memory: the application's secrets never reach the disk.
  secrets:
    driver_opts: {type: tmpfs, device: tmpfs, o: "uid=100,mode=0700"}
