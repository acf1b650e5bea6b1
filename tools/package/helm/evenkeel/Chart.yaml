apiVersion: v2
name: evenkeel
description: A DynamoDB-compatible store
version: 0.6.0
kubeVersion: ">=1.27.0-0"
