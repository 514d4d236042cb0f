# An example for three nodes: `prometheus --config.file=prometheus.yml`.
global:
  # The alert on shards without a leader looks back 10 seconds.
  scrape_interval: 5s
  evaluation_interval: 5s
rule_files: [alerts.yml]
scrape_configs:
  - job_name: meridian
    static_configs:
      # Addresses of --http.
      - targets: ["10.0.0.1:8080", "10.0.0.2:8080", "10.0.0.3:8080"]
        # The alerts on facts of a cluster fire once for each value of this label.
        labels: {cluster: main}
