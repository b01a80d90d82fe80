# Scrapes the processes of ../compose.yaml, and the publisher for the WAL that its slots keep.
global:
  scrape_interval: 5s
  evaluation_interval: 5s

rule_files: [alerts.yaml]

scrape_configs:
  - job_name: walbraid
    static_configs:
      - targets: ["producer:9464", "exporter:9464", "status:9464"]
    dns_sd_configs:
      - {names: [consumer], type: A, port: 9464, refresh_interval: 5s}
  - job_name: publisher
    static_configs:
      - targets: ["publisher-metrics:9187"]
