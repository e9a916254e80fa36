---
# Source: almadia/templates/networkpolicy.yaml
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: store
  labels:
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: almadia
      app.kubernetes.io/instance: almadia
      app.kubernetes.io/component: member
  policyTypes: [Ingress]
  ingress:
    # Peer traffic between members.
    - ports:
        - { port: 2380 }
        - { port: 2381 }
        - { port: 2379 }
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: almadia
              app.kubernetes.io/instance: almadia
              app.kubernetes.io/component: member
    - ports:
        - { port: 2379 }
    - ports:
        - { port: 2381 }
---
# Source: almadia/templates/pdb.yaml
# Unlike minAvailable, maxUnavailable stays correct when the cluster is scaled.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: store
  labels:
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: almadia
      app.kubernetes.io/instance: almadia
      app.kubernetes.io/component: member
---
# Source: almadia/templates/serviceaccount.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: store
  labels:
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
# Pods that need the token request it in their own spec.
automountServiceAccountToken: false
---
# Source: almadia/templates/dashboard.yaml
# For Grafana's sidecar.
apiVersion: v1
kind: ConfigMap
metadata:
  name: store-dashboard
  labels:
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    grafana_dashboard: "1"
    helm.sh/chart: almadia-0.5.0
  
  annotations:
    grafana_folder: Stores
