# Uses each part of the chart.
workers:
  small: { replicas: 1, cpus: 2, labels: { size: small } }
  big: { autoscale: { min: 0, max: 2 }, cpus: 1, gpus: 1, resources: { licence: 1 }, labels: { size: big } }
autoscaler: { idleSeconds: 10 }
web: { command: [program, serve] }
# A dozen nodes of a slow build share the test's machine.
pods: { args: [--election-timeout, "3000", --lease, "40"] }
