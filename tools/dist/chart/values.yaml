# docs/start/kubernetes.md explains the choices.

imagePullSecrets: []
clusterDomain: cluster.local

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
  resources:
    requests: {cpu: 1, memory: 1Gi}
    limits: {memory: 1Gi}
  storage:
    size: 20Gi
    # The default is the cluster's default class.
    className: ""
  # A second volume for the write-ahead log (millrace.wal.dirs), with at least 256 MiB for each shard. Choose it at the installation.
  # walStorage: {size: 4Gi, className: ""}
  # RuntimeDefault denies io_uring, so the broker uses epoll. A Localhost profile can allow it.
  seccompProfile: {type: RuntimeDefault}
  # With OnDelete, you restart each pod yourself.
  updateStrategy: RollingUpdate
  # The pause between two pods of a rolling update, in which replicas catch up. A single node does not wait.
  minReadySeconds: 30
  terminationGracePeriodSeconds: 120
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []
  # The default prefers a different node for each pod.
  affinity: {}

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
  minReadySeconds: 30
  terminationGracePeriodSeconds: 60
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []
  affinity: {}

metrics:
  # Serves /metrics to other pods, and sets the prometheus.io annotations.
  enabled: true
  podMonitor:
    # Needs the Prometheus Operator.
    enabled: false
    labels: {}
    # Further fields of its endpoint, such as tlsConfig and basicAuth for an admin port with TLS or a login.
    endpoint: {}

# Only the listed peers of a NetworkPolicy may connect. By default, these are the pods
# of the release's namespace. An empty list admits no peer.
networkPolicy:
  enabled: true
  clients:
    - podSelector: {}
  metrics:
    - podSelector: {}
