# Scrapes three nodes that run with --http-listen.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: dolomedes
    static_configs:
      - targets: ["node1.example:7080", "node2.example:7080", "node3.example:7080"]
