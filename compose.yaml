# `docker compose up --wait` builds the image and starts three nodes. See docs/operations/containers.md.
# It needs Compose 2.21 or later.
name: kvstore
include: [infra/compose/compose.yaml]
