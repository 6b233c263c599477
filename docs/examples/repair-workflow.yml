# Repairs a cluster in AWS every half hour, and patches it every month. Copy it to .github/workflows in a repository
# that has the cluster.yaml, and set the values under `env`.
#
# Policy parts of the role: read-only operate secrets
# They allow a root shell on the nodes, so give it repair-trust-policy.json, which admits only one branch.
name: Repair kvstore

on:
  schedule:
    # Each run is billed as a minute at least, and a private repository gets 2 000 free minutes a month.
    - cron: "7,37 * * * *"
    - cron: "17 9 2 * *"
  workflow_dispatch:

permissions:
  contents: read
  id-token: write

env:
  ROLE: arn:aws:iam::123456789012:role/kvstore-repair
  REGION: us-east-1
  # Use the release with which you last ran `kvctl cluster up`.
  KVCTL_URL: https://github.com/OWNER/kvstore/releases/download/vVERSION/kvctl-x86_64
  KVCTL_SHA256: CHECKSUM

jobs:
  repair:
    runs-on: ubuntu-24.04
    # The role's credentials last an hour. The next run resumes a refresh that is cancelled.
    timeout-minutes: 55
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Install kvctl
        run: |
          curl --fail --silent --show-error --location --output kvctl "$KVCTL_URL"
          echo "$KVCTL_SHA256  kvctl" | sha256sum --check
          sudo install kvctl /usr/local/bin/kvctl
      # Only a cluster with the Terraform engine needs this step.
      - uses: hashicorp/setup-terraform@v3
        with:
          terraform_wrapper: false
      - uses: aws-actions/configure-aws-credentials@v4
        with:
          role-to-assume: ${{ env.ROLE }}
          aws-region: ${{ env.REGION }}
      - if: github.event.schedule != '17 9 2 * *'
        run: kvctl cluster up -f cluster.yaml --repair-only --yes
      - if: github.event.schedule == '17 9 2 * *'
        run: kvctl cluster up -f cluster.yaml --repair-only --refresh-image --yes --lock-timeout 15m
