# A cluster of three nodes. Clients connect to localhost:9092 from this machine, and to node-1:29092 from other containers.
#
#   MILLRACE_TOKEN=$(openssl rand -hex 32) docker compose up
x-node: &node
  image: ${MILLRACE_IMAGE:-millrace:0.1.0}
  pull_policy: never
  command: [serve]
  secrets: [token]
  healthcheck: { test: [CMD, /millrace, status], interval: 5s }
  stop_grace_period: 5m
x-settings: &settings
  MILLRACE_DATA_DIR: /var/lib/millrace
  MILLRACE_HTTP: 0.0.0.0:8092
  MILLRACE_HTTP_TOKEN_FILE: /run/secrets/token
  MILLRACE_TOKEN_FILE: /run/secrets/token # for `docker compose exec node-1 /millrace cluster status`
  MILLRACE_CLUSTER_LISTEN: 0.0.0.0:9192
  MILLRACE_CLUSTER_SEEDS: node-1:9192,node-2:9192,node-3:9192
  MILLRACE_CONFIG_LISTENERS: INSIDE://:29092,OUTSIDE://:9092
  MILLRACE_CONFIG_LISTENER_SECURITY_PROTOCOL_MAP: INSIDE:PLAINTEXT,OUTSIDE:PLAINTEXT
  MILLRACE_CONFIG_DEFAULT_REPLICATION_FACTOR: 3
  MILLRACE_CONFIG_MIN_INSYNC_REPLICAS: 2
services:
  node-1:
    <<: *node
    environment:
      <<: *settings
      MILLRACE_NODE_ID: 1
      MILLRACE_CLUSTER_ADVERTISED: node-1:9192
      MILLRACE_CONFIG_ADVERTISED_LISTENERS: INSIDE://node-1:29092,OUTSIDE://localhost:9092
    ports: ["127.0.0.1:9092:9092", "127.0.0.1:8092:8092"]
    volumes: ["data-1:/var/lib/millrace"]
  node-2:
    <<: *node
    environment:
      <<: *settings
      MILLRACE_NODE_ID: 2
      MILLRACE_CLUSTER_ADVERTISED: node-2:9192
      MILLRACE_CONFIG_ADVERTISED_LISTENERS: INSIDE://node-2:29092,OUTSIDE://localhost:9093
    ports: ["127.0.0.1:9093:9092", "127.0.0.1:8093:8092"]
    volumes: ["data-2:/var/lib/millrace"]
  node-3:
    <<: *node
    environment:
      <<: *settings
      MILLRACE_NODE_ID: 3
      MILLRACE_CLUSTER_ADVERTISED: node-3:9192
      MILLRACE_CONFIG_ADVERTISED_LISTENERS: INSIDE://node-3:29092,OUTSIDE://localhost:9094
    ports: ["127.0.0.1:9094:9092", "127.0.0.1:8094:8092"]
    volumes: ["data-3:/var/lib/millrace"]
secrets:
  token: { environment: MILLRACE_TOKEN }
volumes:
  data-1:
  data-2:
  data-3:
