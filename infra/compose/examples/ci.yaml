# One node as the dependency of a test job. kvctl stands for the tests.
#
#   docker compose -f infra/compose/examples/ci.yaml run --rm tests
#   docker compose -f infra/compose/examples/ci.yaml down --volumes
name: ci

services:
  kv:
    image: ${KVSTORE_IMAGE:-kvnode:0.10.0}
    environment:
      KVNODE_CERTIFICATE_HOST: kv
      KVNODE_CLIENT_DIR: /var/lib/kvnode-client
    volumes: ["kvstore-client:/var/lib/kvnode-client"]
    healthcheck:
      test: [CMD, kvnode, health]
      interval: 1s
      start_period: 1m

  tests:
    # Replace these three lines with your own image.
    image: ${KVSTORE_IMAGE:-kvnode:0.10.0}
    entrypoint: [kvctl]
    command: [kv, increment, visits]
    user: "1000:1000"
    depends_on:
      kv: {condition: service_healthy}
    volumes: ["kvstore-client:/etc/kvstore:ro"]
    environment:
      KVCTL_ENDPOINT: https://kv:8080
      KVCTL_CA_FILE: /etc/kvstore/ca.pem
      KVCTL_TOKEN_FILE: /etc/kvstore/token

volumes:
  kvstore-client:
