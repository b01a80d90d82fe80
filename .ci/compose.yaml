# Additions of .ci/compose to the sample: a reader on the host can reach Kafka and the registry.
services:
  kafka:
    ports: ["127.0.0.1:${KAFKA_PORT}:9094"]
    environment:
      KAFKA_LISTENERS: PLAINTEXT://:9092,CONTROLLER://:9093,HOST://:9094
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://kafka:9092,HOST://127.0.0.1:${KAFKA_PORT}
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,HOST:PLAINTEXT
  registry:
    ports: ["127.0.0.1::8080"]
