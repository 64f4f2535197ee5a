---
# Source: quorate/templates/networkpolicy.yaml
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: quorate-mesh
  namespace: quorate-system
  annotations:
    example.com/contact: platform
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: mesh
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
    cost-centre: "42"
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: mesh
      app.kubernetes.io/instance: quorate
  policyTypes: [Ingress, Egress]
  ingress:
    # The agents of other clusters
    - ports:
        - port: mesh
          protocol: TCP
    # The other agents of this cluster, with copies of backups
    - ports:
        - port: mesh
          protocol: TCP
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: mesh
              app.kubernetes.io/instance: quorate
    # Monitoring, from any namespace of this cluster
    - ports:
        - port: http
          protocol: TCP
      from:
        - namespaceSelector: {}
  egress:
    - ports:
        - port: 53
          protocol: UDP
        - port: 53
          protocol: TCP
        # OpenShift's DNS pods listen there, behind port 53 of their Service.
        - port: 5353
          protocol: UDP
        - port: 5353
          protocol: TCP
    # The API server, behind its Service
    - ports:
        - port: 6444
          protocol: TCP
    # The members of this cluster: member API, clients and peers
    - ports:
        - port: 8444
          protocol: TCP
        - port: 2379
          protocol: TCP
        - port: 2380
          protocol: TCP
      to:
        - namespaceSelector: {}
          podSelector:
            matchLabels:
              app.kubernetes.io/managed-by: quorate
        # Those that are adopted
        - namespaceSelector: {}
          podSelector:
            matchLabels:
              app.kubernetes.io/managed-by: etcd-druid
    # The other agents of this cluster, with copies of backups
    - ports:
        - port: mesh
          protocol: TCP
      to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: mesh
              app.kubernetes.io/instance: quorate
    # Agents and members of other clusters, on all ports, because each cluster exposes them on its own. Their Services here have
    # no pods, so this policy treats them as external addresses.
    - ports:
        - protocol: TCP
    - ports:
      - port: 443
        protocol: TCP
---
# Source: quorate/templates/pdb.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: quorate-mesh
  namespace: quorate-system
  annotations:
    example.com/contact: platform
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: mesh
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
    cost-centre: "42"
spec:
  minAvailable: 1
  # Agents that are not ready must not block a drain.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: mesh
      app.kubernetes.io/instance: quorate
---
# Source: quorate/templates/serviceaccount.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: quorate-mesh
  namespace: quorate-system
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: mesh
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
    cost-centre: "42"
  annotations:
    eks.amazonaws.com/role-arn: arn:aws:iam::123456789012:role/quorate
    example.com/contact: platform
# The pods of the agent request the token explicitly; other pods with this account do not get it by accident.
automountServiceAccountToken: false
---
# Source: quorate/templates/config.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: quorate-mesh-config
  namespace: quorate-system
  annotations:
    example.com/contact: platform
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: mesh
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
    cost-centre: "42"
data:
  quorate.yaml: |
    site: "solo"
    zones: ["a","b","c"]
    trustDomain: "quorate.test"
    mesh: "6f0c8d1e-1b2c-4d3e-8f90-a1b2c3d4e5f6"
    logLevel: "info"
    kubernetes:
      namespace: "quorate-system"
      service: "quorate-mesh"
      image: "registry.example.com:5000/example/quorate:1"
      pullPolicy: Always
      pullSecrets: ["registry","mirror"]
      etcdImages:
        "3.5": "registry.example.com:5000/example/etcd:3.5"
        "3.6": "registry.example.com:5000/example/etcd:3.6"
        "3.7": "registry.example.com:5000/example/etcd:3.7"
      storage:
        size: "8Gi"
        annotations: {"example.com/backup":"false"}
        labels: {"team":"platform"}
        volumeAttributesClassName: "gold"
      resources:
        requests:
          "cpu": "100m"
          "memory": "256Mi"
      restoreResources:
        limits:
          "memory": "1Gi"
        requests:
          "cpu": "100m"
          "memory": "256Mi"
      pods: {"affinity":{"nodeAffinity":{"preferredDuringSchedulingIgnoredDuringExecution":[{"preference":{"matchExpressions":[{"key":"disk","operator":"In","values":["nvme"]}]},"weight":1}]}},"annotations":{"sidecar.istio.io/inject":"false"},"extraEnv":[{"name":"GOMEMLIMIT","value":"1GiB"}],"labels":{"team":"platform"},"nodeSelector":{"pool":"etcd"},"priorityClassName":"etcd","runtimeClassName":"kata","securityContext":{"fsGroup":1000,"runAsGroup":1000,"runAsUser":1000680000},"serviceAccountName":"etcd","tolerations":[{"key":"etcd","operator":"Exists"}],"topologySpreadConstraints":[{"maxSkew":1,"topologyKey":"rack","whenUnsatisfiable":"DoNotSchedule"}]}
      clientService: {"annotations":{"example.com/internal":"true"},"labels":{"team":"platform"},"loadBalancerClass":"internal","type":"LoadBalancer"}
      exposure:
        mode: External
        address: "etcd.example.com"
        clients: Local
        externalTrafficPolicy: "Cluster"
        labels: {"team":"platform"}
        loadBalancerSourceRanges: ["198.51.100.0/24"]
      nodes: true
      replaceStrandedAfter: "0s"
      autoscaling: true
      verticalAutoscaling: true
      trust: /etc/quorate-trust
      sharedStores: ["s3://backups/{namespace}"]
      gardener:
        namespaceLabel: "example.com/quorate"
        etcdVersion: "3.6"
---
# Source: quorate/templates/dashboard.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: quorate-mesh-dashboard
  namespace: quorate-system
  annotations:
    example.com/contact: platform
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: mesh
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
    cost-centre: "42"
    grafana_dashboard: "yes"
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
  name: quorate-mesh-trust
  namespace: quorate-system
  annotations:
    example.com/contact: platform
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: mesh
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
    cost-centre: "42"
data:
  {}
---
# Source: quorate/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: quorate-system-quorate-mesh-federations
  annotations:
    example.com/contact: platform
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: mesh
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
    cost-centre: "42"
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
  # The agents of earlier versions write owner references that block a deletion (OwnerReferencesPermissionEnforcement).
  - apiGroups: [quorate.dev]
    resources: [federatedetcds/finalizers]
    verbs: [update]
  - apiGroups: [quorate.dev]
    resources: [federatedetcds]
    # delete: an adoption is aborted
    verbs: [create, delete]
  - apiGroups: [druid.gardener.cloud]
    resources: [etcds]
    # patch: finalizers, and the annotation with which gardenlet requests a reconcile
    verbs: [list, watch, patch]
  - apiGroups: [druid.gardener.cloud]
    resources: [etcdcopybackupstasks]
    verbs: [list, watch]
  - apiGroups: [druid.gardener.cloud]
    resources: [etcds/status, etcdcopybackupstasks/status]
    verbs: [patch]
  - apiGroups: [extensions.gardener.cloud]
    resources: [extensions]
    # patch: the annotation with which gardenlet requests an operation
    verbs: [list, watch, patch]
  - apiGroups: [extensions.gardener.cloud]
    resources: [extensions/status]
    verbs: [patch]
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [get, list, watch]
  - apiGroups: [networking.k8s.io]
    resources: [networkpolicies]
    verbs: [create, patch]
  - apiGroups: [autoscaling.k8s.io]
    resources: [verticalpodautoscalers]
    verbs: [list, watch]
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
    verbs: [get, list, patch]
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
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices/restricted]
    verbs: [create]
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
  name: quorate-system-quorate-mesh-nodes
  annotations:
    example.com/contact: platform
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: mesh
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
    cost-centre: "42"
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
  name: quorate-system-quorate-mesh-federations
  annotations:
    example.com/contact: platform
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: mesh
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
    cost-centre: "42"
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: quorate-system-quorate-mesh-federations
subjects:
  - kind: ServiceAccount
    name: quorate-mesh
    namespace: quorate-system
---
# Source: quorate/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: quorate-system-quorate-mesh-nodes
  annotations:
    example.com/contact: platform
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: mesh
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
    cost-centre: "42"
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: quorate-system-quorate-mesh-nodes
subjects:
  - kind: ServiceAccount
    name: quorate-mesh
    namespace: quorate-system
---
# Source: quorate/templates/rbac.yaml
# In the release's own namespace, for every scope: leader election, trust and the mesh Service.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: quorate-mesh
  namespace: quorate-system
  annotations:
    example.com/contact: platform
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: mesh
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
    cost-centre: "42"
rules:
  # A rule for creation cannot be limited to a name.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [quorate-mesh]
    verbs: [get, update]
  # The CA roots of this cluster, with their keys
  - apiGroups: [""]
    resources: [secrets]
    verbs: [create]
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [quorate-mesh-site]
    verbs: [get, update]
  # The CA roots of this cluster for others, and those of others that `kubectl quorate mesh connect` copies
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [list, create]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [quorate-mesh-bundle, quorate-mesh-client-roots]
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
    resourceNames: [quorate-mesh]
    verbs: [patch]
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices/restricted]
    verbs: [create]
---
# Source: quorate/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: quorate-mesh
  namespace: quorate-system
  annotations:
    example.com/contact: platform
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: mesh
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
    cost-centre: "42"
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: quorate-mesh
subjects:
  - kind: ServiceAccount
    name: quorate-mesh
    namespace: quorate-system
---
# Source: quorate/templates/metrics-service.yaml
# All agents, for Prometheus: each is a separate target.
apiVersion: v1
kind: Service
metadata:
  name: quorate-mesh-metrics
  namespace: quorate-system
  annotations:
    example.com/contact: platform
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: mesh
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
    cost-centre: "42"
    app.kubernetes.io/component: metrics
spec:
  type: ClusterIP
  clusterIP: None
  selector:
    app.kubernetes.io/name: mesh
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
  name: quorate-mesh
  namespace: quorate-system
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: mesh
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
    cost-centre: "42"
    app.kubernetes.io/component: mesh
    team: platform
  annotations:
    example.com/contact: platform
spec:
  type: LoadBalancer
  # Another cluster may prefer the other address family.
  ipFamilyPolicy: SingleStack
  ipFamilies: ["IPv4"]
  externalTrafficPolicy: Local
  loadBalancerIP: 192.0.2.10
  loadBalancerSourceRanges:
    - 198.51.100.0/24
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
  name: quorate-mesh
  namespace: quorate-system
  annotations:
    example.com/contact: platform
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: mesh
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
    cost-centre: "42"
    app.kubernetes.io/component: agent
