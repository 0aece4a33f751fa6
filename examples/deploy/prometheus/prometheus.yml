global:
  scrape_interval: 15s
  evaluation_interval: 15s
rule_files: [alerts.yml]
scrape_configs:
  - job_name: millrace # for several clusters, one job each, with names that begin with "millrace"
    authorization: { credentials_file: token } # the token of the nodes
    # On a secured cluster, use these in its place. The user needs DESCRIBE on the cluster.
    # scheme: https
    # tls_config: { ca_file: ca.pem }
    # basic_auth: { username: prometheus, password_file: password }
    static_configs:
      - targets: ["node-1:8092", "node-2:8092", "node-3:8092"]
