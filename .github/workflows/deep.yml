name: Deep tests

on:
  schedule:
    - cron: "17 5 * * 1"
  workflow_dispatch:
    inputs:
      parts:
        description: Parts of .ci/parts.txt, separated by spaces. All of them if empty.
        type: string
      full:
        description: Run the searches at their full size, as the weekly run does.
        type: boolean
  workflow_call:
    inputs:
      parts:
        type: string

permissions:
  contents: read

env:
  RUSTUP_TOOLCHAIN: "1.95" # `rust-version` in Cargo.toml

jobs:
  list:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      parts: ${{ steps.list.outputs.parts }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - id: list
        env:
          PARTS: ${{ inputs.parts }}
        run: |
          parts=${PARTS:-$(awk '/^[a-z]/ && $1 !~ /^test/ { print $1 }' .ci/parts.txt)}
          echo "parts=$(jq --null-input --compact-output --arg parts "$parts" '$parts | [scan("\\S+")]')" >>"$GITHUB_OUTPUT"

  part:
    name: ${{ matrix.part }}
    needs: list
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.list.outputs.parts) }}
    steps:
      - uses: actions/checkout@v4
        with:
          # `upgrade` and `takeover` build the last release from the history.
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/prepare
      # The oldest and the newest Ansible need other versions of Python than the runner's.
      - if: matrix.part == 'hosts'
        uses: actions/setup-python@v5
        with:
          python-version: |
            3.13
            3.11
      # Only the part that runs on every push is worth space in the cache.
      - if: matrix.part == 'upgrade'
        uses: Swatinem/rust-cache@v2
      - name: make test-deep, as root because some parts boot test machines
        env:
          PART: ${{ matrix.part }}
          KVSTORE_FULL: ${{ (github.event_name == 'schedule' || inputs.full) && 1 || 0 }}
        run: |
          as_root() { sudo --preserve-env env "PATH=$PATH:$PWD/target/tools/bin" "HOME=$HOME" "$@"; }
          as_root bash .ci/install.sh deep
          as_root make test-deep "PARTS=$PART"
          sudo chown --recursive "$USER" target ~/.cargo
