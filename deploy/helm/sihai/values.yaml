# docs/deploy.md has the procedures. A changed value reaches a pod only when that pod is restarted.

# The name of the StatefulSet and the Service, and the beginning of all other names. By default the release's.
fullnameOverride: ""
clusterDomain: cluster.local

image:
  repository: sihai
  tag: local
  pullPolicy: ""
  # Names of Secrets.
  pullSecrets: []

# Before you lower this, remove the members of the last pods.
replicas: 3
# How many pods found the cluster. The others join them. Never change it afterwards.
initialMembers: 3
# Only for a recovery: the HOST:16379 of a survivor that isn't an initial member.
join: ""

# Further flags of `sihai serve`, such as {shards: 8, log-format: json}.
settings: {}
# Further entries of the nodes' `env`.
extraEnv: []

# Data may take about half of the memory limit. A CPU limit would delay heartbeats.
resources:
  requests: {cpu: "1", memory: 2Gi}
  limits: {memory: 2Gi}

# Lets data exceed memory (docs/larger-than-memory.md). A quarter of the memory limit suits most, such as 512Mi.
valueCache: ""

# Kubernetes refuses to change these in an existing StatefulSet.
storage:
  size: 10Gi
  className: ""

secrets:
  # The Secret with the keys `password` and `cluster-secret`. By default it has the StatefulSet's name.
  name: ""
  # The content of each key, if the chart is to create that Secret. Helm then stores them with the release, too.
  files: {}

zones:
  # Whether a pod stays pending unless the pods are spread evenly over three zones or more.
  required: false
  # The only zones to use.
  names: []
  # The machines' label that names their zone.
  label: topology.kubernetes.io/zone
  # Where a node reads that label:
  #   pod      from its pod, to which Kubernetes copies the default label from release 1.35 on
  #   machine  from the API, in an init container. That takes a ClusterRole which may get Nodes
  #   auto     `machine` if a value above is changed, or else `pod`
  source: auto

tls:
  # A Secret with tls.crt, tls.key and ca.crt. It turns TLS on for clients, peers and HTTP.
  secretName: ""
  # `optional` also accepts plain connections, while a running cluster moves to TLS.
  mode: required
  # Whether clients need a certificate.
  authClients: false

backup:
  # Either of these starts a continuous backup: s3://BUCKET/PREFIX, or a volume claim that is ReadWriteMany.
  url: ""
  claimName: ""
  # When empty, these stay as they were at this location, or are 6h and 7d.
  fullEvery: ""
  keep: ""
  # The key of the Secret that holds the encryption key. Without it, the backup isn't encrypted.
  keyFile: ""
  s3:
    endpoint: ""
    region: ""
    virtualHosted: false
    # Keys of the Secret: a file like ~/.aws/credentials, and the CAs of the server.
    credentialsFile: ""
    caFile: ""
    iamRole: false

disruptionBudget:
  enabled: true
  # 2 is safe only after CONFIG SET replication-factor 5.
  maxUnavailable: 1

monitoring:
  # This and `alerts` need the Prometheus Operator. `labels` are those by which your Prometheus selects them.
  podMonitor:
    enabled: false
    labels: {}
    # With tls.authClients: a Secret with Prometheus's tls.crt and tls.key.
    clientSecretName: ""
    # Further fields of the endpoint, such as `interval` or `basicAuth`.
    endpoint: {}
  # The rules cover all clusters of a Prometheus, so one release is enough. So it is for the dashboard.
  alerts:
    enabled: false
    labels: {}
  # A ConfigMap, for the sidecar of Grafana's chart.
  dashboard:
    enabled: false
    labels: {grafana_dashboard: "1"}

# Turn it off only for a trial: one machine's failure can then stop the cluster.
onePodPerMachine: true
nodeSelector: {}
tolerations: []
priorityClassName: ""
podAnnotations: {}
# An existing ServiceAccount for the nodes, such as one with an IAM role.
serviceAccountName: ""
