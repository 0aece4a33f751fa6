# broker/docs/operating/kubernetes.md says how to install and operate a cluster. Below, NAME is the name of the release,
# followed by "-millrace" unless it contains that word.
#
# The chart reads nothing from Kubernetes and generates no secret, so the same values always give the same objects. Its
# pods have no rights in Kubernetes, run under any user id as on OpenShift, and meet the security level "restricted".
# For machines with x86-64 and with ARM64, give oci/make-image both binaries, as amd64/millrace,arm64/millrace.

image:
  repository: registry.example/millrace
  tag: "" # by default, the appVersion of the chart
  digest: "" # such as sha256:…, which takes the place of the tag
  pullPolicy: IfNotPresent
  pullSecrets: [] # the names of Secrets

# The number of nodes. An upgrade to fewer drains the last ones first.
replicas: 3
# This many of the first nodes elect the controller: 1, 3 or 5. A smaller cluster has as many as fit.
voters: 3
# The node ids of the first pods, if they are not 0, 1, 2. Further pods count on from the highest. A volume keeps its id.
# To take over the claims of the former manifest millrace.yaml, delete its objects except for the namespace, and install
# the chart there as millrace, with nodeIds: [1, 2, 3] and tokenSecret: token.
nodeIds: []
# The Secret whose key "token" gives all rights on the HTTP port. You create it. By default, it is NAME-token.
tokenSecret: ""
# With `login` and without `tls`, the nodes prove a secret to each other: the key "secret" of this Secret, or else the token.
clusterSecret: ""

# Kubernetes refuses to change these later.
storage:
  size: 100Gi
  className: "" # by default, that of the Kubernetes cluster

# Keys and tables of the node file (broker/docs/reference/node-file.md). A change restarts one node after the other.
# The files are in a ConfigMap, so the chart refuses a password here and in `bucket`.
#   node:
#     plugins: { state-budget: 256MiB }
#     config: { log.retention.hours: 24 }
node: {}

# TLS on all ports. The certificate must permit server and client authentication, and have the names
# *.NAME-nodes.NAMESPACE.svc.cluster.local and NAME.NAMESPACE.svc.cluster.local.
tls:
  secret: "" # a Secret with tls.crt, tls.key and ca.crt
  authoritySecret: "" # another Secret from which ca.crt is taken
  issuerRef: {} # lets cert-manager fill the Secret, as in { kind: ClusterIssuer, name: internal }

# How clients log in: password, oidc or certificate. With an empty list, everybody may do everything.
login: []

# Users, with the keys of [user] in an access file (broker/docs/security/users.md). A user that leaves this list, or
# whose file leaves `files` or `filesFrom`, is removed.
#   users:
#     shop:
#       passwordSecret: { name: shop, key: password }
#       produce: [orders]
users: {}

# Topic, connector, schema and access files by their names. Each installation and each upgrade applies them.
#   files:
#     orders.toml: |
#       [topic]
#       name = "orders"
#       partitions = 6
files: {}
# The names of your own ConfigMaps with such files. A change of this list restarts one node after the other.
filesFrom: []
# The names of Secrets that the nodes get in /etc/millrace/secrets/SECRET, for ${file:PATH} in files and in `node`.
secrets: []

# The table [bucket] of the node file, with two more keys. Others, such as region and endpoint, are passed on.
# For the identity of the pods, set workload-identity: true and serviceAccount.annotations in place of the credentials.
bucket:
  url: ""
  keySecret: "" # a Secret whose key "key" encrypts the metadata in the bucket: openssl rand -base64 32
  credentialsSecret: "" # a Secret with variables such as AWS_ACCESS_KEY_ID

# With a command, such as [restore, --take-over], no node runs. A Job runs it with the volume and the node file of one pod.
offline:
  command: []
  pod: 0

# A second listener for clients outside of Kubernetes, with one Service for each node. It needs `tls` and `login`.
external:
  type: "" # LoadBalancer, NodePort, or ClusterIP behind a gateway of your own
  host: "" # the name to which clients connect. {index} stands for the number of the pod, as in kafka-{index}.example.com
  hosts: [] # or one name or address for each pod
  port: 9094 # of LoadBalancer and ClusterIP
  firstNodePort: 31090 # of NodePort. Each pod has the next one
  tlsSecret: "" # a Secret with tls.crt and tls.key, if this listener has its own certificate
  sourceRanges: [] # the networks that a LoadBalancer admits
  trafficPolicy: "" # Cluster or Local
  annotations: {} # of the Services. Their values can have {index} and {host}

# The label or annotation of the pod that has its rack. Kubernetes 1.35 copies this one from the machine. "" sets no rack.
# Kubernetes 1.34 needs the feature gate PodTopologyLabelsAdmission.
rackFrom: metadata.labels['topology.kubernetes.io/zone']
# Whether the pods are on different machines, and spread evenly over zones: required, preferred or ignored.
spread:
  machines: required
  zones: preferred

# The longest time for which a pod delays its stop while the cluster cannot do without it. Without a controller, it
# waits 30 seconds.
stopWaitSeconds: 600
disruptionBudget:
  enabled: true
  maxUnavailable: 1
networkPolicy:
  enabled: true # only the nodes can then connect to the port between nodes
  clients: [] # the peers that may use the ports 9092 and 8092. By default, the pods of this namespace may

monitoring:
  labels: {} # by which the Prometheus Operator selects the first two
  podMonitor:
    enabled: false
    interval: 30s
    namespace: "" # that of Prometheus, if it is another one. The network policy admits it to the port 8092
    userSecret: "" # a Secret with the username and password of a user. By default, Prometheus gets the token, with all rights
  alerts:
    enabled: false # a PrometheusRule. It covers all clusters, so enable it in one release
  dashboard:
    enabled: false # a ConfigMap for Grafana's sidecar
    labels: { grafana_dashboard: "1" }

# The Jobs that scale the cluster, remove users, set the passwords and apply the files.
jobs:
  allowRemoval: false # lets an apply destroy or expose data by what its files leave out. Set it for one upgrade
  schedule: "" # also sets the passwords and applies the files at these times, as in "*/10 * * * *"
  waitSeconds: 600 # the time for which scaling waits for a node that does not run
  resources:
    requests: { cpu: 50m, memory: 64Mi }
    limits: { memory: 512Mi }
  env: []
  podLabels: {}
  podAnnotations: {}

# broker/docs/operating/install.md has the sums. With this limit, a node can use all its default budgets.
resources:
  requests: { cpu: "1", memory: 2Gi }
  limits: { memory: 5Gi }

serviceAccount:
  create: true
  name: "" # by default, NAME
  annotations: {} # such as those of a workload identity
  mountToken: false

podSecurityContext:
  runAsNonRoot: true
  fsGroup: 65532 # left out on OpenShift, which chooses the ids
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }

fullnameOverride: "" # takes the place of NAME
clusterDomain: cluster.local
listenAddress: 0.0.0.0 # "::" in a cluster with IPv6

# These are passed on to the pods of the nodes. The Jobs get nodeSelector and tolerations, too.
env: []
envFrom: []
volumes: []
volumeMounts: []
podLabels: {}
podAnnotations: {}
nodeSelector: {}
tolerations: []
nodeAffinity: {}
priorityClassName: ""
