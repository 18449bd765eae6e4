# docs/containers.md has an example. Needed: an image, the keys, and one of tls.auto, tls.secretName and insecure.

image:
  # Built from the Dockerfile, and pushed to a registry of yours.
  repository: ""
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# 1, or 3 and more. Each pod is a machine of the cluster, and has a node of its own.
pods: 3

# Each pod has a volume claim and a peer for each disk. Kubernetes does not let these change after the installation.
disks:
  count: 1
  size: 100Gi
  storageClass: ""
  # A claim of yours in place of a new one, for a single pod with one disk; such a release cannot grow.
  existingClaim: ""

# A Secret with the entries cluster-key (64 hex digits), root-access-key and root-secret-key. It is mounted at /secrets.
existingSecret: ""
# Or the same as values. To replace the cluster key or the root key, see docs/replace-keys.md.
clusterKey: ""
rootAccessKey: ""
rootSecretKey: ""

tls:
  # Certificates of the cluster's own authority.
  auto: false
  # A Secret of the type kubernetes.io/tls.
  secretName: ""
# Plain HTTP for clients. Pods encrypt what they send each other in any case.
insecure: false

# The tables of the file of `atoll apply`. The `secret` of a key or provider and a user's `password` can stand here, unless
# there is an existingSecret; then name its entry, as in `secret-file: /secrets/loki`. A policy's `text` can be YAML.
tenants: {}
policies: {}
groups: {}
users: {}
providers: {}
buckets: {}
keys: {}

# Further options of `atoll serve`, as in ATOLL_LOG_LEVEL: debug. A value can also be {secretKeyRef: {name: ..., key: ...}}.
# ATOLL_CODE: auto founds the cluster with an erasure code.
# ATOLL_ENCRYPTION_KEY_FILE: /secrets/master-key turns on encryption, which programs that ask for AES256 need. Add that
# entry (64 hex digits) to the existingSecret, and keep a copy: objects are lost without it. docs/containers.md has the costs.
env: {}

# How long a pod may delay its stop, while the cluster would lose a majority without it.
stopWaitSeconds: 600

service:
  type: ClusterIP
  annotations: {}

ingress:
  enabled: false
  className: ""
  annotations: {}
  s3Host: ""
  # The HTTP API and the page.
  apiHost: ""
  secretName: ""

serviceMonitor:
  enabled: false
  labels: {}
  # Added to the endpoint: interval, tlsConfig, or an authorization in place of the root key.
  endpoint: {}

clusterDomain: cluster.local
# false lets pods share a node, for a trial: the loss of that node can then lose data.
antiAffinity: true
# A pod needs at least 150 MB, and 200 MB for each disk, so raise this with disks.count. Buffers and caches adapt to a limit.
resources:
  requests: {cpu: 100m, memory: 512Mi}
nodeSelector: {}
tolerations: []
# Added to the rule of antiAffinity.
affinity: {}
topologySpreadConstraints: []
priorityClassName: ""
serviceAccountName: ""
podLabels: {}
podAnnotations: {}
# For files that the tables or `env` name, such as a provider's ca-file or a master key.
extraVolumes: []
extraVolumeMounts: []
# Entries can be removed with null, where the platform chooses the user.
podSecurityContext:
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
