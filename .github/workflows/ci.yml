name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

env:
  RUSTUP_TOOLCHAIN: "1.95" # `rust-version` in Cargo.toml

jobs:
  newcomer:
    name: make test, unprivileged, on stable Rust
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    env:
      RUSTUP_TOOLCHAIN: stable
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: rustup toolchain install stable --profile minimal --component clippy,rustfmt
      - uses: Swatinem/rust-cache@v2
      - run: make test

  all:
    name: make test-all
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
      # Cargo's registry is cached too, because a crate whose sources were unpacked again may be compiled again.
      - uses: actions/cache@v4
        with:
          path: |
            ~/kvstore-ci.tar
            ~/.cargo/registry
          key: all-${{ env.RUSTUP_TOOLCHAIN }}-${{ hashFiles('Cargo.lock', 'Cargo.toml', '.ci/hosts.sh', '**/requirements*.txt') }}
          restore-keys: all-${{ env.RUSTUP_TOOLCHAIN }}-
      # The test machines' files belong to root, so the cache action gets them as one archive.
      - name: .ci/run, as root because it boots test machines
        run: |
          [ ! -f ~/kvstore-ci.tar ] || sudo tar --extract --file ~/kvstore-ci.tar --directory ~
          sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" "KVSTORE_CI_CACHE=$HOME/kvstore-ci" bash .ci/run
          sudo tar --create --file ~/kvstore-ci.tar --directory ~ kvstore-ci
          sudo chown --recursive "$USER" ~/kvstore-ci.tar ~/.cargo/registry

  upgrade:
    if: github.event_name == 'push'
    uses: ./.github/workflows/deep.yml
    with:
      parts: upgrade

  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    # A new advisory must not block an unrelated change. It fails the weekly run.
    continue-on-error: true
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy
      - run: make test-deep PARTS=advisories