spec:
  replicas: 3
  revisionHistoryLimit: 3
  # No client uses the DNS names of single agents.
  serviceName: quorate-mesh
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: mesh
      app.kubernetes.io/instance: quorate
  template:
    metadata:
      annotations:
        # The agents read their configuration only at their start. Roots of other clusters are reloaded, so they do not count.
        checksum/config: 61d485a5681b5cb80d133173fbcc6b315ac2e7f67ddb3d3bc53e9d29f63f4764
        example.com/owner: platform
      labels:
        helm.sh/chart: quorate-0.4.0
        app.kubernetes.io/name: mesh
        app.kubernetes.io/instance: quorate
        app.kubernetes.io/version: "0.4.0"
        app.kubernetes.io/part-of: quorate
        app.kubernetes.io/managed-by: Helm
        cost-centre: "42"
        app.kubernetes.io/component: agent
        team: platform
    spec:
      serviceAccountName: quorate-mesh
      automountServiceAccountToken: true
      # Kubernetes derives variables such as QUORATE_PORT from Services; the agent would read them as configuration.
      enableServiceLinks: false
      imagePullSecrets:
        - name: registry
        - name: mirror
      terminationGracePeriodSeconds: 30
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seLinuxOptions:
          level: s0:c1,c2
        seccompProfile:
          type: RuntimeDefault
      runtimeClassName: kata
      dnsConfig:
        options:
        - name: ndots
          value: "2"
      hostAliases:
        - hostnames:
          - bucket.example.com
          ip: 192.0.2.20
      containers:
        - name: agent
          image: registry.example.com:5000/example/quorate:1
          imagePullPolicy: Always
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
            # Both are necessary: with only one of them the public authorities would not be trusted.
            - name: SSL_CERT_FILE
              value: /etc/ssl/certs/ca-certificates.crt
            - name: SSL_CERT_DIR
              value: /etc/quorate-authorities
            - name: HTTPS_PROXY
              value: http://proxy.example.com:3128
          envFrom:
            - secretRef:
                name: bucket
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
              memory: 512Mi
            requests:
              cpu: 50m
              memory: 96Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: false
            runAsNonRoot: true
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
            - name: authorities
              mountPath: /etc/quorate-authorities
              readOnly: true
            - mountPath: /backups
              name: nfs
      volumes:
        - name: config
          configMap:
            name: quorate-mesh-config
        - name: trust
          configMap:
            name: quorate-mesh-trust
        # In memory, because it contains private keys.
        - name: state
          emptyDir:
            medium: Memory
            sizeLimit: 128Mi
        - name: authorities
          configMap:
            name: company
        - name: nfs
          nfs:
            path: /backups
            server: nfs.example.com
      topologySpreadConstraints:
        - labelSelector:
            matchLabels:
              app.kubernetes.io/name: quorate
          maxSkew: 1
          topologyKey: rack
          whenUnsatisfiable: ScheduleAnyway
      nodeSelector:
        pool: infra
      affinity:
        nodeAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - preference:
              matchExpressions:
              - key: disk
                operator: In
                values:
                - nvme
            weight: 1
      tolerations:
        - key: infra
          operator: Exists
  volumeClaimTemplates:
    - metadata:
        name: backups
        labels:
          app.kubernetes.io/name: mesh
          app.kubernetes.io/instance: quorate
      spec:
        accessModes: [ReadWriteOnce]
        storageClassName: cold
        resources:
          requests:
            storage: 50Gi
---
# Source: quorate/templates/podmonitor.yaml
# The metrics of each etcd, in all namespaces with federations.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: quorate-mesh-members
  namespace: monitoring
  annotations:
    example.com/contact: platform
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: mesh
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
    cost-centre: "42"
spec:
  namespaceSelector:
    any: true
  selector:
    matchLabels:
      app.kubernetes.io/name: etcd
      app.kubernetes.io/managed-by: quorate
  podTargetLabels: [quorate.dev/federation, quorate.dev/member]
  podMetricsEndpoints:
    - port: metrics
      path: /metrics
      interval: 1m
      scrapeTimeout: 30s
      honorLabels: true
      relabelings:
        - action: labeldrop
          regex: container
      metricRelabelings:
        - action: drop
          regex: go_.*
          sourceLabels:
          - __name__
---
# Source: quorate/templates/servicemonitor.yaml
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: quorate-mesh
  namespace: monitoring
  annotations:
    example.com/contact: platform
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: mesh
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
    cost-centre: "42"
spec:
  namespaceSelector:
    matchNames: [quorate-system]
  selector:
    matchLabels:
      app.kubernetes.io/name: mesh
      app.kubernetes.io/instance: quorate
      app.kubernetes.io/component: metrics
  endpoints:
    - port: http
      path: /metrics
      interval: 30s
      scrapeTimeout: 20s
      honorLabels: true
      relabelings:
        - action: labeldrop
          regex: pod
      metricRelabelings:
        - action: drop
          regex: go_.*
          sourceLabels:
          - __name__
