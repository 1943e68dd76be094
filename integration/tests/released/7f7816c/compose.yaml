# A Compose project. `make.sh` applies it in two versions.
name: blog
services:
  app:
    image: smr-examples/busybox:1
    command: [httpd, -f, -p, "8000"]
    stop_signal: SIGKILL
    environment: {VERSION: "${VERSION}"}
    depends_on: [db]
    ports: ["18000:8000"]
    configs: [greeting]
    x-jobs: [{name: cleanup, cron: "@yearly", command: ["true"]}]
    deploy: {replicas: 1}
  db:
    image: smr-examples/busybox:1
    command: [sleep, "3600"]
    stop_signal: SIGKILL
    volumes: ["data:/data"]
    x-backup: {to: shop/offsite}
volumes:
  data:
configs:
  greeting: {content: "version ${VERSION}"}