data:
  almadia.json: |
    {
     "uid": "almadia",
     "title": "Almadia",
     "description": "Members, requests, consensus and storage. Alerts are in deploy/monitoring, and runbooks in docs/operating/runbooks.md.",
     "tags": [
      "almadia",
      "etcd"
     ],
     "timezone": "browser",
     "schemaVersion": 39,
     "version": 1,
     "refresh": "10s",
     "time": {
      "from": "now-1h",
      "to": "now"
     },
     "editable": true,
     "templating": {
      "list": [
       {
        "name": "datasource",
        "type": "datasource",
        "query": "prometheus",
        "label": "Data source",
        "current": {}
       },
       {
        "name": "job",
        "type": "query",
        "datasource": {
         "type": "prometheus",
         "uid": "${datasource}"
        },
        "label": "Job",
        "query": {
         "query": "label_values(almadia_build_info, job)",
         "refId": "job"
        },
        "refresh": 2,
        "includeAll": true,
        "multi": true,
        "current": {
         "text": "All",
         "value": "$__all"
        }
       }
      ]
     },
     "panels": [
      {
       "id": 1,
       "type": "row",
       "title": "Overview",
       "collapsed": false,
       "gridPos": {
        "h": 1,
        "w": 24,
        "x": 0,
        "y": 0
       },
       "panels": []
      },
      {
       "id": 2,
       "type": "stat",
       "title": "Leader",
       "description": "The member that reports itself as leader.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "h": 4,
        "w": 3,
        "x": 0,
        "y": 1
       },
       "fieldConfig": {
        "defaults": {
         "noValue": "none",
         "custom": {},
         "thresholds": {
          "mode": "absolute",
          "steps": [
           {
            "color": "red",
            "value": null
           },
           {
            "color": "green",
            "value": 1
           }
          ]
         }
        },
        "overrides": []
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "etcd_server_is_leader{job=~\"$job\"} == 1",
         "legendFormat": "{{instance}}"
        }
       ],
       "options": {
        "reduceOptions": {
         "calcs": [
          "lastNotNull"
         ]
        },
        "textMode": "name",
        "colorMode": "background",
        "graphMode": "none"
       }
      },
      {
       "id": 3,
       "type": "stat",
       "title": "Members up",
       "description": "Members that Prometheus can scrape.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "h": 4,
        "w": 3,
        "x": 3,
        "y": 1
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "custom": {},
         "thresholds": {
          "mode": "absolute",
          "steps": [
           {
            "color": "blue",
            "value": null
           }
          ]
         }
        },
        "overrides": []
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(up{job=~\"$job\"})",
         "legendFormat": ""
        }
       ],
       "options": {
        "reduceOptions": {
         "calcs": [
          "lastNotNull"
         ]
        },
        "colorMode": "background",
        "graphMode": "none"
       }
      },
      {
       "id": 4,
       "type": "stat",
       "title": "Voters",
       "description": "Number of voting members.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "h": 4,
        "w": 3,
        "x": 6,
        "y": 1
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "custom": {},
         "thresholds": {
          "mode": "absolute",
          "steps": [
           {
            "color": "blue",
            "value": null
           }
          ]
         }
        },
        "overrides": []
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "max(almadia_cluster_voters{job=~\"$job\"})",
         "legendFormat": ""
        }
       ],
       "options": {
        "reduceOptions": {
         "calcs": [
          "lastNotNull"
         ]
        },
        "colorMode": "background",
        "graphMode": "none"
       }
      },
      {
       "id": 5,
       "type": "stat",
       "title": "Term",
       "description": "The Raft term, which increases with each election.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "h": 4,
        "w": 3,
        "x": 9,
        "y": 1
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "custom": {},
         "thresholds": {
          "mode": "absolute",
          "steps": [
           {
            "color": "blue",
            "value": null
           }
          ]
         }
        },
        "overrides": []
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "max(almadia_term{job=~\"$job\"})",
         "legendFormat": ""
        }
       ],
       "options": {
        "reduceOptions": {
         "calcs": [
          "lastNotNull"
         ]
        },
        "colorMode": "background",
        "graphMode": "none"
       }
      },
      {
       "id": 6,
       "type": "stat",
       "title": "Leader changes (1h)",
       "description": "Each leader change pauses writes briefly.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "h": 4,
        "w": 3,
        "x": 12,
        "y": 1
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "custom": {},
         "thresholds": {
          "mode": "absolute",
          "steps": [
           {
            "color": "green",
            "value": null
           },
           {
            "color": "yellow",
            "value": 2
           },
           {
            "color": "red",
            "value": 5
           }
          ]
         }
        },
        "overrides": []
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "max(increase(etcd_server_leader_changes_seen_total{job=~\"$job\"}[1h]))",
         "legendFormat": ""
        }
       ],
       "options": {
        "reduceOptions": {
         "calcs": [
          "lastNotNull"
         ]
        },
        "colorMode": "background",
        "graphMode": "none"
       }
      },
      {
       "id": 7,
       "type": "stat",
       "title": "Write limits reached",
       "description": "Disk, memory and quota limits that are currently reached, summed over all members.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "h": 4,
        "w": 3,
        "x": 15,
        "y": 1
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "custom": {},
         "thresholds": {
          "mode": "absolute",
          "steps": [
           {
            "color": "green",
            "value": null
           },
           {
            "color": "red",
            "value": 1
           }
          ]
         }
        },
        "overrides": []
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(almadia_gate_closed{job=~\"$job\"})",
         "legendFormat": ""
        }
       ],
       "options": {
        "reduceOptions": {
         "calcs": [
          "lastNotNull"
         ]
        },
        "colorMode": "background",
        "graphMode": "none"
       }
      },
      {
       "id": 8,
       "type": "stat",
       "title": "Diverged members",
       "description": "Members whose data differs from that of the majority.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "h": 4,
        "w": 3,
        "x": 18,
        "y": 1
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "custom": {},
         "thresholds": {
          "mode": "absolute",
          "steps": [
           {
            "color": "green",
            "value": null
           },
           {
            "color": "red",
            "value": 1
           }
          ]
         }
        },
        "overrides": []
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(almadia_diverged{job=~\"$job\"})",
         "legendFormat": ""
        }
       ],
       "options": {
        "reduceOptions": {
         "calcs": [
          "lastNotNull"
         ]
        },
        "colorMode": "background",
        "graphMode": "none"
       }
      },
      {
       "id": 9,
       "type": "stat",
       "title": "Keys",
       "description": "Number of keys at the current revision.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "h": 4,
        "w": 3,
        "x": 21,
        "y": 1
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "custom": {},
         "thresholds": {
          "mode": "absolute",
          "steps": [
           {
            "color": "blue",
            "value": null
           }
          ]
         }
        },
        "overrides": []
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "max(etcd_debugging_mvcc_keys_total{job=~\"$job\"})",
         "legendFormat": ""
        }
       ],
       "options": {
        "reduceOptions": {
         "calcs": [
          "lastNotNull"
         ]
        },
        "colorMode": "background",
        "graphMode": "none"
       }
      },
      {
       "id": 10,
       "type": "row",
       "title": "Requests",
       "collapsed": false,
       "gridPos": {
        "h": 1,
        "w": 24,
        "x": 0,
        "y": 5
       },
       "panels": []
      },
      {
       "id": 11,
       "type": "timeseries",
       "title": "Requests by method",
       "description": "Completed requests per second.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 0,
        "y": 6
       },
       "fieldConfig": {
        "defaults": {
         "unit": "reqps",
         "custom": {
          "lineWidth": 1,
          "fillOpacity": 8,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (grpc_method) (rate(grpc_server_handled_total{job=~\"$job\", grpc_type=\"unary\"}[$__rate_interval])) > 0",
         "legendFormat": "{{grpc_method}}"
        }
       ],
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       }
      },
      {
       "id": 12,
       "type": "timeseries",
       "title": "Request latency (p99)",
       "description": "Time from receiving the request headers to sending the response.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 8,
        "y": 6
       },
       "fieldConfig": {
        "defaults": {
         "unit": "s",
         "custom": {
          "lineWidth": 1,
          "fillOpacity": 8,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "histogram_quantile(0.99, sum by (grpc_method, le) (rate(grpc_server_handling_seconds_bucket{job=~\"$job\", grpc_type=\"unary\"}[$__rate_interval])))",
         "legendFormat": "{{grpc_method}}"
        }
       ],
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       }
      },
      {
       "id": 13,
       "type": "timeseries",
       "title": "Failed requests by code",
       "description": "Responses with a gRPC code other than OK.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 16,
        "y": 6
       },
       "fieldConfig": {
        "defaults": {
         "unit": "reqps",
         "custom": {
          "lineWidth": 1,
          "fillOpacity": 8,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (grpc_code) (rate(grpc_server_handled_total{job=~\"$job\", grpc_code!=\"OK\", grpc_code!=\"Canceled\"}[$__rate_interval]))",
         "legendFormat": "{{grpc_code}}"
        }
       ],
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       }
      },
      {
       "id": 14,
       "type": "timeseries",
       "title": "Slow requests by cause",
       "description": "Requests that took longer than --slow-request-threshold, by their slowest phase.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 0,
        "y": 14
       },
       "fieldConfig": {
        "defaults": {
         "unit": "reqps",
         "custom": {
          "lineWidth": 1,
          "fillOpacity": 8,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (part) (rate(almadia_slow_requests_total{job=~\"$job\"}[$__rate_interval]))",
         "legendFormat": "{{part}}"
        }
       ],
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       }
      },
      {
       "id": 15,
       "type": "timeseries",
       "title": "Open streams",
       "description": "Watches and lease keep-alives.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 8,
        "y": 14
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "custom": {
          "lineWidth": 1,
          "fillOpacity": 8,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(grpc_server_started_total{job=~\"$job\", grpc_type=\"bidi_stream\"}) - sum(grpc_server_handled_total{job=~\"$job\", grpc_type=\"bidi_stream\"})",
         "legendFormat": "streams"
        },
        {
         "refId": "B",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(etcd_debugging_mvcc_watcher_total{job=~\"$job\"})",
         "legendFormat": "watchers"
        },
        {
         "refId": "C",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(etcd_debugging_mvcc_slow_watcher_total{job=~\"$job\"})",
         "legendFormat": "slow watchers"
        }
       ],
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       }
      },
      {
       "id": 16,
       "type": "timeseries",
       "title": "Client connections and traffic",
       "description": "",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 16,
        "y": 14
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "custom": {
          "lineWidth": 1,
          "fillOpacity": 8,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(almadia_client_connections{job=~\"$job\"})",
         "legendFormat": "connections"
        },
        {
         "refId": "B",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(rate(etcd_network_client_grpc_received_bytes_total{job=~\"$job\"}[$__rate_interval]))",
         "legendFormat": "received bytes/s"
        },
        {
         "refId": "C",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(rate(etcd_network_client_grpc_sent_bytes_total{job=~\"$job\"}[$__rate_interval]))",
         "legendFormat": "sent bytes/s"
        }
       ],
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       }
      },
      {
       "id": 17,
       "type": "row",
       "title": "WAL and consensus",
       "collapsed": false,
       "gridPos": {
        "h": 1,
        "w": 24,
        "x": 0,
        "y": 22
       },
       "panels": []
      },
      {
       "id": 18,
       "type": "timeseries",
       "title": "Proposals per second",
       "description": "Committed, applied and failed Raft proposals.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 0,
        "y": 23
       },
       "fieldConfig": {
        "defaults": {
         "unit": "ops",
         "custom": {
          "lineWidth": 1,
          "fillOpacity": 8,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "max(rate(etcd_server_proposals_committed_total{job=~\"$job\"}[$__rate_interval]))",
         "legendFormat": "committed"
        },
        {
         "refId": "B",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "max(rate(etcd_server_proposals_applied_total{job=~\"$job\"}[$__rate_interval]))",
         "legendFormat": "applied"
        },
        {
         "refId": "C",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(rate(etcd_server_proposals_failed_total{job=~\"$job\"}[$__rate_interval]))",
         "legendFormat": "failed"
        }
       ],
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       }
      },
      {
       "id": 19,
       "type": "timeseries",
       "title": "WAL fsync duration",
       "description": "Every write waits for an fsync on a majority of the members.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 8,
        "y": 23
       },
       "fieldConfig": {
        "defaults": {
         "unit": "s",
         "custom": {
          "lineWidth": 1,
          "fillOpacity": 8,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "histogram_quantile(0.5, sum by (instance, le) (rate(etcd_disk_wal_fsync_duration_seconds_bucket{job=~\"$job\"}[$__rate_interval])))",
         "legendFormat": "{{instance}} p50"
        },
        {
         "refId": "B",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "histogram_quantile(0.99, sum by (instance, le) (rate(etcd_disk_wal_fsync_duration_seconds_bucket{job=~\"$job\"}[$__rate_interval])))",
         "legendFormat": "{{instance}} p99"
        }
       ],
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       }
      },
      {
       "id": 20,
       "type": "timeseries",
       "title": "Peer round-trip time (p99)",
       "description": "Measured by the leader's heartbeats.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 16,
        "y": 23
       },
       "fieldConfig": {
        "defaults": {
         "unit": "s",
         "custom": {
          "lineWidth": 1,
          "fillOpacity": 8,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "histogram_quantile(0.99, sum by (instance, To, le) (rate(etcd_network_peer_round_trip_time_seconds_bucket{job=~\"$job\"}[$__rate_interval])))",
         "legendFormat": "{{instance}} to {{To}}"
        }
       ],
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       }
      },
      {
       "id": 21,
       "type": "timeseries",
       "title": "Entries per fsync",
       "description": "Batches grow with the number of concurrent clients.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 0,
        "y": 31
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "custom": {
          "lineWidth": 1,
          "fillOpacity": 8,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "rate(almadia_wal_entries_total{job=~\"$job\"}[$__rate_interval]) / (rate(almadia_wal_groups_total{job=~\"$job\"}[$__rate_interval]) > 0)",
         "legendFormat": "{{instance}}"
        }
       ],
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       }
      },
      {
       "id": 22,
       "type": "timeseries",
       "title": "Queues",
       "description": "Pending proposals and linearizable reads.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 8,
        "y": 31
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "custom": {
          "lineWidth": 1,
          "fillOpacity": 8,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "almadia_proposals_queued{job=~\"$job\"}",
         "legendFormat": "{{instance}} queued"
        },
        {
         "refId": "B",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "almadia_proposals_undecided{job=~\"$job\"}",
         "legendFormat": "{{instance}} in flight"
        },
        {
         "refId": "C",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "almadia_reads_queued{job=~\"$job\"}",
         "legendFormat": "{{instance}} reads"
        }
       ],
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       }
      },
      {
       "id": 23,
       "type": "timeseries",
       "title": "Proposal queue wait (p99)",
       "description": "Time that the first proposal of each batch spent in the queue.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 16,
        "y": 31
       },
       "fieldConfig": {
        "defaults": {
         "unit": "s",
         "custom": {
          "lineWidth": 1,
          "fillOpacity": 8,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "histogram_quantile(0.99, sum by (instance, le) (rate(almadia_proposal_queue_wait_seconds_bucket{job=~\"$job\"}[$__rate_interval])))",
         "legendFormat": "{{instance}}"
        }
       ],
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       }
      },
      {
       "id": 24,
       "type": "timeseries",
       "title": "Replication lag",
       "description": "Number of log entries by which each follower is behind the leader.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 0,
        "y": 39
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "custom": {
          "lineWidth": 1,
          "fillOpacity": 8,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "max by (To) (almadia_peer_lag_entries{job=~\"$job\"})",
         "legendFormat": "{{To}}"
        }
       ],
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       }
      },
      {
       "id": 25,
       "type": "timeseries",
       "title": "Read index duration (p99)",
       "description": "Time to confirm the leader's commit index for a batch of linearizable reads.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 8,
        "y": 39
       },
       "fieldConfig": {
        "defaults": {
         "unit": "s",
         "custom": {
          "lineWidth": 1,
          "fillOpacity": 8,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "histogram_quantile(0.99, sum by (instance, le) (rate(almadia_read_confirmation_seconds_bucket{job=~\"$job\"}[$__rate_interval])))",
         "legendFormat": "{{instance}}"
        }
       ],
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       }
      },
      {
       "id": 26,
       "type": "timeseries",
       "title": "Apply duration per batch (p99)",
       "description": "",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 16,
        "y": 39
       },
       "fieldConfig": {
        "defaults": {
         "unit": "s",
         "custom": {
          "lineWidth": 1,
          "fillOpacity": 8,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "histogram_quantile(0.99, sum by (instance, le) (rate(almadia_apply_batch_seconds_bucket{job=~\"$job\"}[$__rate_interval])))",
         "legendFormat": "{{instance}}"
        }
       ],
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       }
      },
      {
       "id": 27,
       "type": "row",
       "title": "Storage",
       "collapsed": false,
       "gridPos": {
        "h": 1,
        "w": 24,
        "x": 0,
        "y": 47
       },
       "panels": []
      },
      {
       "id": 28,
       "type": "timeseries",
       "title": "Database size",
       "description": "",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 0,
        "y": 48
       },
       "fieldConfig": {
        "defaults": {
         "unit": "bytes",
         "custom": {
          "lineWidth": 1,
          "fillOpacity": 8,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "almadia_live_bytes{job=~\"$job\"}",
         "legendFormat": "{{instance}} live"
        },
        {
         "refId": "B",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "almadia_store_bytes{job=~\"$job\"}",
         "legendFormat": "{{instance}} with history"
        },
        {
         "refId": "C",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "almadia_data_files_bytes{job=~\"$job\"}",
         "legendFormat": "{{instance}} on disk"
        },
        {
         "refId": "D",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "almadia_wal_bytes{job=~\"$job\"}",
         "legendFormat": "{{instance}} WAL"
        }
       ],
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       }
      },
      {
       "id": 29,
       "type": "timeseries",
       "title": "Reclaimable space in segments",
       "description": "Segments are rewritten automatically to reclaim this space.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 8,
        "y": 48
       },
       "fieldConfig": {
        "defaults": {
         "unit": "bytes",
         "custom": {
          "lineWidth": 1,
          "fillOpacity": 8,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "almadia_data_files_bytes{job=~\"$job\"} - almadia_segment_live_bytes{job=~\"$job\"}",
         "legendFormat": "{{instance}}"
        }
       ],
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       }
      },
      {
       "id": 30,
       "type": "timeseries",
       "title": "Free disk space",
       "description": "",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 16,
        "y": 48
       },
       "fieldConfig": {
        "defaults": {
         "unit": "bytes",
         "custom": {
          "lineWidth": 1,
          "fillOpacity": 8,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "almadia_disk_free_bytes{job=~\"$job\"}",
         "legendFormat": "{{instance}}"
        }
       ],
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       }
      },
      {
       "id": 31,
       "type": "timeseries",
       "title": "Revisions and leases",
       "description": "",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 0,
        "y": 56
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "custom": {
          "lineWidth": 1,
          "fillOpacity": 8,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "max(rate(etcd_debugging_mvcc_current_revision{job=~\"$job\"}[$__rate_interval]))",
         "legendFormat": "revisions/s"
        },
        {
         "refId": "B",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "max(almadia_store_revisions{job=~\"$job\"})",
         "legendFormat": "retained revisions"
        },
        {
         "refId": "C",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "max(almadia_leases{job=~\"$job\"})",
         "legendFormat": "leases"
        }
       ],
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       }
      },
      {
       "id": 32,
       "type": "timeseries",
       "title": "Time spent on checkpoints",
       "description": "Fraction of time spent writing checkpoints. Requests do not wait for them.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 8,
        "y": 56
       },
       "fieldConfig": {
        "defaults": {
         "unit": "percentunit",
         "custom": {
          "lineWidth": 1,
          "fillOpacity": 8,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "rate(almadia_checkpoint_seconds_sum{job=~\"$job\"}[$__rate_interval])",
         "legendFormat": "{{instance}}"
        }
       ],
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       }
      },
      {
       "id": 33,
       "type": "timeseries",
       "title": "Time since last apply",
       "description": "Time since the member last applied a log entry.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 16,
        "y": 56
       },
       "fieldConfig": {
        "defaults": {
         "unit": "s",
         "custom": {
          "lineWidth": 1,
          "fillOpacity": 8,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "almadia_view_age_seconds{job=~\"$job\"}",
         "legendFormat": "{{instance}}"
        }
       ],
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       }
      },
      {
       "id": 34,
       "type": "row",
       "title": "Processes",
       "collapsed": false,
       "gridPos": {
        "h": 1,
        "w": 24,
        "x": 0,
        "y": 64
       },
       "panels": []
      },
      {
       "id": 35,
       "type": "timeseries",
       "title": "CPU",
       "description": "CPU usage, relative to one core.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 0,
        "y": 65
       },
       "fieldConfig": {
        "defaults": {
         "unit": "percentunit",
         "custom": {
          "lineWidth": 1,
          "fillOpacity": 8,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "rate(process_cpu_seconds_total{job=~\"$job\"}[$__rate_interval])",
         "legendFormat": "{{instance}}"
        }
       ],
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       }
      },
      {
       "id": 36,
       "type": "timeseries",
       "title": "Memory",
       "description": "Puts are rejected when the key index reaches 85% of the memory budget.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 8,
        "y": 65
       },
       "fieldConfig": {
        "defaults": {
         "unit": "bytes",
         "custom": {
          "lineWidth": 1,
          "fillOpacity": 8,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "process_resident_memory_bytes{job=~\"$job\"}",
         "legendFormat": "{{instance}}"
        },
        {
         "refId": "B",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "almadia_memory_budget_bytes{job=~\"$job\"}",
         "legendFormat": "{{instance}} budget"
        }
       ],
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       }
      },
      {
       "id": 37,
       "type": "timeseries",
       "title": "Open files and peer traffic",
       "description": "",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 16,
        "y": 65
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "custom": {
          "lineWidth": 1,
          "fillOpacity": 8,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "process_open_fds{job=~\"$job\"}",
         "legendFormat": "{{instance}} files"
        },
        {
         "refId": "B",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (instance) (rate(etcd_network_peer_sent_bytes_total{job=~\"$job\"}[$__rate_interval]))",
         "legendFormat": "{{instance}} sent bytes/s"
        },
        {
         "refId": "C",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (instance) (rate(etcd_network_peer_received_bytes_total{job=~\"$job\"}[$__rate_interval]))",
         "legendFormat": "{{instance}} received bytes/s"
        }
       ],
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       }
      },
      {
       "id": 38,
       "type": "timeseries",
       "title": "Read and write latency (p50, p99)",
       "description": "Time until the response was ready to send, from a histogram with fine buckets.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "h": 8,
        "w": 16,
        "x": 0,
        "y": 73
       },
       "fieldConfig": {
        "defaults": {
         "unit": "s",
         "custom": {
          "lineWidth": 1,
          "fillOpacity": 8,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "histogram_quantile(0.5, sum by (kind, le) (rate(almadia_request_seconds_bucket{job=~\"$job\"}[$__rate_interval])))",
         "legendFormat": "{{kind}} p50"
        },
        {
         "refId": "B",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "histogram_quantile(0.99, sum by (kind, le) (rate(almadia_request_seconds_bucket{job=~\"$job\"}[$__rate_interval])))",
         "legendFormat": "{{kind}} p99"
        }
       ],
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       }
      },
      {
       "id": 39,
       "type": "timeseries",
       "title": "Member states",
       "description": "In the states founding (bootstrapping) and admission (waiting to join), a member does not belong to a cluster yet.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 16,
        "y": 73
       },
       "fieldConfig": {
        "defaults": {
         "unit": "none",
         "custom": {
          "lineWidth": 1,
          "fillOpacity": 8,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (state) (almadia_member_state{job=~\"$job\"}) > 0",
         "legendFormat": "{{state}}"
        }
       ],
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       }
      },
      {
       "id": 40,
       "type": "timeseries",
       "title": "Slowest watcher lag",
       "description": "Revisions not yet sent to the slowest watcher of each member. The lag grows when a client does not read its stream or watches from an old revision.",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "h": 8,
        "w": 8,
        "x": 0,
        "y": 81
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "custom": {
          "lineWidth": 1,
          "fillOpacity": 8,
          "showPoints": "never"
         }
        },
        "overrides": []
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "almadia_watcher_lag_revisions{job=~\"$job\"}",
         "legendFormat": "{{instance}}"
        }
       ],
       "options": {
        "legend": {
         "displayMode": "list",
         "placement": "bottom"
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       }
      }
     ]
    }