---
# Source: quorate/templates/admissionpolicy.yaml
# Protects the agent's objects against mistakes. It does not stop an attacker: a user who may change an object may also release
# it. Objects of Helm have another managed-by and are not affected.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: quorate-system-quorate-mesh-protection
  annotations:
    example.com/contact: platform
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: mesh
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
    cost-centre: "42"
spec:
  failurePolicy: Fail
  matchConstraints:
    objectSelector:
      matchLabels:
        app.kubernetes.io/managed-by: quorate
    # Not pods: deleting one is the usual way to restart a member, and budgets control evictions.
    resourceRules:
      - apiGroups: [""]
        apiVersions: [v1]
        resources: [services, configmaps, secrets]
        operations: [UPDATE, DELETE]
      # Storage drivers change claims, and users who need more space.
      - apiGroups: [""]
        apiVersions: [v1]
        resources: [persistentvolumeclaims]
        operations: [DELETE]
      - apiGroups: [apps]
        apiVersions: [v1]
        resources: [statefulsets]
        operations: [UPDATE, DELETE]
      - apiGroups: [discovery.k8s.io]
        apiVersions: [v1]
        resources: [endpointslices]
        operations: [UPDATE, DELETE]
      - apiGroups: [policy]
        apiVersions: [v1]
        resources: [poddisruptionbudgets]
        operations: [UPDATE, DELETE]
      - apiGroups: [networking.k8s.io]
        apiVersions: [v1]
        resources: [networkpolicies]
        operations: [UPDATE, DELETE]
  # The policy does not apply to these users.
  matchConditions:
    - name: not-the-agent
      expression: >-
        !(request.userInfo.username in ["system:serviceaccount:quorate-system:quorate-mesh"])
    # Controllers (garbage collector, StatefulSets, EndpointSlices, volumes, namespaces, clouds), scheduler and API server
    - name: not-the-control-plane
      expression: >-
        !(request.userInfo.username in ["system:apiserver", "system:kube-controller-manager",
        "system:cloud-controller-manager", "system:kube-scheduler"])
    - name: not-a-kubelet-or-controller
      expression: >-
        !has(request.userInfo.groups) || !request.userInfo.groups.exists(group,
        group in ["system:nodes", "system:serviceaccounts:kube-system"])
    # The forced deletion of a shoot deletes them before the namespace, and then removes their finalizers.
    - name: not-a-deletion-by-gardenlet
      expression: >-
        !(request.userInfo.username == "system:serviceaccount:garden:gardenlet" && request.resource.resource in ["secrets", "configmaps"]
        && (request.operation == "DELETE" || object.?data == oldObject.?data))
  variables:
    - name: wasReleased
      expression: >-
        has(oldObject.metadata.annotations) && "quorate.dev/unprotected" in oldObject.metadata.annotations
        && oldObject.metadata.annotations["quorate.dev/unprotected"] == "true"
    - name: isReleased
      expression: >-
        object != null && has(object.metadata.annotations) && "quorate.dev/unprotected" in object.metadata.annotations
        && object.metadata.annotations["quorate.dev/unprotected"] == "true"
  validations:
    # Either one, so that the annotation can be added and removed.
    - expression: variables.wasReleased || variables.isReleased
      messageExpression: >-
        "quorate keeps " + request.resource.resource + " " + oldObject.metadata.name
        + " as the FederatedEtcd says; if you mean it, annotate it with quorate.dev/unprotected=true first"
      reason: Forbidden
