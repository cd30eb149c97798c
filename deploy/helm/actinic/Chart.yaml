apiVersion: v2
name: actinic
description: An Actinic cluster with heads, worker groups and a web service
type: application
version: 0.1.0
appVersion: 0.1.0
# The node of a web pod is a sidecar container.
kubeVersion: ">=1.29.0-0"
