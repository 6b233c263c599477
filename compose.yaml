# `docker compose up --wait` builds the image and starts three nodes. See docs/operations/containers.md.
name: kvstore
include: [infra/compose/compose.yaml]
