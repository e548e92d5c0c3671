apiVersion: v2
name: kalamdb
description: A replicated and optionally sharded KalamDB cluster
version: 0.3.0
appVersion: 0.3.0
kubeVersion: ">=1.31.0-0"
