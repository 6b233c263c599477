--- # noqa: galaxy[no-changelog]
# The collection has the version and the changelog of kvstore.
namespace: kvstore
name: cluster
version: 0.10.0
readme: README.md
authors: [The kvstore project]
description: Sets up and maintains kvstore nodes on existing hosts
license: [MIT, Apache-2.0]
repository: ""
tags: [database, linux]
build_ignore:
  - .ansible
  - .ansible-lint
  - tests
  # What the readme has operators create here, including secrets.
  - authority
  - bundles
  - credentials
  - hosts.yml
  - inventory
  - kvnode
