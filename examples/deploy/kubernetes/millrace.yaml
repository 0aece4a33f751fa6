# A cluster of three nodes. Clients in Kubernetes connect to nodes.millrace.svc:9092.
# broker/docs/operating/kubernetes.md says how to install and operate it.
apiVersion: v1
kind: Namespace
metadata: { name: millrace }
---
# Each pod has a file with its own node id and addresses.
apiVersion: v1
kind: ConfigMap
metadata: { name: nodes, namespace: millrace }
data:
  millrace-0.toml: |
    node-id = 1
    listen = "0.0.0.0:9092"
    advertised = "millrace-0.nodes.millrace.svc:9092"
    http = "0.0.0.0:8092"
    http-token-file = "/etc/millrace-token/token"
    data-dir = "/var/lib/millrace"
    [cluster]
    listen = "0.0.0.0:9192"
    advertised = "millrace-0.nodes.millrace.svc:9192"
    seeds = ["millrace-0.nodes.millrace.svc:9192", "millrace-1.nodes.millrace.svc:9192", "millrace-2.nodes.millrace.svc:9192"]
    [config]
    "default.replication.factor" = 3
    "min.insync.replicas" = 2
  millrace-1.toml: |
    node-id = 2
    listen = "0.0.0.0:9092"
    advertised = "millrace-1.nodes.millrace.svc:9092"
    http = "0.0.0.0:8092"
    http-token-file = "/etc/millrace-token/token"
    data-dir = "/var/lib/millrace"
    [cluster]
    listen = "0.0.0.0:9192"
    advertised = "millrace-1.nodes.millrace.svc:9192"
    seeds = ["millrace-0.nodes.millrace.svc:9192", "millrace-1.nodes.millrace.svc:9192", "millrace-2.nodes.millrace.svc:9192"]
    [config]
    "default.replication.factor" = 3
    "min.insync.replicas" = 2
  millrace-2.toml: |
    node-id = 3
    listen = "0.0.0.0:9092"
    advertised = "millrace-2.nodes.millrace.svc:9092"
    http = "0.0.0.0:8092"
    http-token-file = "/etc/millrace-token/token"
    data-dir = "/var/lib/millrace"
    [cluster]
    listen = "0.0.0.0:9192"
    advertised = "millrace-2.nodes.millrace.svc:9192"
    seeds = ["millrace-0.nodes.millrace.svc:9192", "millrace-1.nodes.millrace.svc:9192", "millrace-2.nodes.millrace.svc:9192"]
    [config]
    "default.replication.factor" = 3
    "min.insync.replicas" = 2
---
apiVersion: v1
kind: Service
metadata: { name: nodes, namespace: millrace }
spec:
  clusterIP: None
  # The nodes need each other to start, so their names must exist before they are ready.
  publishNotReadyAddresses: true
  selector: { app: millrace }
  ports:
    - { name: kafka, port: 9092 }
    - { name: http, port: 8092 }
    - { name: nodes, port: 9192 }
---
# Without [security], connections between nodes are not authenticated, so nobody else may connect to their port.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: { name: nodes, namespace: millrace }
spec:
  podSelector: { matchLabels: { app: millrace } }
  policyTypes: [Ingress]
  ingress:
    - ports: [{ port: 9092 }, { port: 8092 }]
    - ports: [{ port: 9192 }]
      from: [{ podSelector: { matchLabels: { app: millrace } } }]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: { name: millrace, namespace: millrace }
spec:
  maxUnavailable: 1
  selector: { matchLabels: { app: millrace } }
---
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: millrace, namespace: millrace }
spec:
  serviceName: nodes
  replicas: 3
  # The first start waits for all nodes. Updates still replace one pod after the other.
  podManagementPolicy: Parallel
  selector: { matchLabels: { app: millrace } }
  template:
    metadata: { labels: { app: millrace } }
    spec:
      # The broker hands its partitions over to other nodes, and then syncs its logs.
      terminationGracePeriodSeconds: 300
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - { topologyKey: kubernetes.io/hostname, labelSelector: { matchLabels: { app: millrace } } }
      containers:
        - name: millrace
          image: registry.example/millrace:0.1.0
          args: [serve, --config, /etc/millrace/$(POD).toml]
          env:
            - { name: POD, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: MILLRACE_TOKEN_FILE, value: /etc/millrace-token/token }
          ports:
            - { name: kafka, containerPort: 9092 }
            - { name: http, containerPort: 8092 }
            - { name: nodes, containerPort: 9192 }
          # A pod is ready while all its replicas are in sync. Updates and evictions wait for that before they stop the next pod.
          readinessProbe: { httpGet: { path: /in-sync, port: http }, periodSeconds: 5 }
          livenessProbe: { httpGet: { path: /health, port: http }, timeoutSeconds: 10, failureThreshold: 6 }
          resources:
            requests: { cpu: "1", memory: 2Gi }
            limits: { memory: 4Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/millrace }
            - { name: config, mountPath: /etc/millrace }
            - { name: token, mountPath: /etc/millrace-token }
      volumes:
        - { name: config, configMap: { name: nodes } }
        - { name: token, secret: { secretName: token } }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: 100Gi } }
