# docs/operating/cluster-kubernetes.md describes how to install and scale the cluster.

# The number of Raft groups. More than one requires `sharding`, and `sharedClaim` or `localUrl`.
groups: 1
# The number of servers in each group: 3, or 1 without fault tolerance. It cannot be changed later.
replicas: 3
# Enables sharding, which cannot be undone, and rebalances the shards whenever a group has joined.
sharding: false
# An existing ReadWriteMany PersistentVolumeClaim for archived rows and uploaded files (storage.local_url).
sharedClaim: ""
# A bucket instead of that claim, such as s3://bucket/prefix. It can be set only at installation. Pass its credentials as
# KALAMDB_STORAGE_LOCAL_CREDENTIALS in `env`, and its region or endpoint as storage.local_config in `settings`.
localUrl: ""

image: kalamdb:latest
imagePullPolicy: IfNotPresent
imagePullSecrets: []

# The server sizes its caches and budgets from the memory limit. There is no CPU limit, because throttling delays
# heartbeats and causes elections.
resources:
  requests: { cpu: "1", memory: 2Gi }
  limits: { memory: 2Gi }
nodeSelector: {}
tolerations: []

# The volume of each server. An empty class selects the default one.
volume:
  size: 20Gi
  storageClass: ""

# An existing Secret with the keys jwt-secret and root-password. If empty, the chart generates one.
existingSecret: ""

# Server settings by their full names, such as `logging.level: debug`. A change restarts the servers one at a time.
settings: {}
# Additional environment variables in the format of a container's `env`. Use them for secret settings.
env: []

# The chart creates an Ingress if `host` is set. It requires the addresses of the ingress controller in `settings`, such
# as `security.trusted_proxy_ranges: [10.42.7.0/24]`, because all clients would otherwise have the controller's address.
ingress:
  host: ""
  className: ""
  tlsSecret: ""
  annotations: {}
