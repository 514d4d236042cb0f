# docs/operate/kubernetes.md explains how to grow, shrink and upgrade a cluster.
# To keep a default, leave its key out of your values. A key without a value removes the default.

# A smaller number decommissions the last nodes before their pods go.
nodes: 3

image:
  # What deploy/oci/build has made, in a registry that the machines reach.
  repository: meridian
  # The default is the chart's version.
  tag: ""
  # As in [{name: registry}].
  pullSecrets: []

# The zones in which the nodes may run; all if there are none here. Nodes spread evenly over them.
zones: []
nodeSelector: {}
tolerations: []

storage:
  # Kubernetes lets no upgrade change these two.
  size: 100Gi
  # Empty for the default class, or "-" for volumes without a class.
  className: ""

resources:
  requests: {cpu: "2", memory: 4Gi}
  limits: {memory: 4Gi}

# Without one of these two, the chart makes an authority, once.
tls:
  # A secret with ca.crt, node.crt and node.key. For `backups` it also needs client.root.crt and client.root.key.
  existingSecret: ""
  # An issuer of cert-manager, as in {name: meridian, kind: Issuer}. It must sign for this cluster alone.
  issuerRef: {}
  # Further names and IP addresses by which clients reach the cluster.
  extraNames: []

setup:
  # Off, you run `meridian init` yourself, and decommission nodes before you lower their number.
  enabled: true
  # Further flags of `meridian init`, such as --isolation=read-committed.
  initArgs: []

backups:
  # The cluster's backups go here, such as s3://bucket/path. Empty for none.
  location: ""
  every: 1 day
  # Empty keeps all.
  keep: 30 days
  # A secret whose keys are the store's variables, such as AWS_ACCESS_KEY_ID.
  credentialsSecret: ""

prometheus:
  # A PodMonitor and the alerts, for the Prometheus operator.
  enabled: false
  # The labels by which your Prometheus selects them.
  labels: {}

service:
  type: ClusterIP
  annotations: {}

# "[::]" where pods have only IPv6.
listenHost: 0.0.0.0
# An existing account, such as one with a cloud's identity for backups.
serviceAccountName: ""
# Further flags and variables of `meridian start`. Helm 4 refuses a variable that the chart sets too, so give a zone or a
# region as a flag.
extraArgs: []
extraEnv: []
