# The chart's values in the lab of scripts/kind-up.sh: five members find five machines, and tests may disturb.
faultInjection: { enabled: true }
tests: { disruptive: true }
tolerations: [{ key: node-role.kubernetes.io/control-plane, operator: Exists, effect: NoSchedule }]
image: { pullPolicy: Always }
podAntiAffinityPreset: hard
