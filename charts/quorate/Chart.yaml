apiVersion: v2
name: quorate
description: The agent of one cluster of a mesh. Together the agents keep one etcd quorate across Kubernetes clusters and zones.
type: application
version: 0.4.0
appVersion: "0.4.0"
# The oldest Kubernetes that quorate is built for and tested with.
kubeVersion: ">=1.33.0-0"
keywords: [etcd, operator, multi-cluster]
