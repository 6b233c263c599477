apiVersion: v2
name: kvstore
description: A leaderless, replicated, linearizable key-value store
type: application
version: 0.10.0
appVersion: 0.10.0
# The image has no shell, so its preStop hook is the sleep action of Kubernetes 1.30.
kubeVersion: ">=1.30.0-0"
keywords: [database, key-value]
