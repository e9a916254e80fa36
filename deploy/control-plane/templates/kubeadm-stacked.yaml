etcd:
  local:
    imageRepository: "@image_repository"
    imageTag: "@image_tag"
    extraArgs:
      # Probes and metrics only, for HAProxy and Prometheus.
      - { name: listen-metrics-urls, value: "http://0.0.0.0:2381" }
      # The masters share one network, so a dead leader may be noticed sooner.
      - { name: election-timeout, value: "700" }
      - { name: heartbeat-interval, value: "70" }
