apiVersion: v2
name: tokenring
description: A distributed rate limiter that needs no external store
type: application
version: 0.1.0
appVersion: v0.7.0-dev0
kubeVersion: ">= 1.27.0-0"
