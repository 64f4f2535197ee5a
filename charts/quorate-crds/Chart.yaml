apiVersion: v2
name: quorate-crds
description: The custom resource definitions of quorate, to be installed before the chart quorate.
type: application
version: 0.4.0
appVersion: "0.4.0"
kubeVersion: ">=1.33.0-0"
keywords: [etcd, operator, multi-cluster]