---
# Source: almadia/templates/size.yaml
# Separate from the StatefulSet, so that a size change does not modify the pod template and restart every member.
apiVersion: v1
kind: ConfigMap
metadata:
  name: store-size
  labels:
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
data:
  # Number of members that bootstrap the cluster; read only when a member starts without data.
  cluster-size: "3"
  # Target cluster size, for raft.targetSize: file.
  wished-size: "3"
---
# Source: almadia/templates/role.yaml
# The only API permissions of a member: reading the replica count of its own StatefulSet.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: store
  labels:
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [store]
    verbs: [get, watch]
---
# Source: almadia/templates/rolebinding.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: store
  labels:
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: store
subjects:
  - kind: ServiceAccount
    name: store
---
# Source: almadia/templates/service-peers.yaml
# DNS names of the members. They must resolve before the pods are ready, because readiness requires a bootstrapped cluster.
apiVersion: v1
kind: Service
metadata:
  name: store-peers
  labels:
    app.kubernetes.io/component: peers
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: almadia
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/component: member
  ports:
    - { name: peer, port: 2380, targetPort: peer }
    - { name: client, port: 2379, targetPort: client }
    - { name: metrics, port: 2381, targetPort: metrics }
---
# Source: almadia/templates/service.yaml
apiVersion: v1
kind: Service
metadata:
  name: store
  labels:
    app.kubernetes.io/component: client
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: almadia
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/component: member
  ports:
    - name: client
      port: 2379
      targetPort: client
---
# Source: almadia/templates/statefulset.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: store
  labels:
    app.kubernetes.io/component: member
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
  annotations:
    almadia/pod-checksum: sha256-1edf6f5f98bdf8db
spec:
  replicas: 3
  serviceName: store-peers
  podManagementPolicy: Parallel
  minReadySeconds: 5
  updateStrategy:
    type: RollingUpdate
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      app.kubernetes.io/name: almadia
      app.kubernetes.io/instance: almadia
      app.kubernetes.io/component: member
  template:
    metadata:
      labels:
        app.kubernetes.io/name: almadia
        app.kubernetes.io/instance: almadia
        app.kubernetes.io/component: member
    spec:
      serviceAccountName: store
      automountServiceAccountToken: true
      # Otherwise a Service named almadia would add ALMADIA_… variables, which the server reads as settings.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      securityContext:
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 10001
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: almadia
                    app.kubernetes.io/instance: almadia
                    app.kubernetes.io/component: member
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: almadia
              app.kubernetes.io/instance: almadia
              app.kubernetes.io/component: member
      containers:
        - name: almadia
          image: localhost/almadia/server:0.5.0
          imagePullPolicy: IfNotPresent
          args:
            - server
            - --data-dir=/var/lib/almadia/data
            - --peer-port=2380
            - --target-size=statefulset
            - --initial-cluster-token=$(POD_NAMESPACE)/store
            - --election-timeout=1000
            - --heartbeat-interval=100
            - --listen-client-urls=http://[::]:2379
            - --listen-metrics-urls=http://[::]:2381
            - --log-level=info
            - --log-format=console
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: POD_NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            - name: ALMADIA_PEER_DOMAIN
              value: store-peers.$(POD_NAMESPACE).svc.cluster.local
            - name: ALMADIA_CLUSTER_SIZE
              valueFrom: { configMapKeyRef: { name: store-size, key: cluster-size } }
            - name: ALMADIA_FORCE_NEW_CLUSTER_FROM
              valueFrom: { configMapKeyRef: { name: store-size, key: force-new-cluster-from, optional: true } }
          ports:
            - { name: client, containerPort: 2379 }
            - { name: peer, containerPort: 2380 }
            - { name: metrics, containerPort: 2381 }
          startupProbe:
            httpGet: { path: /livez, port: metrics }
            failureThreshold: 900
            periodSeconds: 2
          livenessProbe:
            httpGet: { path: /livez, port: metrics }
            failureThreshold: 6
            periodSeconds: 10
            timeoutSeconds: 5
          readinessProbe:
            httpGet: { path: /readyz, port: metrics }
            failureThreshold: 2
            periodSeconds: 3
            timeoutSeconds: 5
          lifecycle:
            preStop:
              sleep: { seconds: 2 }
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 100m
              memory: 256Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          volumeMounts:
            - { name: data, mountPath: /var/lib/almadia }
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes:
          - ReadWriteOnce
        resources:
          requests:
            storage: 8Gi
---
# Source: almadia/templates/prometheusrule.yaml
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: store
  labels:
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
    release: prometheus
spec:
  groups:
    - name: almadia
      rules:
        - alert: AlmadiaNoLeader
          expr: (max by (job, namespace) (etcd_server_has_leader{job="store-peers", namespace="default"}) == 0) or (max by (job, namespace) (up{job="store-peers", namespace="default"}) == 0)
          for: 1m
          labels:
            severity: critical
          annotations:
            summary: No member of {{ $labels.job }} has a leader.
            description: Writes and linearizable reads are blocked or failing. A majority of the members is down, cannot communicate, or has stalled disks.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadianoleader
        - alert: AlmadiaAbsent
          expr: absent(up{job="store-peers", namespace="default"})
          for: 5m
          labels:
            severity: critical
          annotations:
            summary: Prometheus has no Almadia targets.
            description: All pods are gone, or service discovery no longer finds them. No other Almadia alert can fire.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiaabsent
        - alert: AlmadiaMemberCutOff
          expr: (etcd_server_has_leader{job="store-peers", namespace="default"} == 0) and on (job, namespace) (max by (job, namespace) (etcd_server_has_leader{job="store-peers", namespace="default"}) == 1)
          for: 2m
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.instance }} has no leader, but other members of {{ $labels.job }} have one."
            description: The member is running but cannot reach a quorum. Check its network connections to its peers. One more failure may make the cluster unavailable.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiamembercutoff
        - alert: AlmadiaMemberDown
          expr: max by (job, namespace) (almadia_cluster_voters{job="store-peers", namespace="default"} + almadia_cluster_learners{job="store-peers", namespace="default"}) - on (job, namespace) sum by (job, namespace) (up{job="store-peers", namespace="default"} unless on (job, namespace, instance) (almadia_member_state{job="store-peers", namespace="default", state=~"founding|admission|starting"} == 1)) > 0
          for: 3m
          labels:
            severity: warning
          annotations:
            summary: "{{ $value }} member(s) of {{ $labels.job }} are down or have not joined the cluster."
            description: A member is stopped, unreachable, or waiting to join. The cluster stays available while it has a quorum, but tolerates fewer failures.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiamemberdown
        - alert: AlmadiaMemberWaits
          expr: max by (job, namespace, instance, state) (almadia_member_state{job="store-peers", namespace="default", state=~"founding|admission|starting"}) == 1
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.instance }} is not serving as a member of {{ $labels.job }} (state: {{ $labels.state }})."
            description: The process is running, but it is waiting to bootstrap a cluster, waiting to join one, or still loading its data. Check its log for the reason.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiamemberwaits
        - alert: AlmadiaFollowerLagging
          expr: max by (job, namespace, To) (almadia_peer_behind_seconds{job="store-peers", namespace="default"}) > 5
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: Member {{ $labels.To }} of {{ $labels.job }} has been behind the leader for {{ $value | humanizeDuration }}.
            description: The follower is not keeping up with replication. Check its disk and network. At about 10000 entries behind, it will need a full snapshot.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiafollowerlagging
        - alert: AlmadiaMemberUnhealthy
          expr: max by (job, namespace, instance, problem) (avg_over_time(almadia_health_problem{job="store-peers", namespace="default"}[5m])) > 0.2
          for: 1m
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.instance }} is unhealthy ({{ $labels.problem }})."
            description: The member has had this problem for more than 20% of the last 5 minutes, and avoids leadership while it lasts. With a stalled or full disk it is not ready, and one more failure may make the cluster unavailable.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiamemberunhealthy
        - alert: AlmadiaDiskStalled
          expr: max by (job, namespace, instance) (almadia_wal_unsynced_age_seconds{job="store-peers", namespace="default"}) > 30
          for: 1m
          labels:
            severity: critical
          annotations:
            summary: A WAL write on {{ $labels.instance }} has been waiting for the disk for {{ $value | humanizeDuration }}.
            description: The disk is stalled or full. The member acknowledges no writes, so it does not count towards the quorum.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiadiskstalled
        - alert: AlmadiaClockSkew
          expr: max by (job, namespace) (abs(almadia_peer_clock_skew_seconds{job="store-peers", namespace="default"})) > 1
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: The clocks of two members of {{ $labels.job }} differ by {{ $value | humanizeDuration }}.
            description: Members may reject each other's auth tokens, or accept expired ones. Consensus and leases are not affected. Check time synchronization (NTP).
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiaclockskew
        - alert: AlmadiaSlowDisk
          expr: histogram_quantile(0.99, sum by (job, namespace, instance, le) (rate(etcd_disk_wal_fsync_duration_seconds_bucket{job="store-peers", namespace="default"}[5m]))) > 0.1
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: The 99th percentile WAL fsync duration on {{ $labels.instance }} is above 100 ms.
            description: The 99th percentile is {{ $value }} s. Every write waits for an fsync on a majority of the members.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiaslowdisk
        - alert: AlmadiaSlowQuorum
          expr: histogram_quantile(0.99, sum by (job, namespace, instance, To, le) (rate(etcd_network_peer_round_trip_time_seconds_bucket{job="store-peers", namespace="default"}[5m]))) > 0.05
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: Communication from {{ $labels.instance }} to member {{ $labels.To }} is slow.
            description: The 99th percentile round-trip time is {{ $value }} s, above 50 ms. Every write waits for a round trip to a majority of the members.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiaslowquorum
        - alert: AlmadiaSlowRequests
          expr: histogram_quantile(0.99, sum by (job, namespace, grpc_service, grpc_method, le) (rate(grpc_server_handling_seconds_bucket{job="store-peers", namespace="default", grpc_type="unary", grpc_service=~"etcdserverpb.*"}[5m]))) > 1
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: The 99th percentile latency of {{ $labels.grpc_method }} requests to {{ $labels.job }} is above 1 s.
            description: "The 99th percentile is {{ $value }} s. Run `almadia status` or search the log for \"slow request\" to find the cause."
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiaslowrequests
        - alert: AlmadiaRequestsFailing
          expr: sum by (job, namespace, grpc_service, grpc_method) (rate(grpc_server_handled_total{job="store-peers", namespace="default", grpc_service=~"etcdserverpb.*", grpc_code=~"Unknown|FailedPrecondition|ResourceExhausted|Internal|Unavailable|DataLoss|DeadlineExceeded"}[5m])) / sum by (job, namespace, grpc_service, grpc_method) (rate(grpc_server_handled_total{job="store-peers", namespace="default", grpc_service=~"etcdserverpb.*"}[5m])) > 0.05
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: "{{ $value | humanizePercentage }} of {{ $labels.grpc_method }} requests to {{ $labels.job }} are failing."
            description: Only server-side errors are counted. Likely causes are a lost quorum, a full disk, an exhausted memory budget or quota, or a request limit. A leader change alone does not fail requests.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiarequestsfailing
        - alert: AlmadiaFrequentElections
          expr: max by (job, namespace) (increase(etcd_server_leader_changes_seen_total{job="store-peers", namespace="default"}[15m])) >= 4
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.job }} had {{ $value }} leader changes in the last 15 minutes."
            description: Each leader change pauses writes briefly. Heartbeats are probably delayed by the network, slow disks or CPU starvation.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiafrequentelections
        - alert: AlmadiaProposalsFailing
          expr: max by (job, namespace) (increase(etcd_server_proposals_failed_total{job="store-peers", namespace="default"}[15m])) > 5
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.job }} has a high number of failed proposals."
            description: In the last 15 minutes, {{ $value }} writes timed out or were rejected because too many were pending.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiaproposalsfailing
        - alert: AlmadiaMemoryGateClosed
          expr: max by (job, namespace, instance) (almadia_gate_closed{job="store-peers", namespace="default", reason="memory"}) == 1
          labels:
            severity: critical
          annotations:
            summary: The memory budget of {{ $labels.instance }} is nearly exhausted.
            description: Puts are rejected unless a majority of the members has enough memory. Delete keys, compact the history, or raise the memory limit. No acknowledged write is lost.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiamemorygateclosed
        - alert: AlmadiaMemoryFillingUp
          expr: (almadia_store_index_bytes{job="store-peers", namespace="default"} / (almadia_memory_budget_bytes{job="store-peers", namespace="default"} > 0)) > 0.75
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: The key index of {{ $labels.instance }} uses {{ $value | humanizePercentage }} of the memory budget.
            description: At 85%, the member rejects writes that add data. Delete keys, compact the history, or raise the memory limit.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiamemoryfillingup
        - alert: AlmadiaDiskGateClosed
          expr: max by (job, namespace, instance) (almadia_gate_closed{job="store-peers", namespace="default", reason="disk"}) == 1
          labels:
            severity: critical
          annotations:
            summary: The disk of {{ $labels.instance }} is nearly full.
            description: Puts are rejected unless a majority of the members has enough disk space. They resume automatically when space is available. No acknowledged write is lost.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiadiskgateclosed
        - alert: AlmadiaDiskFillingUp
          expr: (predict_linear(almadia_disk_free_bytes{job="store-peers", namespace="default"}[6h], 86400) < 0) and (almadia_disk_free_bytes{job="store-peers", namespace="default"} / almadia_disk_bytes{job="store-peers", namespace="default"} < 0.4)
          for: 1h
          labels:
            severity: warning
          annotations:
            summary: The disk of {{ $labels.instance }} is predicted to be full within 24 hours.
            description: When the disk is nearly full, the member rejects writes that add data. Compact the history, delete keys, or enlarge the volume.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiadiskfillingup
        - alert: AlmadiaHistoryNotRetained
          expr: max by (job, namespace) (almadia_unretained_kubernetes_prefixes{job="store-peers", namespace="default"}) > 0
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.job }} does not retain the history of some Kubernetes objects."
            description: Their deletion can be undone only until the next compaction. Retain them, or decline that, with 'almadia retention set'.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiahistorynotretained
        - alert: AlmadiaQuotaReached
          expr: max by (job, namespace, instance) (almadia_gate_closed{job="store-peers", namespace="default", reason="quota"}) == 1
          labels:
            severity: critical
          annotations:
            summary: "{{ $labels.instance }} has reached --quota-backend-bytes and is rejecting puts."
            description: Delete keys or raise the quota. Puts resume automatically when the size is below the quota.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiaquotareached
        - alert: AlmadiaPrefixQuotaNearlyFull
          expr: max by (job, namespace, prefix) (((almadia_quota_used_bytes{job="store-peers", namespace="default"} / (almadia_quota_limit_bytes{job="store-peers", namespace="default"} > 0)) >= 0.8) or ((almadia_quota_used_keys{job="store-peers", namespace="default"} / (almadia_quota_limit_keys{job="store-peers", namespace="default"} > 0)) >= 0.8))
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "Prefix {{ $labels.prefix }} of {{ $labels.job }} uses {{ $value | humanizePercentage }} of its quota."
            description: At the limit, writes that grow the prefix are rejected. Delete keys, or raise the quota with `almadia quota set`.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiaprefixquotanearlyfull
        - alert: AlmadiaReserveInUse
          expr: sum by (job, namespace) (rate(almadia_writes_rejected_total{job="store-peers", namespace="default", cause="low_priority"}[5m])) > 0
          for: 1m
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.job }} rejects low-priority writes because disk space or memory is short."
            description: Other writes will be rejected next. Find the cause with `almadia du` and `almadia top`.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiareserveinuse
        - alert: AlmadiaDiverged
          expr: max by (job, namespace, instance) (almadia_diverged{job="store-peers", namespace="default"}) == 1 or max by (job, namespace, instance) (etcd_debugging_server_alarms{job="store-peers", namespace="default", alarm_type="CORRUPT"}) == 1
          labels:
            severity: critical
          annotations:
            summary: The data of {{ $labels.instance }} differs from that of the other members of {{ $labels.job }}.
            description: The member rejects clients until it has resynchronized from the majority. If the CORRUPT alarm is active, no majority agrees and manual recovery is required.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiadiverged
        - alert: AlmadiaSegmentDamaged
          expr: max by (job, namespace, instance) (almadia_store_damaged{job="store-peers", namespace="default"}) == 1
          for: 5m
          labels:
            severity: critical
          annotations:
            summary: "{{ $labels.instance }} cannot read part of its data."
            description: A segment file is damaged, and no peer has supplied the affected records. Reads of those records fail on this member.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiasegmentdamaged
        - alert: AlmadiaBackupOld
          expr: (time() - max by (job, namespace) (max_over_time(almadia_last_backup_timestamp_seconds{job="store-peers", namespace="default"}[7d])) > 129600) and on (job, namespace) (time() - min by (job, namespace) (process_start_time_seconds{job="store-peers", namespace="default"}) > 129600)
          for: 1h
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.job }} has not been backed up for 36 hours."
            description: No member has served a complete snapshot in that time. Check the backup job, or silence this alert if the cluster needs no backups.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiabackupold
        - alert: AlmadiaBackupFailing
          expr: max by (job, namespace, task) (max_over_time(almadia_backup_job_timestamp_seconds{job="store-peers", namespace="default", result="failure"}[7d])) > max by (job, namespace, task) (max_over_time(almadia_backup_job_timestamp_seconds{job="store-peers", namespace="default", result="success"}[7d]))
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: The last `almadia backup {{ $labels.task }}` of {{ $labels.job }} failed.
            description: Check the log of the backup job for the cause.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiabackupfailing
        # `almadia backup follow` is not a member, so these rules accept any job name. The chart narrows the selector.
        - alert: AlmadiaContinuousBackupLagging
          expr: min by (job, namespace, service) (almadia_backup_follow_lag_seconds{service="store-follow", namespace="default"}) > 60
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "The continuous backup is {{ $value | humanizeDuration }} behind."
            description: Newer changes cannot be restored or undone from the archive. Check the log of `almadia backup follow` for the cause.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiacontinuousbackuplagging
        - alert: AlmadiaContinuousBackupStopped
          expr: count by (job, namespace, service) (max_over_time(almadia_backup_follow_lag_seconds{service="store-follow", namespace="default"}[1d])) unless count by (job, namespace, service) (almadia_backup_follow_lag_seconds{service="store-follow", namespace="default"})
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "The continuous backup has stopped reporting metrics."
            description: Changes are probably no longer archived. Start `almadia backup follow` again before the history is compacted.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiacontinuousbackupstopped
        - alert: AlmadiaContinuousBackupGap
          expr: sum by (job, namespace, service) (almadia_backup_follow_gaps_total{service="store-follow", namespace="default"} - (almadia_backup_follow_gaps_total{service="store-follow", namespace="default"} offset 1h or almadia_backup_follow_gaps_total{service="store-follow", namespace="default"} * 0)) > 0
          labels:
            severity: warning
          annotations:
            summary: "The continuous backup has a new gap."
            description: Changes were compacted before they were archived, so an interval cannot be restored. Run `almadia backup list` to see it.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiacontinuousbackupgap
        - alert: AlmadiaContinuousBackupFull
          expr: max by (job, namespace, service) (almadia_backup_follow_full{service="store-follow", namespace="default"}) > 0
          for: 1m
          labels:
            severity: warning
          annotations:
            summary: "The continuous backup has no space for new changes or snapshots."
            description: The archive has reached `--max-size`, or its volume is low on space. Free space or raise the limit before the history is compacted.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiacontinuousbackupfull
        - alert: AlmadiaContinuousBackupShortened
          expr: sum by (job, namespace, service) (almadia_backup_follow_shortened_total{service="store-follow", namespace="default"} - (almadia_backup_follow_shortened_total{service="store-follow", namespace="default"} offset 6h or almadia_backup_follow_shortened_total{service="store-follow", namespace="default"} * 0)) > 0
          labels:
            severity: warning
          annotations:
            summary: "The continuous backup has dropped its oldest points for lack of space."
            description: The archive reaches back less far than `--keep-for`. Give it more space, or shorten that period.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiacontinuousbackupshortened
        - alert: AlmadiaCertificateExpiring
          expr: (min by (job, namespace, instance, purpose) (almadia_certificate_expiry_timestamp_seconds{job="store-peers", namespace="default"}) - time()) < 14 * 86400
          for: 1h
          labels:
            severity: warning
          annotations:
            summary: The {{ $labels.purpose }} certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}.
            description: New connections will fail after it expires. Replace the certificate file; the member reloads it without a restart.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiacertificateexpiring
        - alert: AlmadiaCertificateExpired
          expr: (time() - min by (job, namespace, instance, purpose) (almadia_certificate_expiry_timestamp_seconds{job="store-peers", namespace="default"})) > 0
          labels:
            severity: critical
          annotations:
            summary: "The {{ $labels.purpose }} certificate of {{ $labels.instance }} expired {{ $value | humanizeDuration }} ago."
            description: The member runs, but new connections that depend on this certificate fail. Replace the file before restarting any member.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiacertificateexpired
        - alert: AlmadiaMembersOnOneHost
          expr: count by (namespace, created_by_name, node) (kube_pod_info{created_by_kind="StatefulSet", created_by_name="store", namespace="default"}) > 1
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: "{{ $value }} members of {{ $labels.created_by_name }} run on node {{ $labels.node }}."
            description: A failure of that node would take down more than one member. This alert requires kube-state-metrics.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiamembersononehost
        - alert: AlmadiaSizeDiffers
          expr: max by (job, namespace) (almadia_cluster_voters{job="store-peers", namespace="default"}) != max by (job, namespace) (almadia_cluster_wished_size{job="store-peers", namespace="default"})
          for: 30m
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.job }} has {{ $value }} voting members, which differs from its target size."
            description: A member was added or removed manually, or a member has failed to join or leave. Run `almadia status --cluster` for the reason.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiasizediffers
        - alert: AlmadiaWitnessNoFailover
          expr: max by (job, namespace) (almadia_witness_state{job="store-peers", namespace="default", state="no_failover"}) == 1
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.job }} has a witness, but may not survive the loss of a member."
            description: At least one member could not take over, usually because it cannot use the witness. Run `almadia status --cluster` for the reason.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiawitnessnofailover
        - alert: AlmadiaWitnessDegraded
          expr: max by (job, namespace) (almadia_witness_state{job="store-peers", namespace="default", state="degraded"}) == 1
          for: 5m
          labels:
            severity: critical
          annotations:
            summary: "New writes to {{ $labels.job }} have only one copy."
            description: One of two members is the sole voter. If it stops, the cluster is unavailable, and if its disk is lost, so are those writes. Bring the other member back.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiawitnessdegraded
        - alert: AlmadiaWitnessWaiting
          expr: (max by (job, namespace, instance) (almadia_witness_state{job="store-peers", namespace="default", state="waiting"}) == 1) unless on (job, namespace) (almadia_witness_state{job="store-peers", namespace="default", state="degraded"} == 1)
          for: 1m
          labels:
            severity: critical
          annotations:
            summary: "{{ $labels.instance }} is waiting for the other member of {{ $labels.job }}, which may have newer writes."
            description: The member that took over is down or cannot be scraped, and this member cannot serve without it. Start that member with its data.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiawitnesswaiting
