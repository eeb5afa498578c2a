# Scrapes a cluster that has TLS and authentication. See docs/operations/monitoring.md.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  # Use one job for each cluster, with a name that starts with `evenkeel`.
  - job_name: evenkeel
    # Without TLS, remove `scheme` and `tls_config`.
    scheme: https
    tls_config:
      ca_file: /etc/prometheus/evenkeel/ca.pem
    # The file holds an API key with the `monitor` permission. Without authentication, remove this.
    authorization:
      credentials_file: /etc/prometheus/evenkeel/token
    static_configs:
      # The `listen.http` address of each node. The node's certificate must have this host.
      - targets: ["10.0.0.1:8001", "10.0.0.2:8001", "10.0.0.3:8001"]
