# docs/operations/kubernetes.md explains how the chart installs, upgrades and resizes a cluster.

image:
  # Push the image of `docker build` or `make dist` to your registry, and name it here.
  repository: kvnode
  # The default is the chart's appVersion. A digest (sha256:...) takes precedence.
  tag: ""
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Required: three or more values of the node label `topologyKey`. Each zone's pods run only on nodes with that value.
zones: []
topologyKey: topology.kubernetes.io/zone
# An upgrade that changes this number or `zones` also moves the data.
nodesPerZone: 1
# Allows a cluster that the loss of one zone stops. Without any zones, `nodesPerZone` pods run anywhere.
acceptZoneOutage: false

# After the loss of all volumes, the cluster id that the failed upgrade names. It permits an empty cluster in place of
# that one only, so it can stay set.
startEmpty: ""
# Makes a new cluster refuse clients until the restore Job, or `kvctl restore --finish`, has loaded its keys. It never
# closes a cluster that exists, so it can stay set too.
awaitRestore: false

# These cannot be changed after the installation.
ring:
  replicas: 3
  partitions: 256

# Further settings from `kvnode --help`, such as {storage-engine: fjall, log-format: json}.
settings: {}

# The manual explains how to grow the volumes of an installation.
persistence:
  size: 10Gi
  # The default is the cluster's default class. It needs volumeBindingMode: WaitForFirstConsumer.
  storageClass: ""

# A node sizes its cache and its request limits from the memory limit.
resources:
  requests: {cpu: 250m, memory: 1Gi}
  limits: {memory: 1Gi}

service:
  type: ClusterIP
  port: 8080
  annotations: {}
  loadBalancerSourceRanges: []

tls:
  # Further DNS names and IP addresses that clients connect to.
  extraHosts: []
  # Your own Secret with ca.crt, tls.crt and tls.key, instead of a generated one.
  existingSecret: ""
  certManager:
    enabled: false
    # An issuer that fills in ca.crt, such as {kind: ClusterIssuer, name: company-ca}.
    issuerRef: {}
    duration: 2160h
  # A Secret with tls.crt and tls.key from any CA, for the clients that ask for one of its DNS names.
  apiSecret: ""

gossip:
  # Your own Secret with the key `keyring`, instead of a generated one.
  existingSecret: ""

# Each token is generated into the Secret NAME-token-KEY, or read from the key `token` of its `existingSecret`.
# The chart adds `admin` and, if it needs them, `backup` and `metrics`.
# A replaced token stays valid for its `graceSeconds`: by default 86400 with an `existingSecret`, and otherwise 0.
#   shop: {role: write, prefix: shop/, rate: 100, pacing: true, expires: "2030-01-31"}
tokens: {}

networkPolicy:
  enabled: true
  # The NetworkPolicy peers that may reach the API port. The default is every pod of the namespace.
  clients:
    - podSelector: {}
  # The same for Prometheus.
  monitoring: []
  # Further egress rules for the nodes, which otherwise reach only each other and DNS.
  extraEgress: []

rollout:
  # How long the other nodes must be healthy before a pod is replaced.
  soakSeconds: 5
  # A Job fails after this long without progress. Copying data counts as progress.
  progressDeadlineSeconds: 900

# How long a stopping pod keeps serving, so that Services and load balancers drop it first.
shutdownDelaySeconds: 5
terminationGracePeriodSeconds: 60

# Opening a large store after a crash can take minutes.
startupProbe: {periodSeconds: 2, timeoutSeconds: 5, failureThreshold: 900}
readinessProbe: {periodSeconds: 2, timeoutSeconds: 5, failureThreshold: 2}
livenessProbe: {periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}

backup:
  enabled: false
  schedule: "17 2 * * *"
  timeZone: Etc/UTC
  # Set one of these: s3://BUCKET/PREFIX, or the name of a PersistentVolumeClaim.
  s3: ""
  existingClaim: ""
  keep: 14
  # The age at which the last backup is reported as overdue.
  warnAfter: 26h
  # Public age keys, and for restores a Secret with the private key under `identity`.
  encryptTo: []
  identitySecret: ""
  # A backup that hangs would block all later ones.
  activeDeadlineSeconds: 21600
  # Credentials for S3: variables, or annotations that give the service account a role.
  env: []
  envFrom: []
  serviceAccountAnnotations: {}

# Objects for the Prometheus Operator.
monitoring:
  podMonitor: false
  prometheusRule: false
  interval: 15s
  # The labels by which your Prometheus selects them.
  labels: {}

# For the nodes' pods.
podLabels: {}
podAnnotations: {}
extraEnv: []
# The default prefers a different machine for each pod.
affinity: {}

# For the pods of Jobs, the reconciler, backups and `helm test`.
jobs:
  podLabels: {}
  podAnnotations: {}
  resources:
    requests: {cpu: 50m, memory: 64Mi}
    limits: {memory: 512Mi}

# For all pods. Where the platform assigns ids, set the three ids to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
nodeSelector: {}
tolerations: []
priorityClassName: ""

# NAME, the start of every object's name. The default is the release's name. It cannot be changed later.
# Set it if this chart is a dependency, to a name that the application's objects do not have.
fullnameOverride: ""
commonLabels: {}
clusterDomain: cluster.local
