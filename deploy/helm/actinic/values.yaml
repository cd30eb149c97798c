# The image of deploy/Dockerfile, or one on top of it.
image: actinic:0.1.0
imagePullSecrets: []

# The output of `actinic token --new`. If it is empty, the first install generates a token, and upgrades keep it.
token: ""
# The old token, during a rotation.
previousToken: ""
# Instead of both: your own Secret with the key `token`, and `previousToken` during a rotation. Set this or `token` for tools that
# use `helm template`, since they cannot read the generated token.
tokenSecret: ""

# Listeners accept IPv4 and IPv6. Use 0.0.0.0 on kernels without IPv6.
anyAddress: "[::]"
clusterDomain: cluster.local

# For all pods. `heads`, `web` and each worker group can override these keys, and `image`.
pods:
  # How long a node drains after SIGTERM.
  graceSeconds: 60
  memory: 2Gi
  # Further arguments of `actinic start`.
  args: []
  env: []
  annotations: {}
  nodeSelector: {}
  tolerations: []
  # An existing service account, such as one with access to a cloud's storage. The autoscaler has its own.
  serviceAccount: ""

# They hold the control store, and run submitted drivers, but no tasks.
heads:
  replicas: 3
  # The shards of a new control store. A restore can change the number.
  shards: 1
  cpus: 1
  storage: 10Gi
  storageClass: ""

# For `actinic job submit --address`.
service:
  type: ClusterIP
  annotations: {}

# Each group has either `replicas` or `autoscale`:
#   small: { replicas: 2, cpus: 4, memory: 8Gi }
#   gpu: { autoscale: { min: 0, max: 4 }, cpus: 8, gpus: 1, memory: 32Gi, resources: { licence: 1 }, labels: { zone: a } }
workers: {}

autoscaler:
  idleSeconds: 60
  # A pod that has not joined by then is deleted. Raise it for large images, and for machines that start on demand.
  startSeconds: 300

# Your program as a driver, with a node beside it. Without a command, there is no web service.
web:
  command: []
  replicas: 2
  cpus: 1
  port: 8080
  readyPath: /ready
  serviceType: ClusterIP

networkPolicy:
  enabled: true
  # The peers that may reach port 7000 of the heads, which requires TLS and the token. An empty list allows all.
  submitFrom: []
  # The peers that may reach /metrics and the dashboard, such as Prometheus. An empty list allows all.
  httpFrom:
    - namespaceSelector: {}
      podSelector:
        matchLabels: { actinic-client: "true" }
