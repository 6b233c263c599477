# Three kvstore nodes on one Docker host, for development and tests. See docs/operations/containers.md.
#
#   docker compose up --wait
#   docker compose run --rm kvctl cluster status
name: kvstore

x-container: &container
  image: ${KVSTORE_IMAGE:-kvnode:0.10.0}
  # The file .env turns pulling off for the default image, which no registry has.
  pull_policy: ${KVSTORE_PULL_POLICY:-missing}
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-node: &node
  <<: *container
  restart: unless-stopped
  stop_grace_period: 30s
  networks:
    default:
      # One name for all nodes, for seeds and for clients.
      aliases: [kvstore]
  healthcheck:
    test: [CMD, kvnode, health]
    interval: 3s
    timeout: 5s
    start_period: 2m

x-settings: &settings
  KVNODE_JOIN: kvstore
  KVNODE_BOOTSTRAP: a1,b1,c1
  KVNODE_CACHE_SIZE: 128MiB
  KVNODE_CA_FILE: /var/lib/kvnode/credentials/ca.pem
  KVNODE_CERT_FILE: /var/lib/kvnode/credentials/node.pem
  KVNODE_KEY_FILE: /var/lib/kvnode/credentials/node.key
  KVNODE_GOSSIP_KEY_FILE: /var/lib/kvnode/credentials/gossip.key
  KVNODE_TOKENS_FILE: /var/lib/kvnode/credentials/tokens

x-credentials: &credentials
  <<: *container
  network_mode: none
  environment:
    KVNODE_CLIENT_DIR: /var/lib/kvnode-client

x-admin: &admin
  KVCTL_ENDPOINT: https://kvstore:8080
  KVCTL_CA_FILE: /var/lib/kvnode-authority/ca.pem
  KVCTL_TOKEN_FILE: /var/lib/kvnode-authority/admin.token

services:
  a1:
    <<: *node
    # Builds the image of all services if it is missing. Several services that build one tag can collide.
    build: ../..
    environment:
      <<: *settings
      KVNODE_NAME: a1
      KVNODE_ZONE: a
    ports: ["127.0.0.1:${KVSTORE_PORT_A1:-8080}:8080"]
    volumes: ["a1:/var/lib/kvnode"]
    depends_on:
      a1-credentials: {condition: service_completed_successfully}

  b1:
    <<: *node
    environment:
      <<: *settings
      KVNODE_NAME: b1
      KVNODE_ZONE: b
    ports: ["127.0.0.1:${KVSTORE_PORT_B1:-8081}:8080"]
    volumes: ["b1:/var/lib/kvnode"]
    depends_on:
      b1-credentials: {condition: service_completed_successfully}

  c1:
    <<: *node
    environment:
      <<: *settings
      KVNODE_NAME: c1
      KVNODE_ZONE: c
    ports: ["127.0.0.1:${KVSTORE_PORT_C1:-8082}:8080"]
    volumes: ["c1:/var/lib/kvnode"]
    depends_on:
      c1-credentials: {condition: service_completed_successfully}

  # Each `up` renews the certificates and copies the token file. The nodes never see the CA's key or the admin token.
  a1-credentials:
    <<: *credentials
    command: make-credentials --authority /var/lib/kvnode-authority --name a1 --host a1 --host kvstore --out credentials
      ${KVSTORE_REPLACE_CA:+--replace-ca}
    volumes: ["authority:/var/lib/kvnode-authority", "kvstore-client:/var/lib/kvnode-client", "a1:/var/lib/kvnode"]

  b1-credentials:
    <<: *credentials
    command: make-credentials --authority /var/lib/kvnode-authority --name b1 --host b1 --host kvstore --out credentials
      ${KVSTORE_REPLACE_CA:+--replace-ca}
    volumes: ["authority:/var/lib/kvnode-authority", "kvstore-client:/var/lib/kvnode-client", "b1:/var/lib/kvnode"]

  c1-credentials:
    <<: *credentials
    command: make-credentials --authority /var/lib/kvnode-authority --name c1 --host c1 --host kvstore --out credentials
      ${KVSTORE_REPLACE_CA:+--replace-ca}
    volumes: ["authority:/var/lib/kvnode-authority", "kvstore-client:/var/lib/kvnode-client", "c1:/var/lib/kvnode"]

  # The service that an application depends on. It only keeps running because `up --wait` fails if a container exits.
  kvstore-ready:
    <<: *container
    entrypoint: [kvctl]
    command: [kv, watch, --changes-only, kvstore-ready]
    restart: unless-stopped
    environment: *admin
    # Otherwise each container would leave an anonymous volume behind.
    tmpfs: [/var/lib/kvnode]
    volumes: ["authority:/var/lib/kvnode-authority:ro"]
    healthcheck:
      test: [CMD, kvctl, ring, show]
      interval: 3s
      start_period: 2m
    depends_on:
      a1: {condition: service_healthy}
      b1: {condition: service_healthy}
      c1: {condition: service_healthy}

  kvctl:
    <<: *container
    profiles: [tools]
    entrypoint: [kvctl]
    command: [cluster, status]
    environment: *admin
    tmpfs: [/tmp]
    # The working directory is a volume, so backups and undo files outlive the container.
    volumes: ["authority:/var/lib/kvnode-authority:ro", "kvctl:/var/lib/kvnode"]

volumes:
  authority:
  # For applications: ca.pem and a write token, which every user id can read.
  kvstore-client:
  a1:
  b1:
  c1:
  kvctl:
