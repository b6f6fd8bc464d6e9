# Three nodes that are both brokers and controllers: docker compose -f tools/dist/image/compose.yaml up
# Programs on the host connect to localhost:29092, and other containers to node-1:19092. The first start needs all three nodes.
x-settings: &settings
  KAFKA_PROCESS_ROLES: broker,controller
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@node-1:9093,2@node-2:9093,3@node-3:9093
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_LISTENERS: HOST://:9092,PLAINTEXT://:19092,CONTROLLER://:9093
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: HOST:PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
  KAFKA_DEFAULT_REPLICATION_FACTOR: 3
  KAFKA_MIN_INSYNC_REPLICAS: 2
x-node: &node
  image: millrace
  healthcheck:
    test: wget -q -O - http://127.0.0.1:9644/readyz
services:
  node-1:
    <<: *node
    hostname: node-1
    ports: ["127.0.0.1:29092:9092"]
    volumes: ["data-1:/var/lib/kafka/data"]
    environment:
      <<: *settings
      KAFKA_NODE_ID: 1
      KAFKA_ADVERTISED_LISTENERS: HOST://localhost:29092,PLAINTEXT://node-1:19092
  node-2:
    <<: *node
    hostname: node-2
    ports: ["127.0.0.1:39092:9092"]
    volumes: ["data-2:/var/lib/kafka/data"]
    environment:
      <<: *settings
      KAFKA_NODE_ID: 2
      KAFKA_ADVERTISED_LISTENERS: HOST://localhost:39092,PLAINTEXT://node-2:19092
  node-3:
    <<: *node
    hostname: node-3
    ports: ["127.0.0.1:49092:9092"]
    volumes: ["data-3:/var/lib/kafka/data"]
    environment:
      <<: *settings
      KAFKA_NODE_ID: 3
      KAFKA_ADVERTISED_LISTENERS: HOST://localhost:49092,PLAINTEXT://node-3:19092
volumes:
  data-1:
  data-2:
  data-3:
