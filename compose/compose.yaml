# The whole pipeline in containers: two PostgreSQL servers, Kafka, a Schema Registry, the producer,
# two consumers that share four partitions, an exporter, and the demo's shop with its rows and load.
# README.md has the commands and the addresses.

x-postgres: &postgres
  image: postgres:18
  environment:
    POSTGRES_PASSWORD: walbraid
  command:
    - postgres
    - -c
    - wal_level=logical
    - -c
    - track_commit_timestamp=on
  healthcheck:
    # By TCP: while the image initializes, the server listens on its socket only.
    test: ["CMD", "pg_isready", "--host", "127.0.0.1", "--username", "postgres"]
    interval: 4s
    timeout: 5s
    retries: 60

x-walbraid: &walbraid
  image: ${WALBRAID_IMAGE:-walbraid-sample}
  build:
    context: ..
    dockerfile: compose/Dockerfile
    network: host
    args:
      # The sample runs no pg_dump, so it needs only Debian's packages.
      POSTGRES_VERSIONS: "15"
  volumes:
    - ./walbraid.toml:/walbraid.toml:ro

x-process: &process
  <<: *walbraid
  restart: on-failure
  healthcheck:
    test:
      - CMD
      - bash
      - -c
      - exec 3<>/dev/tcp/127.0.0.1/9464; printf 'GET /health HTTP/1.0\r\n\r\n' >&3; grep -q '200 OK' <&3
    interval: 4s
    timeout: 5s
    retries: 60

services:
  publisher:
    <<: *postgres
  subscriber:
    <<: *postgres

  kafka:
    image: apache/kafka:4.4.0
    environment:
      KAFKA_NODE_ID: 1
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@localhost:9093
      KAFKA_LISTENERS: PLAINTEXT://:9092,CONTROLLER://:9093
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://kafka:9092
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
      KAFKA_AUTO_CREATE_TOPICS_ENABLE: "false"
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 1
      KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: 1
      KAFKA_TRANSACTION_STATE_LOG_MIN_ISR: 1
      KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: 0
      KAFKA_HEAP_OPTS: -Xmx512m
    healthcheck:
      test: ["CMD", "bash", "-c", "</dev/tcp/localhost/9092"]
      interval: 4s
      timeout: 5s
      retries: 60

  registry:
    image: apicurio/apicurio-registry:3.3.3
    environment:
      # The schemas live in Kafka, so that their ids outlive the container.
      APICURIO_STORAGE_KIND: kafkasql
      APICURIO_KAFKASQL_BOOTSTRAP_SERVERS: kafka:9092
    depends_on:
      kafka:
        condition: service_healthy
    healthcheck:
      test: ["CMD", "curl", "--fail", "--silent", "http://localhost:9000/health/ready"]
      interval: 4s
      timeout: 5s
      retries: 60

  # Creates the tables, with rows on the publisher only. This and setup are safe to run again.
  shop:
    <<: *walbraid
    command: ["demo", "--config", "/walbraid.toml", "--only", "stock"]
    depends_on:
      publisher:
        condition: service_healthy
      subscriber:
        condition: service_healthy
  setup:
    <<: *walbraid
    command: ["setup", "--config", "/walbraid.toml"]
    depends_on:
      shop:
        condition: service_completed_successfully
      kafka:
        condition: service_healthy
      registry:
        condition: service_healthy

  producer:
    <<: *process
    command: ["produce", "--config", "/walbraid.toml"]
    depends_on:
      setup:
        condition: service_completed_successfully
  consumer:
    <<: *process
    command: ["consume", "--config", "/walbraid.toml"]
    deploy:
      replicas: 2
    depends_on:
      setup:
        condition: service_completed_successfully
  # Writes the topics shop.<schema>.<table> in Debezium's format.
  exporter:
    <<: *process
    command: ["export", "--config", "/walbraid.toml"]
    depends_on:
      setup:
        condition: service_completed_successfully
  # The page of the whole stream. It stays up when the processes above stop.
  status:
    <<: *process
    command: ["status", "--config", "/walbraid.toml", "--listen", "0.0.0.0:9464"]
    ports: ["127.0.0.1:9465:9464"]
    depends_on:
      setup:
        condition: service_completed_successfully

  # Runs for an hour, compares both servers, and starts again.
  load:
    <<: *walbraid
    command: ["demo", "--config", "/walbraid.toml", "--only", "load", "--rate=10", "--seconds=3600"]
    restart: unless-stopped
    stop_signal: SIGKILL
    depends_on:
      producer:
        condition: service_healthy

  prometheus:
    profiles: [monitoring]
    image: prom/prometheus:v3.15.0
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - ./monitoring/prometheus.yaml:/etc/prometheus/prometheus.yml:ro
      - ./monitoring/alerts.yaml:/etc/prometheus/alerts.yaml:ro
  grafana:
    profiles: [monitoring]
    image: grafana/grafana:13.1.0
    ports: ["127.0.0.1:3000:3000"]
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
    volumes:
      - ./monitoring/datasource.yaml:/etc/grafana/provisioning/datasources/walbraid.yaml:ro
      - ./monitoring/dashboards.yaml:/etc/grafana/provisioning/dashboards/walbraid.yaml:ro
      - ./monitoring/dashboard.json:/etc/grafana/dashboards/walbraid.json:ro
  # What the publisher's slots keep.
  publisher-metrics:
    profiles: [monitoring]
    image: prometheuscommunity/postgres-exporter:v0.20.1
    environment:
      DATA_SOURCE_NAME: postgres://postgres:walbraid@publisher/postgres?sslmode=disable
