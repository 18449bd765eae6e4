# An example: Prometheus scrapes three peers, and judges what it gets by the rules beside this file.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yaml

scrape_configs:
  - job_name: atoll
    metrics_path: /metrics
    # One line, ACCESS:SECRET: `atoll key root --show DIR -o name` prints it. Not needed with --metrics-public.
    authorization:
      type: Bearer
      credentials_file: atoll.key
    # `--tls auto` leaves the authority's certificate in ca.pem of every data directory (docs/security.md).
    # For peers without TLS, delete these three lines. The key then crosses the network in clear.
    scheme: https
    tls_config:
      ca_file: ca.pem
    static_configs:
      - targets:
          - 10.0.0.1:7401
          - 10.0.0.2:7401
          - 10.0.0.3:7401
