# Scrapes one dashboard, which reports the whole cluster. Write the token first: actinic token --http read > actinic-token
rule_files: [alerts.yml]
scrape_configs:
  - job_name: actinic
    scrape_interval: 15s
    authorization: { credentials_file: actinic-token }
    static_configs:
      - targets: ["127.0.0.1:8265"]
