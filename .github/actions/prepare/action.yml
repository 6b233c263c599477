name: Prepare a runner
description: Installs Rust and nextest for this repository's own workflows, and makes room for compiling the AWS SDK.
runs:
  using: composite
  steps:
    - shell: bash
      run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
    - uses: taiki-e/install-action@v2
      with:
        tool: cargo-nextest
    # The EC2 crate alone needs 7 GB, which is all that the runner of a private repository has.
    - shell: bash
      run: |
        sudo rm -rf /usr/local/lib/android /usr/share/dotnet
        sudo fallocate --length 6G /sdk.swap
        sudo chmod 600 /sdk.swap
        sudo mkswap /sdk.swap
        sudo swapon /sdk.swap
