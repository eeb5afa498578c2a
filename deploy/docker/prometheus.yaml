global:
  scrape_interval: 15s
  evaluation_interval: 15s
rule_files: [alerts.yaml]
scrape_configs:
  - job_name: evenkeel
    scheme: https
    tls_config:
      ca_file: /monitoring/ca.pem
    authorization:
      credentials_file: /monitoring/token
    static_configs:
      - targets: ["node-1:8001", "node-2:8001", "node-3:8001"]
