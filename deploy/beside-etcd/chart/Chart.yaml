apiVersion: v2
name: almadia-beside-etcd
description: A continuous archive of the etcd of a kubeadm control plane, for history, undo and restores to any point
type: application
version: 0.5.0
appVersion: 0.5.0
