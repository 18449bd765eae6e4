apiVersion: v2
name: atoll
description: A peer-to-peer object store with an S3 API
type: application
version: 0.37.0
appVersion: "0.37.0"
kubeVersion: ">=1.25.0-0"
