# docs/start/kubernetes.md and docs/reference/chart.md explain the choices.

imagePullSecrets: []
clusterDomain: cluster.local
# The name of the brokers' objects, and the beginning of all others. Choose it at the installation: the volumes have it too.
fullnameOverride: ""
# For all objects and pods.
commonLabels: {}
commonAnnotations: {}

serviceAccount:
  # Brokers that have to ask the API server get an account anyway, unless `name` is that of an existing one.
  create: false
  name: ""
  annotations: {}
rbac:
  # Grants what externalAccess and rackAwareness need, if anything.
  create: true

broker:
  image:
    # Required. The image is not published: build it, and push it to your registry or load it into your nodes.
    repository: ""
    # The default is the chart's appVersion.
    tag: ""
    pullPolicy: IfNotPresent
  # More than one broker needs controllers.
  replicas: 1
  # Of clients and between brokers: PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL. It is also the name of the listener.
  securityProtocol: PLAINTEXT
  # Names of Secrets, whose keys become files in /etc/kafka/secrets. A setting reads one with ${dir:/etc/kafka/secrets:KEY}.
  secrets: []
  # Lines of server.properties (docs/reference/settings.md).
  settings:
    # Raise it together with the requested cores. The broker's own default would follow the size of the node.
    millrace.shards: 1
    millrace.memory.bytes: 536870912
    # A bucket turns tiered storage on. Its credentials belong in envFrom, or come with the service account.
    # rsm.config.storage.s3.bucket.name: records
  resources:
    requests: {cpu: 1, memory: 1Gi}
    limits: {memory: 1Gi}
  storage:
    size: 20Gi
    # The default is the cluster's default class.
    className: ""
  # A second volume for the write-ahead log (millrace.wal.dirs), with at least 256 MiB for each shard. Choose it at the installation.
  # walStorage: {size: 4Gi, className: ""}
  # RuntimeDefault usually denies io_uring, so the broker uses epoll. A Localhost profile can allow it.
  seccompProfile: {type: RuntimeDefault}
  # With OnDelete, you restart each pod yourself.
  updateStrategy: RollingUpdate
  # A pod is ready only while its replicas are in sync, and waits before it stops until the others can do without it.
  safeRestarts: true
  # The pause between two pods of a rolling update. A single node does not wait.
  minReadySeconds: 30
  # After this time, a pod stops although the others are not in sync.
  restartWaitSeconds: 600
  # It waits this long instead while it has the last in-sync replica of a partition.
  lastReplicaWaitSeconds: 86400
  # For the shutdown. The chart adds the waits.
  terminationGracePeriodSeconds: 120
  podDisruptionBudget: {enabled: true, maxUnavailable: 1}
  # Lines of the client.properties for provisioning and safeRestarts. The defaults are the credentials that brokers use with each other.
  clientSettings: {}
  # As in a container. KAFKA_* variables do not become settings here.
  env: []
  envFrom: []
  podLabels: {}
  podAnnotations: {}
  serviceAnnotations: {}
  # Replaces single fields. `auto` leaves runAsUser, runAsGroup or fsGroup to the platform, as OpenShift requires.
  podSecurityContext: {}
  priorityClassName: ""
  nodeSelector: {}
  tolerations: []
  # The default prefers a different node for each pod.
  affinity: {}
  # Without a labelSelector, a constraint selects the brokers. With rackAwareness, the default prefers a different rack for each pod.
  topologySpreadConstraints: []
  extraVolumes: []
  extraVolumeMounts: []
  initContainers: []
  sidecars: []

controller:
  # millrace, which runs broker.image, or kafka. The default is kafka if controller.image names an image or the installed controllers
  # are Kafka's, and otherwise millrace.
  kind: ""
  image:
    # Apache Kafka 4.1 to 4.4, with `java` in its PATH and Kafka's libraries in /opt/kafka/libs. The default is apache/kafka:4.3.1.
    repository: ""
    tag: ""
    pullPolicy: IfNotPresent
  # 0 for a single node, otherwise 1, 3 or 5. It cannot be changed after the installation.
  replicas: 0
  # The output of `kafka-storage random-uuid`. The default is derived from the namespace and the name of the release.
  clusterId: ""
  # Of the listener CONTROLLER, which brokers and the other controllers use.
  securityProtocol: PLAINTEXT
  secrets: []
  # Lines of controller.properties.
  settings: {}
  # For Kafka, half of the memory limit is Java's heap.
  resources:
    requests: {cpu: 250m, memory: 1Gi}
    limits: {memory: 1Gi}
  storage:
    size: 5Gi
    className: ""
  seccompProfile: {type: RuntimeDefault}
  updateStrategy: RollingUpdate
  # A pod is ready only while it is a voter and knows the leader, and waits before it stops until the others are a majority.
  safeRestarts: true
  minReadySeconds: 30
  restartWaitSeconds: 600
  terminationGracePeriodSeconds: 60
  podDisruptionBudget: {enabled: true, maxUnavailable: 1}
  clientSettings: {}
  env: []
  envFrom: []
  podLabels: {}
  podAnnotations: {}
  serviceAnnotations: {}
  podSecurityContext: {}
  priorityClassName: ""
  nodeSelector: {}
  tolerations: []
  affinity: {}
  topologySpreadConstraints: []
  extraVolumes: []
  extraVolumeMounts: []
  initContainers: []
  sidecars: []

# The listener EXTERNAL, with a Service for each broker.
externalAccess:
  enabled: false
  # LoadBalancer or NodePort.
  type: LoadBalancer
  # The default is broker.securityProtocol.
  securityProtocol: ""
  # Allows other protocols than SASL_SSL, and SSL with required client certificates.
  allowInsecure: false
  # The host that each broker advertises. The default is the address of its load balancer or its node.
  addresses: []
  # Instead, each broker advertises POD.DOMAIN.
  domain: ""
  # Instead, with NodePort, each broker advertises this address of its node: ExternalIP, ExternalDNS, InternalIP, InternalDNS or Hostname.
  nodeAddressType: ""
  # Of the load balancers.
  port: 9094
  # One for each broker. By default, Kubernetes chooses them.
  nodePorts: []
  # Of all Services, and a list with those of each.
  annotations: {}
  brokerAnnotations: []
  externalTrafficPolicy: ""
  loadBalancerClass: ""
  loadBalancerSourceRanges: []

# Sets broker.rack to a label of each broker's node.
rackAwareness:
  enabled: false
  topologyKey: topology.kubernetes.io/zone
  # `pod` reads the copy that Kubernetes 1.35 makes of the zone and the region. `node` needs a ClusterRole. The default is `pod` if possible.
  source: ""

tls:
  # Needs cert-manager 1.15 or newer. Listeners with TLS then need no ssl.* settings.
  certManager:
    enabled: false
    # {name: NAME, kind: ClusterIssuer}, for example. By default, the release gets an authority of its own.
    issuerRef: {}
    # A Secret whose ca.crt has the authorities that the nodes trust, such as an old and a new one. The default is that of the issuer.
    trustSecret: ""
    # Such as 2160h. The defaults are those of cert-manager.
    duration: ""
    renewBefore: ""
    # Further names of the brokers.
    dnsNames: []
    ipAddresses: []

# A Job creates and updates these after each installation and upgrade. It deletes nothing.
provisioning:
  # - {name: orders, partitions: 12, replicationFactor: 3, config: {retention.ms: 86400000}}
  topics: []
  # - {name: alice, mechanism: SCRAM-SHA-512, passwordSecret: {name: alice, key: password}}
  users: []
  # - {principal: "User:alice", type: allow, host: "*", operations: [Read], resource: {type: topic, name: orders, patternType: literal}}
  acls: []
  # Includes the wait for all brokers.
  activeDeadlineSeconds: 1800
  resources:
    requests: {cpu: 100m, memory: 64Mi}
    limits: {memory: 256Mi}
  podLabels: {}
  podAnnotations: {}

metrics:
  # Serves /metrics to other pods, and sets the prometheus.io annotations.
  enabled: true
  # A Secret with the username and the password that /metrics requires. With cert-manager, the port then uses TLS. The monitors follow.
  loginSecret: ""
  podMonitor:
    # Needs the Prometheus Operator.
    enabled: false
    labels: {}
    # Further fields of its endpoint, such as tlsConfig and basicAuth for an admin port with TLS or a login.
    endpoint: {}
  # The same through the Services.
  serviceMonitor:
    enabled: false
    labels: {}
    endpoint: {}
  # The alerts of docs/monitoring/alerts.yml. They cover all releases that a Prometheus reads, so enable them in one.
  prometheusRule:
    enabled: false
    labels: {}
    # Names of alerts to leave out.
    disabled: []

# Only the listed peers of a NetworkPolicy may connect. By default, these are the pods
# of the release's namespace. An empty list admits no peer.
networkPolicy:
  enabled: true
  clients:
    - podSelector: {}
  metrics:
    - podSelector: {}
