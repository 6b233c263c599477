# An application with three kvstore nodes. kvctl stands for the application.
#
#   docker compose -f infra/compose/examples/application.yaml run --rm app
name: shop
include: [../compose.yaml]

services:
  app:
    # Replace these four lines with your own image.
    image: ${KVSTORE_IMAGE:-kvnode:0.10.0}
    pull_policy: never
    entrypoint: [kvctl]
    command: [kv, increment, visits]
    user: "1000:1000"
    depends_on:
      kvstore-ready: {condition: service_healthy}
    volumes: ["kvstore-client:/etc/kvstore:ro"]
    environment:
      KVCTL_ENDPOINT: https://kvstore:8080
      KVCTL_CA_FILE: /etc/kvstore/ca.pem
      KVCTL_TOKEN_FILE: /etc/kvstore/token
