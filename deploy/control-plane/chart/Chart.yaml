apiVersion: v2
name: almadia-control-plane
description: Alerts and a dashboard for a Kubernetes control plane on Almadia, for use with kube-prometheus-stack
type: application
version: 0.5.0
