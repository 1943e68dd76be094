# Every kind of object, as people wrote them. `make.sh` applies this file last.
prefix: simplecontainer.io/v1
kind: configuration
meta:
  group: shop
  name: settings
  labels: {tier: front, owner: kim}
spec:
  data:
    color: green
    title: (( upper "hello" ))
---
kind: secret
meta: {group: shop, name: db}
spec:
  data:
    password: not-on-a-list
    umlauts: "grüße, 世界"
---
kind: resource
meta: {group: shop, name: pages}
spec:
  data:
    index.html: |
      The color is (( .color )), the password (( lookup "secret/shop/db:password" )).
    raw.txt: (( .color ))
---
kind: network
meta: {group: shop, name: back}
spec: {driver: bridge, ipv4addresspool: 10.77.99.0/24}
---
kind: volume
meta: {group: shop, name: data}
spec: {driver: local}
---
kind: containers
meta:
  group: shop
  name: web
  labels: {tier: front}
spec:
  image: smr-examples/busybox
  tag: "1"
  replicas: 2
  entrypoint: [sh, -c]
  args: ["exec sleep 3603"]
  stopSignal: SIGKILL
  configuration: {greeting: "hello from (( .name ))"}
  configurations: [{group: shop, name: settings}]
  envs:
    - COLOR=(( .color ))
    - PASSWORD=(( lookup "secret/shop/db:password" ))
  resources:
    - {group: shop, name: pages, key: index.html, mountPoint: /www/index.html, permissions: {owner: 7, permissions: 0640}}
  dependencies:
    - {group: shop, name: cache, timeout: 30s}
  readiness:
    - {name: is there, command: [test, -s, /www/index.html], timeout: 20s}
  liveness:
    - {name: still there, command: ["true"], timeout: 2s, interval: 1h, failures: 3}
  networks:
    - {group: shop, name: back}
  volumes:
    - {type: volume, name: data, mountPoint: /data}
    - {type: bind, hostPath: /etc/hostname, mountPoint: /host/name, readOnly: true}
    - {type: tmpfs, mountPoint: /scratch}
  cpus: 0.5
  memory: 64MiB
  update: {parallelism: 2}
---
kind: containers
meta: {group: shop, name: cache}
spec:
  image: smr-examples/busybox
  tag: "1"
  args: [sleep, "3600"]
  stopSignal: SIGKILL
initContainer:
  image: smr-examples/busybox
  tag: "1"
  entrypoint: [sh, -c, "echo ready to start"]
---
kind: containers
meta: {group: shop, name: held}
spec:
  image: smr-examples/busybox
  tag: "1"
  replicas: 2
  args: [sleep, "3601"]
  stopSignal: SIGKILL
  readiness:
    - {name: never, command: ["false"], timeout: 1h}
---
kind: containers
meta: {group: shop, name: job}
spec:
  image: smr-examples/busybox
  tag: "1"
  args: ["true"]
  restart: never
---
kind: custom
meta: {group: shop, name: note}
spec:
  anything: [1, two, {three: 3.5}]
---
prefix: traefik.io/v1
kind: custom
meta: {group: shop, name: route}
spec: {rule: "Host(`example.com`)"}
---
kind: gitops
meta: {group: shop, name: apps}
spec:
  repoURL: https://git.example.com/team/apps.git
  revision: main
  directoryPath: /
  automaticSync: true
  httpAuthRef: {group: shop, name: git}
---
kind: httpauth
meta: {group: shop, name: git}
spec: {username: robot, password: not-on-a-list-either}
---
kind: certkey
meta: {group: shop, name: deploy}
spec:
  privateKey: |
    -----BEGIN OPENSSH PRIVATE KEY-----
    bm90IGEga2V5
    -----END OPENSSH PRIVATE KEY-----
---
kind: backuptarget
meta: {group: shop, name: offsite}
spec: {url: /var/lib/smr/backups, password: nor-is-this-on-a-list}