---
# Source: almadia/templates/servicemonitor.yaml
# Scrapes every member through the headless Service, including members that are not ready.
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: store
  labels:
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
    release: prometheus
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: almadia
      app.kubernetes.io/instance: almadia
      app.kubernetes.io/component: peers
  endpoints:
    - port: metrics
      path: /metrics
      interval: 5s
      relabelings:
        - replacement: north
          targetLabel: cluster
---
# Source: almadia/templates/tests/check.yaml
apiVersion: v1
kind: Pod
metadata:
  name: store-check
  labels:
    app.kubernetes.io/component: test
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
    store-client: "true"
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  securityContext:
    fsGroup: 10001
    fsGroupChangePolicy: OnRootMismatch
    runAsGroup: 10001
    runAsNonRoot: true
    runAsUser: 10001
    seccompProfile:
      type: RuntimeDefault
  initContainers:
    # A test may start together with the cluster and is not restarted, so it waits for a quorum, with a timeout shorter
    # than that of `helm test`.
    - name: wait
      image: localhost/almadia/server:0.5.0
      imagePullPolicy: IfNotPresent
      args:
        - get
        - almadia-check/1
        - --count
        - --timeout=4m
        - --endpoints=http://store:2379
      env:
        - name: POD_NAMESPACE
          valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
        - name: ALMADIA_ENDPOINTS
          value: http://store-0.store-peers.$(POD_NAMESPACE).svc.cluster.local:2379,http://store-1.store-peers.$(POD_NAMESPACE).svc.cluster.local:2379,http://store-2.store-peers.$(POD_NAMESPACE).svc.cluster.local:2379
      resources:
        requests: { cpu: 50m, memory: 64Mi }
        limits: { memory: 256Mi }
      securityContext:
        allowPrivilegeEscalation: false
        capabilities:
          drop:
          - ALL
        readOnlyRootFilesystem: true
  containers:
    - name: test
      image: localhost/almadia/server:0.5.0
      imagePullPolicy: IfNotPresent
      args:
        - check
        - --endpoints=http://store:2379
      env:
        - name: POD_NAMESPACE
          valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
        - name: ALMADIA_ENDPOINTS
          value: http://store-0.store-peers.$(POD_NAMESPACE).svc.cluster.local:2379,http://store-1.store-peers.$(POD_NAMESPACE).svc.cluster.local:2379,http://store-2.store-peers.$(POD_NAMESPACE).svc.cluster.local:2379
      resources:
        requests: { cpu: 50m, memory: 64Mi }
        limits: { memory: 256Mi }
      securityContext:
        allowPrivilegeEscalation: false
        capabilities:
          drop:
          - ALL
        readOnlyRootFilesystem: true
---
# Source: almadia/templates/tests/verify.yaml
apiVersion: v1
kind: Pod
metadata:
  name: store-verify
  labels:
    app.kubernetes.io/component: test
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
    store-client: "true"
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  securityContext:
    fsGroup: 10001
    fsGroupChangePolicy: OnRootMismatch
    runAsGroup: 10001
    runAsNonRoot: true
    runAsUser: 10001
    seccompProfile:
      type: RuntimeDefault
  initContainers:
    # A test may start together with the cluster and is not restarted, so it waits for a quorum, with a timeout shorter
    # than that of `helm test`.
    - name: wait
      image: localhost/almadia/server:0.5.0
      imagePullPolicy: IfNotPresent
      args:
        - get
        - almadia-check/1
        - --count
        - --timeout=4m
        - --endpoints=http://store:2379
      env:
        - name: POD_NAMESPACE
          valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
        - name: ALMADIA_ENDPOINTS
          value: http://store-0.store-peers.$(POD_NAMESPACE).svc.cluster.local:2379,http://store-1.store-peers.$(POD_NAMESPACE).svc.cluster.local:2379,http://store-2.store-peers.$(POD_NAMESPACE).svc.cluster.local:2379
      resources:
        requests: { cpu: 50m, memory: 64Mi }
        limits: { memory: 256Mi }
      securityContext:
        allowPrivilegeEscalation: false
        capabilities:
          drop:
          - ALL
        readOnlyRootFilesystem: true
  containers:
    - name: test
      image: localhost/almadia/server:0.5.0
      imagePullPolicy: IfNotPresent
      args:
        - verify
        - --lang=es
      env:
        - name: POD_NAMESPACE
          valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
        - name: ALMADIA_ENDPOINTS
          value: http://store-0.store-peers.$(POD_NAMESPACE).svc.cluster.local:2379,http://store-1.store-peers.$(POD_NAMESPACE).svc.cluster.local:2379,http://store-2.store-peers.$(POD_NAMESPACE).svc.cluster.local:2379
      resources:
        requests: { cpu: 50m, memory: 64Mi }
        limits: { memory: 256Mi }
      securityContext:
        allowPrivilegeEscalation: false
        capabilities:
          drop:
          - ALL
        readOnlyRootFilesystem: true
