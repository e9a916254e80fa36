apiVersion: v2
name: almadia
description: A strongly consistent key/value store that implements the etcd v3 API and needs no operator
type: application
version: 0.5.0
appVersion: 0.5.0
kubeVersion: ">=1.28.0-0"
keywords: [etcd, raft, key-value, consensus]
