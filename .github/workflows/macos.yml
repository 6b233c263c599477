# The release does not call this workflow, so a failure blocks none.
name: macOS

on:
  push:
    branches: [main]
  workflow_dispatch:

permissions:
  contents: read

env:
  RUSTUP_TOOLCHAIN: "1.95" # `rust-version` in Cargo.toml

jobs:
  kvctl:
    name: build kvctl, and check a Terraform plan
    runs-on: macos-15
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - uses: Swatinem/rust-cache@v2
      # The AWS SDK needs more memory than this runner has.
      - run: cargo build --locked --no-default-features --package kvctl
      - name: The example has two findings
        run: |
          status=0
          target/debug/kvctl verify sg-rules docs/examples/two-groups/plan.json -o json >report.json || status=$?
          test "$status" = 10
          jq --exit-status '[.findings[].id] | sort == ["KV-OPEN-001", "KV-OPEN-002"]' report.json
