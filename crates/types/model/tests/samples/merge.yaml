kind: containers
meta: {group: shop, name: web}
spec:
  image: nginx
  readiness:
    - &probe {tcp: 80, timeout: 5s}
  liveness:
    - <<: *probe
      interval: 3s
      timeout: 1s
initContainer:
  image: busybox
  args: ["true"]
