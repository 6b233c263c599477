name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

env:
  RUSTUP_TOOLCHAIN: "1.95" # `rust-version` in Cargo.toml

jobs:
  tests:
    uses: ./.github/workflows/ci.yml

  dist:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: sh .ci/release.sh notes "$GITHUB_REF_NAME"
      - uses: ./.github/actions/prepare
      - run: make dist
      - uses: actions/upload-artifact@v4
        with:
          name: dist
          path: target/dist

  # The image contains the C library of the machine that packs it.
  arm64-image:
    needs: dist
    runs-on: ubuntu-24.04-arm
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          name: dist
          path: target/dist
      - run: |
          for program in kvctl kvnode; do install -D "target/dist/$program-aarch64" "target/programs/$program"; done
          target/programs/kvnode --version
          IMAGE_ONLY=1 sh .ci/dist.sh target/programs target/image
      - uses: actions/upload-artifact@v4
        with:
          name: arm64-image
          path: target/image/*.oci.tar

  publish:
    needs: [tests, dist, arm64-image]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          path: target/dist
          merge-multiple: true
      - uses: mamba-org/setup-micromamba@v2
      - name: Add the chart, the SBOM and the checksums
        run: |
          echo "REGISTRY=ghcr.io/${GITHUB_REPOSITORY_OWNER,,}" >>"$GITHUB_ENV"
          sh .ci/release.sh complete target/dist "ghcr.io/${GITHUB_REPOSITORY_OWNER,,}/kvnode"
      - name: Push the image and the chart
        run: |
          helm=target/kubernetes/helm/bin/helm
          buildah login --username "$GITHUB_ACTOR" --password-stdin ghcr.io <<<"$GH_TOKEN"
          "$helm" registry login --username "$GITHUB_ACTOR" --password-stdin ghcr.io <<<"$GH_TOKEN"
          sh .ci/release.sh push target/dist "docker://$REGISTRY/kvnode:${GITHUB_REF_NAME#v}"
          "$helm" push target/dist/kvstore-*.tgz "oci://$REGISTRY/charts"
      - name: Create the release
        run: |
          sh .ci/release.sh notes "$GITHUB_REF_NAME" >target/notes.md
          gh release create "$GITHUB_REF_NAME" --verify-tag --notes-file target/notes.md target/dist/*