---
# Source: quorate/templates/fence.yaml
# Keeps etcd-druid away from the Etcds that quorate runs: each of its operations begins with a write of the status. It
# also keeps members from being deleted during a move. Like the members, the policy outlives the release.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: quorate-system-quorate-mesh-fence
  annotations:
    example.com/contact: platform
    helm.sh/resource-policy: keep
    resources.gardener.cloud/keep-object: "true"
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: mesh
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
    cost-centre: "42"
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [druid.gardener.cloud]
        apiVersions: [v1alpha1]
        resources: [etcds/status, etcdcopybackupstasks/status]
        operations: [UPDATE]
      - apiGroups: [apps]
        apiVersions: [v1]
        resources: [statefulsets]
        operations: [UPDATE]
      - apiGroups: [druid.gardener.cloud]
        apiVersions: [v1alpha1]
        resources: [etcds]
        operations: [DELETE]
      - apiGroups: [""]
        apiVersions: [v1]
        resources: [namespaces]
        operations: [DELETE]
  matchConditions:
    # With a dry run the agent tests that the policy is effective.
    - name: not-the-agent
      expression: >-
        request.userInfo.username != "system:serviceaccount:quorate-system:quorate-mesh" || (has(request.dryRun) && request.dryRun)
  variables:
    - name: finalizers
      expression: >-
        has(oldObject.metadata.finalizers) ? oldObject.metadata.finalizers : []
    - name: optedIn
      expression: >-
        has(namespaceObject.metadata.labels) && "example.com/quorate" in namespaceObject.metadata.labels
        && namespaceObject.metadata.labels["example.com/quorate"] == "true"
    # The agent has marked it, or it is new.
    - name: fenced
      expression: >-
        "quorate.dev/etcd" in variables.finalizers
        || (variables.optedIn && !("druid.gardener.cloud/etcd-druid" in variables.finalizers))
    - name: replaced
      expression: >-
        has(oldObject.metadata.annotations) && "quorate.dev/replaced" in oldObject.metadata.annotations
    - name: deletesMovingEtcd
      expression: >-
        request.operation == "DELETE" && request.resource.resource == "etcds" && "quorate.dev/etcd" in variables.finalizers
        && has(namespaceObject.metadata.annotations) && "quorate.dev/move" in namespaceObject.metadata.annotations
  validations:
    - expression: >-
        !variables.deletesMovingEtcd || (has(oldObject.status) && has(oldObject.status.conditions)
        && oldObject.status.conditions.exists(c, c.type == "MovedAway" && c.status == "True"))
      message: >-
        quorate runs this etcd, which moves and may have voters in this seed; wait for its condition MovedAway, or, if the
        move has ended in this seed, remove the annotation quorate.dev/move of the namespace
      reason: Forbidden
    - expression: >-
        request.resource.resource != "namespaces" || !has(oldObject.metadata.annotations)
        || !("quorate.dev/move" in oldObject.metadata.annotations)
      message: >-
        quorate runs this etcd, which moves; delete the Etcds of the seed that has no member left, and then remove the
        annotation quorate.dev/move
      reason: Forbidden
    - expression: request.operation != "UPDATE" || request.resource.resource != "etcds" || !variables.fenced
      message: quorate runs this etcd, and only its agent writes the status
      reason: Forbidden
    # etcd-druid would report success without quorate's backups.
    - expression: request.resource.resource != "etcdcopybackupstasks" || !variables.optedIn
      message: quorate copies these backups, and only its agent writes the status
      reason: Forbidden
    - expression: request.resource.resource != "statefulsets" || !variables.replaced || object.spec == oldObject.spec
      message: quorate runs this etcd; these pods would add their former members again
      reason: Forbidden
---
# Source: quorate/templates/admissionpolicy.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: quorate-system-quorate-mesh-protection
  annotations:
    example.com/contact: platform
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: mesh
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
    cost-centre: "42"
spec:
  policyName: quorate-system-quorate-mesh-protection
  validationActions: [Deny]
---
# Source: quorate/templates/fence.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: quorate-system-quorate-mesh-fence
  annotations:
    example.com/contact: platform
    helm.sh/resource-policy: keep
    resources.gardener.cloud/keep-object: "true"
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: mesh
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
    cost-centre: "42"
spec:
  policyName: quorate-system-quorate-mesh-fence
  validationActions: [Deny]
