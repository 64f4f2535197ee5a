---
# Source: quorate/templates/priority.yaml
# Some clusters, such as GKE, allow the system's priority classes only in kube-system and where a quota names them.
apiVersion: v1
kind: ResourceQuota
metadata:
  name: quorate-priority
  namespace: quorate-system
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
spec:
  hard:
    # The quota exists to allow the class, not to limit pods.
    pods: "1000"
  scopeSelector:
    matchExpressions:
      - scopeName: PriorityClass
        operator: In
        values: [system-cluster-critical]
---
# Source: quorate/templates/pdb.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: quorate
  namespace: quorate-system
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
spec:
  minAvailable: 1
  # Agents that are not ready must not block a drain.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: quorate
      app.kubernetes.io/instance: quorate
---
# Source: quorate/templates/serviceaccount.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: quorate
  namespace: quorate-system
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
# The pods of the agent request the token explicitly; other pods with this account do not get it by accident.
automountServiceAccountToken: false
---
# Source: quorate/templates/config.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: quorate-config
  namespace: quorate-system
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
data:
  quorate.yaml: |
    site: "east"
    zones: ["east-a","east-b","east-c"]
    trustDomain: "quorate.test"
    mesh: "6f0c8d1e-1b2c-4d3e-8f90-a1b2c3d4e5f6"
    logLevel: "info"
    kubernetes:
      namespace: "quorate-system"
      service: "quorate"
      image: "ghcr.io/quorate/quorate:0.4.0"
      pullPolicy: IfNotPresent
      etcdImages:
        "3.5": "gcr.io/etcd-development/etcd:v3.5.35"
        "3.6": "gcr.io/etcd-development/etcd:v3.6.16"
        "3.7": "gcr.io/etcd-development/etcd:v3.7.4"
      storage:
        size: "8Gi"
      resources:
        requests:
          "cpu": "1"
          "memory": "2Gi"
      restoreResources:
        limits:
          "memory": "1Gi"
        requests:
          "cpu": "100m"
          "memory": "256Mi"
      exposure:
        mode: PodNetwork
        clients: Federation
      nodes: true
      trust: /etc/quorate-trust
---
# Source: quorate/templates/dashboard.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: quorate-dashboard
  namespace: quorate-system
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
    grafana_dashboard: "1"
data:
  quorate.json: |
    {
      "title": "quorate",
      "uid": "quorate",
      "tags": [
        "quorate",
        "etcd"
      ],
      "schemaVersion": 39,
      "editable": true,
      "refresh": "30s",
      "time": {
        "from": "now-6h",
        "to": "now"
      },
      "templating": {
        "list": [
          {
            "name": "datasource",
            "label": "Data source",
            "type": "datasource",
            "query": "prometheus"
          },
          {
            "name": "federation",
            "label": "Federation",
            "type": "query",
            "datasource": {
              "type": "prometheus",
              "uid": "${datasource}"
            },
            "query": {
              "query": "label_values(quorate_voters, federation)",
              "refId": "A"
            },
            "refresh": 2,
            "includeAll": true,
            "multi": true,
            "sort": 1,
            "current": {
              "text": "All",
              "value": "$__all"
            }
          }
        ]
      },
      "panels": [
        {
          "id": 16,
          "title": "Etcds that need a person",
          "description": "What `quorate status --problems` lists. `quorate status NAMESPACE/NAME` shows the cause and the remedy.",
          "type": "table",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 8,
            "w": 24,
            "x": 0,
            "y": 0
          },
          "fieldConfig": {
            "defaults": {
              "noValue": "none"
            },
            "overrides": []
          },
          "options": {
            "showHeader": true
          },
          "targets": [
            {
              "refId": "A",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "group by (federation, reason) (quorate_unresolved{federation=~\"$federation\"} == 1 or quorate_degraded{federation=~\"$federation\"} == 1 or label_replace(quorate_alarm{federation=~\"$federation\"} == 1, \"reason\", \"$1\", \"alarm\", \"(.*)\") or label_replace(quorate_voters_alive{federation=~\"$federation\"} < quorate_voters{federation=~\"$federation\"} unless on (federation) quorate_hibernated{federation=~\"$federation\"} == 1, \"reason\", \"VoterMissing\", \"\", \"\") or label_replace(quorate_backup_ready{federation=~\"$federation\"} == 0 and quorate_voters{federation=~\"$federation\"} > 0 unless quorate_backup_disabled{federation=~\"$federation\"} == 1 unless on (federation) quorate_hibernated{federation=~\"$federation\"} == 1, \"reason\", \"BackupMissing\", \"\", \"\") or label_replace(quorate_standby_ready{federation=~\"$federation\"} == 0 unless on (federation) quorate_hibernated{federation=~\"$federation\"} == 1, \"reason\", \"StandbyNotReady\", \"\", \"\"))",
              "format": "table",
              "instant": true
            }
          ],
          "transformations": [
            {
              "id": "organize",
              "options": {
                "excludeByName": {
                  "Time": true,
                  "Value": true
                }
              }
            }
          ]
        },
        {
          "id": 1,
          "title": "Margin",
          "description": "Alive voters minus quorum. 0: no further loss is survived; negative: writes have stopped.",
          "type": "timeseries",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 8,
            "w": 12,
            "x": 0,
            "y": 8
          },
          "fieldConfig": {
            "defaults": {
              "unit": "none",
              "custom": {
                "lineWidth": 1,
                "fillOpacity": 0
              }
            },
            "overrides": []
          },
          "options": {
            "legend": {
              "displayMode": "list",
              "placement": "bottom"
            },
            "tooltip": {
              "mode": "multi"
            }
          },
          "targets": [
            {
              "refId": "A",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "min by (federation) (quorate_margin{federation=~\"$federation\"})",
              "legendFormat": "{{federation}}"
            }
          ]
        },
        {
          "id": 2,
          "title": "Voters",
          "description": "Voters, and how many of them are alive.",
          "type": "timeseries",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 8,
            "w": 12,
            "x": 12,
            "y": 8
          },
          "fieldConfig": {
            "defaults": {
              "unit": "none",
              "min": 0,
              "custom": {
                "lineWidth": 1,
                "fillOpacity": 0
              }
            },
            "overrides": []
          },
          "options": {
            "legend": {
              "displayMode": "list",
              "placement": "bottom"
            },
            "tooltip": {
              "mode": "multi"
            }
          },
          "targets": [
            {
              "refId": "A",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "max by (federation) (quorate_voters{federation=~\"$federation\"})",
              "legendFormat": "{{federation}} voters"
            },
            {
              "refId": "B",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "min by (federation) (quorate_voters_alive{federation=~\"$federation\"})",
              "legendFormat": "{{federation}} alive"
            }
          ]
        },
        {
          "id": 3,
          "title": "Leader at this cluster",
          "description": "1: a member of the cluster that is scraped leads.",
          "type": "timeseries",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 8,
            "w": 12,
            "x": 0,
            "y": 16
          },
          "fieldConfig": {
            "defaults": {
              "unit": "none",
              "min": 0,
              "custom": {
                "lineWidth": 1,
                "fillOpacity": 0
              }
            },
            "overrides": []
          },
          "options": {
            "legend": {
              "displayMode": "list",
              "placement": "bottom"
            },
            "tooltip": {
              "mode": "multi"
            }
          },
          "targets": [
            {
              "refId": "A",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "max by (federation) (quorate_leader{federation=~\"$federation\"})",
              "legendFormat": "{{federation}}"
            }
          ]
        },
        {
          "id": 4,
          "title": "Steps",
          "description": "Membership steps by how they ended.",
          "type": "timeseries",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 8,
            "w": 12,
            "x": 12,
            "y": 16
          },
          "fieldConfig": {
            "defaults": {
              "unit": "short",
              "min": 0,
              "custom": {
                "lineWidth": 1,
                "fillOpacity": 0
              }
            },
            "overrides": []
          },
          "options": {
            "legend": {
              "displayMode": "list",
              "placement": "bottom"
            },
            "tooltip": {
              "mode": "multi"
            }
          },
          "targets": [
            {
              "refId": "A",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "sum by (kind, result) (increase(quorate_intents_total[$__rate_interval]))",
              "legendFormat": "{{kind}} {{result}}"
            }
          ]
        },
        {
          "id": 5,
          "title": "Age of the last message from a peer",
          "description": "Above a minute the agent of that cluster is unreachable.",
          "type": "timeseries",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 8,
            "w": 12,
            "x": 0,
            "y": 24
          },
          "fieldConfig": {
            "defaults": {
              "unit": "s",
              "min": 0,
              "custom": {
                "lineWidth": 1,
                "fillOpacity": 0
              }
            },
            "overrides": []
          },
          "options": {
            "legend": {
              "displayMode": "list",
              "placement": "bottom"
            },
            "tooltip": {
              "mode": "multi"
            }
          },
          "targets": [
            {
              "refId": "A",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "max by (peer) (quorate_peer_age_seconds)",
              "legendFormat": "{{peer}}"
            }
          ]
        },
        {
          "id": 6,
          "title": "Round trip to a peer",
          "description": "Timers of etcd follow from it; beyond 400 ms no voters are placed.",
          "type": "timeseries",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 8,
            "w": 12,
            "x": 12,
            "y": 24
          },
          "fieldConfig": {
            "defaults": {
              "unit": "s",
              "min": 0,
              "custom": {
                "lineWidth": 1,
                "fillOpacity": 0
              }
            },
            "overrides": []
          },
          "options": {
            "legend": {
              "displayMode": "list",
              "placement": "bottom"
            },
            "tooltip": {
              "mode": "multi"
            }
          },
          "targets": [
            {
              "refId": "A",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "max by (peer) (quorate_peer_rtt_seconds)",
              "legendFormat": "{{peer}}"
            }
          ]
        },
        {
          "id": 7,
          "title": "Waits and refusals",
          "description": "By reason; docs/reference/reasons.md says what each means.",
          "type": "timeseries",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 8,
            "w": 12,
            "x": 0,
            "y": 32
          },
          "fieldConfig": {
            "defaults": {
              "unit": "short",
              "min": 0,
              "custom": {
                "lineWidth": 1,
                "fillOpacity": 0
              }
            },
            "overrides": []
          },
          "options": {
            "legend": {
              "displayMode": "list",
              "placement": "bottom"
            },
            "tooltip": {
              "mode": "multi"
            }
          },
          "targets": [
            {
              "refId": "A",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "sum by (reason) (increase(quorate_refusals_total[$__rate_interval]))",
              "legendFormat": "{{reason}}"
            }
          ]
        },
        {
          "id": 8,
          "title": "Transitions",
          "description": "What happened, by kind.",
          "type": "timeseries",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 8,
            "w": 12,
            "x": 12,
            "y": 32
          },
          "fieldConfig": {
            "defaults": {
              "unit": "short",
              "min": 0,
              "custom": {
                "lineWidth": 1,
                "fillOpacity": 0
              }
            },
            "overrides": []
          },
          "options": {
            "legend": {
              "displayMode": "list",
              "placement": "bottom"
            },
            "tooltip": {
              "mode": "multi"
            }
          },
          "targets": [
            {
              "refId": "A",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "sum by (kind) (increase(quorate_events_total[$__rate_interval]))",
              "legendFormat": "{{kind}}"
            }
          ]
        },
        {
          "id": 9,
          "title": "One turn of a loop",
          "description": "The longest hundredth, and the median.",
          "type": "timeseries",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 8,
            "w": 12,
            "x": 0,
            "y": 40
          },
          "fieldConfig": {
            "defaults": {
              "unit": "s",
              "min": 0,
              "custom": {
                "lineWidth": 1,
                "fillOpacity": 0
              }
            },
            "overrides": []
          },
          "options": {
            "legend": {
              "displayMode": "list",
              "placement": "bottom"
            },
            "tooltip": {
              "mode": "multi"
            }
          },
          "targets": [
            {
              "refId": "A",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "histogram_quantile(0.99, sum by (le) (rate(quorate_loop_seconds_bucket[$__rate_interval])))",
              "legendFormat": "p99"
            },
            {
              "refId": "B",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "histogram_quantile(0.5, sum by (le) (rate(quorate_loop_seconds_bucket[$__rate_interval])))",
              "legendFormat": "p50"
            }
          ]
        },
        {
          "id": 10,
          "title": "Time until certificates end",
          "description": "They are renewed by themselves, a leaf 30 days before its end.",
          "type": "timeseries",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 8,
            "w": 12,
            "x": 12,
            "y": 40
          },
          "fieldConfig": {
            "defaults": {
              "unit": "s",
              "min": 0,
              "custom": {
                "lineWidth": 1,
                "fillOpacity": 0
              }
            },
            "overrides": []
          },
          "options": {
            "legend": {
              "displayMode": "list",
              "placement": "bottom"
            },
            "tooltip": {
              "mode": "multi"
            }
          },
          "targets": [
            {
              "refId": "A",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "min by (certificate) (quorate_certificate_expiry_seconds)",
              "legendFormat": "{{certificate}}"
            }
          ]
        },
        {
          "id": 11,
          "title": "Database and quota",
          "description": "The largest database of a federation, and the lowest quota.",
          "type": "timeseries",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 8,
            "w": 12,
            "x": 0,
            "y": 48
          },
          "fieldConfig": {
            "defaults": {
              "unit": "bytes",
              "min": 0,
              "custom": {
                "lineWidth": 1,
                "fillOpacity": 0
              }
            },
            "overrides": []
          },
          "options": {
            "legend": {
              "displayMode": "list",
              "placement": "bottom"
            },
            "tooltip": {
              "mode": "multi"
            }
          },
          "targets": [
            {
              "refId": "A",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "max by (federation) (quorate_db_size_bytes{federation=~\"$federation\"})",
              "legendFormat": "{{federation}} file"
            },
            {
              "refId": "B",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "max by (federation) (quorate_db_in_use_bytes{federation=~\"$federation\"})",
              "legendFormat": "{{federation}} in use"
            },
            {
              "refId": "C",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "min by (federation) (quorate_quota_bytes{federation=~\"$federation\"} > 0)",
              "legendFormat": "{{federation}} quota"
            }
          ]
        },
        {
          "id": 12,
          "title": "Planned work",
          "description": "Restarts that wait for a maintenance window are not counted.",
          "type": "timeseries",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 8,
            "w": 12,
            "x": 12,
            "y": 48
          },
          "fieldConfig": {
            "defaults": {
              "unit": "none",
              "min": 0,
              "custom": {
                "lineWidth": 1,
                "fillOpacity": 0
              }
            },
            "overrides": []
          },
          "options": {
            "legend": {
              "displayMode": "list",
              "placement": "bottom"
            },
            "tooltip": {
              "mode": "multi"
            }
          },
          "targets": [
            {
              "refId": "A",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "max by (federation) (quorate_restarts_due{federation=~\"$federation\"})",
              "legendFormat": "{{federation}} restarts due"
            },
            {
              "refId": "B",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "max by (federation) (quorate_etcd_minors{federation=~\"$federation\"})",
              "legendFormat": "{{federation}} minor versions"
            },
            {
              "refId": "C",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "max by (federation) (quorate_hibernated{federation=~\"$federation\"}) > 0",
              "legendFormat": "{{federation}} hibernated"
            }
          ]
        },
        {
          "id": 13,
          "title": "Age of the newest backup",
          "description": "It also rises while no client writes.",
          "type": "timeseries",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 8,
            "w": 12,
            "x": 0,
            "y": 56
          },
          "fieldConfig": {
            "defaults": {
              "unit": "s",
              "min": 0,
              "custom": {
                "lineWidth": 1,
                "fillOpacity": 0
              }
            },
            "overrides": []
          },
          "options": {
            "legend": {
              "displayMode": "list",
              "placement": "bottom"
            },
            "tooltip": {
              "mode": "multi"
            }
          },
          "targets": [
            {
              "refId": "A",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "time() - max by (federation) (quorate_backup_saved_seconds{federation=~\"$federation\"} > 0)",
              "legendFormat": "{{federation}}"
            }
          ]
        },
        {
          "id": 14,
          "title": "Alarms and changes of the leader",
          "description": "During an alarm etcd refuses writes.",
          "type": "timeseries",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 8,
            "w": 12,
            "x": 12,
            "y": 56
          },
          "fieldConfig": {
            "defaults": {
              "unit": "none",
              "min": 0,
              "custom": {
                "lineWidth": 1,
                "fillOpacity": 0
              }
            },
            "overrides": []
          },
          "options": {
            "legend": {
              "displayMode": "list",
              "placement": "bottom"
            },
            "tooltip": {
              "mode": "multi"
            }
          },
          "targets": [
            {
              "refId": "A",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "max by (federation, alarm) (quorate_alarm{federation=~\"$federation\"}) > 0",
              "legendFormat": "{{federation}} {{alarm}}"
            },
            {
              "refId": "B",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "max by (federation) (increase(quorate_leader_changes_total{federation=~\"$federation\"}[15m]))",
              "legendFormat": "{{federation}} changes in 15 min"
            }
          ]
        },
        {
          "id": 15,
          "title": "Loss window of the standby",
          "description": "A promotion of the standby could lose the writes of this time.",
          "type": "timeseries",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 8,
            "w": 12,
            "x": 0,
            "y": 64
          },
          "fieldConfig": {
            "defaults": {
              "unit": "s",
              "min": 0,
              "custom": {
                "lineWidth": 1,
                "fillOpacity": 0
              }
            },
            "overrides": []
          },
          "options": {
            "legend": {
              "displayMode": "list",
              "placement": "bottom"
            },
            "tooltip": {
              "mode": "multi"
            }
          },
          "targets": [
            {
              "refId": "A",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "min by (federation) (quorate_standby_loss_seconds{federation=~\"$federation\"})",
              "legendFormat": "{{federation}}"
            }
          ]
        }
      ]
    }
---
# Source: quorate/templates/trust.yaml
# The CA roots of other clusters that are in the values. The agents reload these files, so a new root needs no restart. It exists
# even if it is empty, because the pods mount it.
apiVersion: v1
kind: ConfigMap
metadata:
  name: quorate-trust
  namespace: quorate-system
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
data:
  {}
---
# Source: quorate/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: quorate-system-quorate-federations
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
rules:
  - apiGroups: [quorate.dev]
    resources: [federatedetcds]
    # patch: the finalizer
    verbs: [get, list, watch, patch]
  - apiGroups: [quorate.dev]
    resources: [federatedetcds/status]
    verbs: [patch]
  - apiGroups: [quorate.dev]
    resources: [etcdsnapshots, etcdusers]
    verbs: [list, watch]
  - apiGroups: [quorate.dev]
    resources: [etcdsnapshots/status, etcdusers/status]
    verbs: [patch]
  - apiGroups: [apps]
    resources: [statefulsets]
    # get: for Gardener, and for the agents of earlier versions, which have this role until an upgrade has replaced them
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [batch]
    resources: [jobs]
    # One runs the image of another version of etcd before any member gets it, another one restores a backup.
    verbs: [create]
  - apiGroups: [""]
    resources: [services]
    verbs: [list, watch, create, patch, delete]
  - apiGroups: [""]
    resources: [secrets]
    # update: records, with the resourceVersion that was read
    verbs: [get, list, watch, create, update, patch, delete]
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    # patch: a volume grows; delete: only the claim of a volume whose node was deleted
    verbs: [get, list, patch, delete]
  - apiGroups: [""]
    resources: [pods]
    # patch: an annotation that makes the kubelet sync a changed Secret immediately; delete: a planned restart
    verbs: [list, watch, patch, delete]
  - apiGroups: [""]
    resources: [pods/resize]
    verbs: [patch]
  - apiGroups: [""]
    resources: [limitranges]
    # One of them might refuse the small amounts of a member's init container.
    verbs: [list]
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [list, watch, create, patch, delete]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [list, watch, create, patch, delete]
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create, patch]
  - apiGroups: [""]
    resources: [events]
    # Only events contain the reason why a pod is rejected.
    verbs: [list, watch]
---
# Source: quorate/templates/rbac.yaml
# To detect drained nodes, and for the addresses of members behind node ports. Without it, annotate the pods of members with
# quorate.dev/prepare-eviction=true before you drain their node.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: quorate-system-quorate-nodes
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
rules:
  - apiGroups: [""]
    resources: [nodes]
    verbs: [list, watch]
  # The node to which the volume of a pending member is bound
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [get]
---
# Source: quorate/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: quorate-system-quorate-federations
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: quorate-system-quorate-federations
subjects:
  - kind: ServiceAccount
    name: quorate
    namespace: quorate-system
---
# Source: quorate/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: quorate-system-quorate-nodes
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: quorate-system-quorate-nodes
subjects:
  - kind: ServiceAccount
    name: quorate
    namespace: quorate-system
---
# Source: quorate/templates/rbac.yaml
# In the release's own namespace, for every scope: leader election, trust and the mesh Service.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: quorate
  namespace: quorate-system
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
rules:
  # A rule for creation cannot be limited to a name.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [quorate]
    verbs: [get, update]
  # The CA roots of this cluster, with their keys
  - apiGroups: [""]
    resources: [secrets]
    verbs: [create]
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [quorate-site]
    verbs: [get, update]
  # The CA roots of this cluster for others, and those of others that `kubectl quorate mesh connect` copies
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [list, create]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [quorate-bundle, quorate-client-roots]
    verbs: [patch]
  # Standby replicas, which keep copies of backups
  - apiGroups: [""]
    resources: [pods]
    verbs: [list]
  # The endpoint of the mesh Service
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [create]
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    resourceNames: [quorate]
    verbs: [patch]
---
# Source: quorate/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: quorate
  namespace: quorate-system
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: quorate
subjects:
  - kind: ServiceAccount
    name: quorate
    namespace: quorate-system
---
# Source: quorate/templates/metrics-service.yaml
# All agents, for Prometheus: each is a separate target.
apiVersion: v1
kind: Service
metadata:
  name: quorate-metrics
  namespace: quorate-system
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/component: metrics
spec:
  type: ClusterIP
  clusterIP: None
  selector:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
  ports:
    - name: http
      port: 8080
      protocol: TCP
      targetPort: http
---
# Source: quorate/templates/service.yaml
# Leads other clusters to the active agent. It has no selector: the agent that holds the Lease writes its own address into the
# EndpointSlice of the same name, and standby replicas get no connections.
apiVersion: v1
kind: Service
metadata:
  name: quorate
  namespace: quorate-system
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/component: mesh
spec:
  type: ClusterIP
  # Another cluster may prefer the other address family.
  ipFamilyPolicy: PreferDualStack
  ports:
    - name: mesh
      port: 8443
      protocol: TCP
---
# Source: quorate/templates/statefulset.yaml
# Each agent has its own volume with copies of backups, which outlives its pod.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quorate
  namespace: quorate-system
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/component: agent
spec:
  replicas: 3
  revisionHistoryLimit: 3
  # No client uses the DNS names of single agents.
  serviceName: quorate
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: quorate
      app.kubernetes.io/instance: quorate
  template:
    metadata:
      annotations:
        # The agents read their configuration only at their start. Roots of other clusters are reloaded, so they do not count.
        checksum/config: 00d800ffb44a479460e9540772a1ed6e5e807e964046802c5f613197204613f5
        example.com/team: storage
      labels:
        helm.sh/chart: quorate-0.4.0
        app.kubernetes.io/name: quorate
        app.kubernetes.io/instance: quorate
        app.kubernetes.io/version: "0.4.0"
        app.kubernetes.io/part-of: quorate
        app.kubernetes.io/managed-by: Helm
        app.kubernetes.io/component: agent
        example.com/tier: control
    spec:
      serviceAccountName: quorate
      automountServiceAccountToken: true
      # Kubernetes derives variables such as QUORATE_PORT from Services; the agent would read them as configuration.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: agent
          image: ghcr.io/quorate/quorate:0.4.0
          imagePullPolicy: IfNotPresent
          # The entry point of the image is the program.
          args: [agent, --config, /etc/quorate/quorate.yaml]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            # A later pod can have the same name.
            - name: POD_UID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.uid
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: POD_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
            - name: NODE_NAME
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
            - name: QUORATE_ADDRESS
              value: $(POD_IP)
            - name: QUORATE_STATE_DIR
              value: /var/lib/quorate
            # Backups are unpacked here for verification, not in memory.
            - name: TMPDIR
              value: /var/lib/quorate/backups
          ports:
            - name: mesh
              containerPort: 8443
            - name: http
              containerPort: 8080
          # The probes do not depend on quorum, members or other clusters. A standby replica is ready.
          startupProbe:
            httpGet:
              path: /livez
              port: http
            periodSeconds: 2
            timeoutSeconds: 3
            failureThreshold: 60
          livenessProbe:
            httpGet:
              path: /livez
              port: http
            periodSeconds: 10
            timeoutSeconds: 3
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /readyz
              port: http
            periodSeconds: 5
            timeoutSeconds: 3
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 200m
              memory: 256Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          volumeMounts:
            - name: config
              mountPath: /etc/quorate
              readOnly: true
            # Not inside /etc/quorate: nothing can be mounted into a read-only folder.
            - name: trust
              mountPath: /etc/quorate-trust
              readOnly: true
            - name: state
              mountPath: /var/lib/quorate
            - name: backups
              mountPath: /var/lib/quorate/backups
      volumes:
        - name: config
          configMap:
            name: quorate-config
        - name: trust
          configMap:
            name: quorate-trust
        # In memory, because it contains private keys.
        - name: state
          emptyDir:
            medium: Memory
            sizeLimit: 256Mi
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: quorate
              app.kubernetes.io/instance: quorate
          # Each revision is spread separately, so that old pods do not block an update.
          matchLabelKeys: [controller-revision-hash]
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: quorate
              app.kubernetes.io/instance: quorate
          # Each revision is spread separately, so that old pods do not block an update.
          matchLabelKeys: [controller-revision-hash]
      priorityClassName: system-cluster-critical
      nodeSelector:
        node-role.kubernetes.io/control-plane: ""
      tolerations:
        - effect: NoSchedule
          key: node-role.kubernetes.io/control-plane
          operator: Exists
  volumeClaimTemplates:
    - metadata:
        name: backups
        labels:
          app.kubernetes.io/name: quorate
          app.kubernetes.io/instance: quorate
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 10Gi
---
# Source: quorate/templates/prometheusrule.yaml
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: quorate
  namespace: quorate-system
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
    release: prometheus
spec:
  # Alert rules for Prometheus: promtool check rules charts/quorate/files/alerts.yaml. The chart only inserts the URL of
  # the runbooks. Every metric is in docs/reference/metrics.md, and every alert has a page in docs/runbooks.
  # An agent reports what its own cluster sees: with one Prometheus for several clusters each of them can raise the alert.
  groups:
    - name: quorate
      rules:
        # A federation that is not bootstrapped yet, hibernates or was deleted has no voters.
        - alert: QuorateQuorumLost
          expr: quorate_margin < 0 and quorate_voters > 0
          for: 1m
          labels:
            severity: critical
          annotations:
            summary: etcd {{ $labels.federation }} has lost its quorum
            description: Fewer voters of {{ $labels.federation }} are alive than a majority needs. It accepts no writes, and quorate changes no membership until members are back.
            runbook_url: https://runbooks.example.com/quorate/quorum-lost.md
        - alert: QuorateEpochConflict
          expr: quorate_unresolved{reason="EpochConflict"} == 1
          for: 1m
          labels:
            severity: critical
          annotations:
            summary: two etcd clusters serve {{ $labels.federation }}
            description: Two etcd clusters of {{ $labels.federation }} accept writes. The writes of one of them will be lost.
            runbook_url: https://runbooks.example.com/quorate/quorum-lost.md
        - alert: QuorateOldSiteUnconfirmed
          expr: quorate_unresolved{reason="OldSiteUnconfirmed"} == 1
          labels:
            severity: critical
          annotations:
            summary: the old site of {{ $labels.federation }} may still accept writes
            description: The standby of {{ $labels.federation }} was promoted, and a lost site has not confirmed that it has stopped. Its writes will not reach the new etcd.
            runbook_url: https://runbooks.example.com/quorate/standby.md
        - alert: QuorateStandbyNotReady
          expr: quorate_standby_ready == 0
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: the standby of {{ $labels.federation }} could not take over
            description: A promotion would fail, or lose more than spec.standby.maxLossSeconds. The condition StandbyReady of {{ $labels.federation }} names the cause.
            runbook_url: https://runbooks.example.com/quorate/standby.md
        # quorate replaces a single follower with other data within minutes.
        - alert: QuorateDivergentData
          expr: quorate_unresolved{reason="DivergentData"} == 1
          for: 10m
          labels:
            severity: critical
          annotations:
            summary: the members of etcd {{ $labels.federation }} have different data
            description: Clients of {{ $labels.federation }} get different answers from different members.
            runbook_url: https://runbooks.example.com/quorate/divergent-data.md
        # The reasons that are left out have alerts of their own.
        - alert: QuorateStalled
          expr: quorate_unresolved{reason!~"EpochConflict|OldSiteUnconfirmed|DivergentData|QuorumLost|LostMemberUnconfirmed"} == 1
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: etcd {{ $labels.federation }} waits for a person ({{ $labels.reason }})
            description: quorate has waited with the reason {{ $labels.reason }} for 15 minutes. The status of {{ $labels.federation }} names the place and the remedy.
            runbook_url: https://runbooks.example.com/quorate/alerts/stalled.md
        # A single voter, and two voters while scaling up to three, have no fault tolerance even if all are alive.
        - alert: QuorateNoMargin
          expr: quorate_margin == 0 and quorate_voters_alive < quorate_voters
          for: 5m
          labels:
            severity: critical
          annotations:
            summary: etcd {{ $labels.federation }} has no fault tolerance left
            description: A voter of {{ $labels.federation }} is missing. One more failure stops writes.
            runbook_url: https://runbooks.example.com/quorate/no-margin.md
        - alert: QuorateVoterMissing
          expr: quorate_margin > 0 and quorate_voters_alive < quorate_voters
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: a voter of etcd {{ $labels.federation }} is missing
            description: A voter of {{ $labels.federation }} has not been alive for 15 minutes. Writes continue.
            runbook_url: https://runbooks.example.com/quorate/alerts/voter-missing.md
        # quorate ends most CORRUPT alarms within seconds.
        - alert: QuorateAlarm
          expr: quorate_alarm == 1
          for: 1m
          labels:
            severity: critical
          annotations:
            summary: etcd {{ $labels.federation }} has the alarm {{ $labels.alarm }}
            description: etcd {{ $labels.federation }} refuses writes until the alarm is disarmed.
            runbook_url: https://runbooks.example.com/quorate/alarm.md
        # The trend of a nearly empty database says little. A member whose quota is unknown has 0.
        - alert: QuorateQuotaFilling
          expr: >-
            predict_linear(quorate_db_in_use_bytes[24h], 72 * 3600) > quorate_quota_bytes
            and quorate_db_in_use_bytes > (quorate_quota_bytes > 0) / 4
            or quorate_db_size_bytes > 0.9 * (quorate_quota_bytes > 0)
          for: 1h
          labels:
            severity: warning
          annotations:
            summary: etcd {{ $labels.federation }} will reach its quota
            description: etcd {{ $labels.federation }} has less than a tenth of its quota left, or fills it within three days at the rate of the last day.
            runbook_url: https://runbooks.example.com/quorate/alerts/quota-filling.md
        - alert: QuoratePlannedWorkStuck
          expr: quorate_restarts_due > 0 and changes(quorate_restarts_due[5m]) == 0
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: planned work on etcd {{ $labels.federation }} makes no progress
            description: An upgrade, a defragmentation, a restart or a drain of {{ $labels.federation }} has waited for 15 minutes, and not for a maintenance window.
            runbook_url: https://runbooks.example.com/quorate/alerts/planned-work.md
        - alert: QuorateVersionsMixed
          expr: quorate_etcd_minors > 1
          for: 24h
          labels:
            severity: warning
          annotations:
            summary: etcd {{ $labels.federation }} has run two minor versions for a day
            description: A lost member of {{ $labels.federation }} is not replaced until the upgrade is finished or rolled back.
            runbook_url: https://runbooks.example.com/quorate/alerts/planned-work.md
        # Planned work moves the leader away once, and perhaps back.
        - alert: QuorateLeaderUnstable
          expr: increase(quorate_leader_changes_total[15m]) >= 4
          for: 1m
          labels:
            severity: warning
          annotations:
            summary: the leader of etcd {{ $labels.federation }} keeps changing
            description: etcd {{ $labels.federation }} has changed its leader four times or more in 15 minutes. Each election interrupts writes.
            runbook_url: https://runbooks.example.com/quorate/alerts/leader-unstable.md
        - alert: QuorateDegraded
          expr: quorate_degraded == 1
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: A part of etcd {{ $labels.federation }} works badly ({{ $labels.reason }})
            description: etcd {{ $labels.federation }} has had the warning {{ $labels.reason }} for 10 minutes. Its status names the place and the remedy.
            runbook_url: https://runbooks.example.com/quorate/alerts/degraded.md
        # A new federation has a backup within a minute; an upgrade of the agents takes a few minutes.
        - alert: QuorateBackupMissing
          expr: quorate_backup_ready == 0 and quorate_voters > 0 unless quorate_backup_disabled == 1
          for: 30m
          labels:
            severity: warning
          annotations:
            summary: etcd {{ $labels.federation }} is not backed up
            description: For 30 minutes {{ $labels.federation }} has had no new backup, or too few clusters hold a copy. Its condition BackupReady contains the reason.
            runbook_url: https://runbooks.example.com/quorate/alerts/backup-missing.md
        - alert: QuorateClusterBackupOld
          expr: quorate_host_backup_age_seconds > 900 or up{job=~".*-cluster-etcd"} == 0
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: The etcd of this Kubernetes cluster is not backed up at {{ $labels.instance }}
            description: The pod {{ $labels.pod }} has no recent backup, or does not answer. Its log contains the reason.
            runbook_url: https://runbooks.example.com/quorate/alerts/cluster-backup-old.md
        - alert: QuoratePeerSilent
          expr: quorate_peer_age_seconds > 60
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: the agent of cluster {{ $labels.peer }} is unreachable
            description: No message from the agent of cluster {{ $labels.peer }} for {{ $value | humanizeDuration }}. Its etcd may be healthy; membership changes may wait for it.
            runbook_url: https://runbooks.example.com/quorate/alerts/peer-silent.md
        # Above 400 ms quorate places no voters (TooFar).
        - alert: QuoratePeerFar
          expr: quorate_peer_rtt_seconds > 0.4
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: cluster {{ $labels.peer }} is too far away for voters
            description: The round trip to the agent of cluster {{ $labels.peer }} takes {{ $value | humanizeDuration }}. Elections of an etcd with voters at both sites may fail.
            runbook_url: https://runbooks.example.com/quorate/alerts/peer-far.md
        # Leaf certificates are valid for 90 days and renewed after 60: one that gets this old could not be renewed.
        - alert: QuorateCertificateExpiring
          expr: quorate_certificate_expiry_seconds < 14 * 24 * 3600
          for: 1h
          labels:
            severity: warning
          annotations:
            summary: the certificate "{{ $labels.certificate }}" of an agent expires soon
            description: The certificate "{{ $labels.certificate }}" expires in {{ $value | humanizeDuration }}. Without it the agents cannot connect to each other.
            runbook_url: https://runbooks.example.com/quorate/alerts/certificate-expiring.md
        - alert: QuorateCertificateExpiresInDays
          expr: quorate_certificate_expiry_seconds < 3 * 24 * 3600
          for: 5m
          labels:
            severity: critical
          annotations:
            summary: the certificate "{{ $labels.certificate }}" of an agent expires within three days
            description: The certificate "{{ $labels.certificate }}" expires in {{ $value | humanizeDuration }}. Without it the agents cannot connect to each other.
            runbook_url: https://runbooks.example.com/quorate/alerts/certificate-expiring.md
        - alert: QuorateBallotConflict
          expr: increase(quorate_refusals_total{reason="BallotConflict"}[15m]) > 0
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: clusters disagree about the bootstrap of an etcd
            description: This cluster belongs to another etcd of the same name than the one that it has to vote for. Nothing is started.
            runbook_url: https://runbooks.example.com/quorate/ballot-conflict.md
        # A counter that starts with its first event has not increased yet, so new series match too.
        - alert: QuoratePlanRejected
          expr: >-
            increase(quorate_rejected_plans_total[1h]) > 0
            or (quorate_rejected_plans_total > 0 unless quorate_rejected_plans_total offset 1h)
          labels:
            severity: warning
          annotations:
            summary: a step {{ $labels.kind }} did not pass the independent check
            description: The planner chose a step that the check refused. Nothing was changed; this is a bug in quorate.
            runbook_url: https://runbooks.example.com/quorate/alerts/plan-rejected.md
        # Only the active agent has this metric.
        - alert: QuorateAgentAbsent
          expr: absent(quorate_loop_seconds_count)
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: no agent is active in this cluster, or none is scraped
            description: etcd keeps running without an agent, but lost members are not replaced, certificates not renewed and the leader not moved.
            runbook_url: https://runbooks.example.com/quorate/alerts/agent-absent.md
    - name: etcdbr
      rules:
      - expr: quorate_backup_revision
        record: etcdbr_snapshot_latest_revision
      - expr: quorate_backup_saved_seconds
        record: etcdbr_snapshot_latest_timestamp
      - expr: 1 - quorate_backup_ready
        record: etcdbr_snapshot_required
      - expr: quorate_voters
        record: etcdbr_cluster_size
---
# Source: quorate/templates/servicemonitor.yaml
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: quorate
  namespace: quorate-system
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
    release: prometheus
spec:
  namespaceSelector:
    matchNames: [quorate-system]
  selector:
    matchLabels:
      app.kubernetes.io/name: quorate
      app.kubernetes.io/instance: quorate
      app.kubernetes.io/component: metrics
  endpoints:
    - port: http
      path: /metrics
      interval: 15s
