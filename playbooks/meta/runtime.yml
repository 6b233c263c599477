--- # noqa: meta-runtime[unsupported-version]
# Debian 12 has this release, which the linter no longer lists.
requires_ansible: ">=2.14.0"
