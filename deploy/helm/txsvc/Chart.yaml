apiVersion: v2
name: txsvc
description: One HTTP request changes PostgreSQL and publishes an Apache RocketMQ message, both or neither.
type: application
version: 0.1.0
appVersion: v0.1.0 # the tag of the image, as the release pushes it
kubeVersion: ">=1.25.0-0"
