# One node. Clients connect to localhost:9092 from this machine, and to millrace:29092 from other containers.
#
#   MILLRACE_TOKEN=$(openssl rand -hex 32) docker compose up
services:
  millrace:
    image: ${MILLRACE_IMAGE:-millrace:0.1.0}
    pull_policy: never
    command: [serve]
    environment:
      MILLRACE_DATA_DIR: /var/lib/millrace
      MILLRACE_HTTP: 0.0.0.0:8092
      MILLRACE_HTTP_TOKEN_FILE: /run/secrets/token
      MILLRACE_TOKEN_FILE: /run/secrets/token # for `docker compose exec millrace /millrace status`
      MILLRACE_CONFIG_LISTENERS: INSIDE://:29092,OUTSIDE://:9092
      MILLRACE_CONFIG_ADVERTISED_LISTENERS: INSIDE://millrace:29092,OUTSIDE://localhost:9092
      MILLRACE_CONFIG_LISTENER_SECURITY_PROTOCOL_MAP: INSIDE:PLAINTEXT,OUTSIDE:PLAINTEXT
    ports: ["127.0.0.1:9092:9092", "127.0.0.1:8092:8092"]
    secrets: [token]
    volumes: ["data:/var/lib/millrace"]
    healthcheck: { test: [CMD, /millrace, status], interval: 5s }
    stop_grace_period: 5m
secrets:
  token: { environment: MILLRACE_TOKEN }
volumes:
  data:
