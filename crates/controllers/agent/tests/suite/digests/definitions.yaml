# What digests.txt has the digests of. Definitions may be added, with their digests; none is ever changed.
kind: configuration
meta: {group: pin, name: settings}
spec: {data: {color: green, title: '(( upper "hello" ))'}}
---
kind: secret
meta: {group: pin, name: db}
spec: {data: {password: pinned-value}}
---
kind: resource
meta: {group: pin, name: pages}
spec:
  data:
    index.html: |
      The color is (( .color )), the password (( lookup "secret/pin/db:password" )).
    raw.txt: '(( .color ))'
---
kind: network
meta: {group: pin, name: back}
spec: {driver: bridge, ipv4addresspool: 10.77.0.0/24}
---
kind: network
meta: {group: elsewhere, name: other}
spec: {driver: bridge}
---
kind: volume
meta: {group: pin, name: data}
spec: {driver: local}
---
kind: containers
meta: {group: pin, name: plain}
spec: {image: web}
---
kind: containers
meta: {group: pin, name: two}
spec:
  image: web
  tag: "1"
  replicas: 2
  args: [httpd, -f, -p, "80", -h, /]
  envs: ["ME=(( .name ))", "INDEX=(( .index ))", "FQDN=(( .fqdn ))", "ALL=(( .headless ))", "NODE=(( .node ))"]
---
kind: containers
meta: {group: pin, name: by-digest}
spec:
  image: registry.example.com:5000/team/web
  tag: sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef
  network_mode: host
  privileged: true
---
# As most definitions are: variables, a secret, a file, a port, a network, volumes, limits.
kind: containers
meta:
  group: pin
  name: usual
  labels: {tier: front}
spec:
  image: web
  tag: "1"
  configuration: {greeting: "hello from (( .name ))"}
  configurations: [{group: pin, name: settings}]
  envs:
    - COLOR=(( .color ))
    - GREETING=(( .greeting ))
    - PASSWORD=(( lookup "secret/pin/db:password" ))
  resources:
    - {group: pin, name: pages, key: index.html, mountPoint: /www/index.html}
  ports:
    - {container: "80", host: "8080"}
  networks:
    - {group: pin, name: back}
  volumes:
    - {type: volume, name: data, mountPoint: /data}
  cpus: 0.5
  memory: 64MiB
---
kind: containers
meta: {group: pin, name: prepared}
spec:
  image: web
  tag: "1"
  volumes:
    - {type: volume, name: pin-data, mountPoint: /data}
initContainer:
  image: web
  tag: "2"
  entrypoint: [sh, -c, "echo ready to start"]
  envs: ["ME=(( .name ))"]
  volumes:
    - {type: volume, name: data, mountPoint: /data}
---
# Every field that a container is made from, none at its default.
kind: containers
meta:
  group: pin
  name: full
  labels: {tier: "(( .color ))", common: meta}
spec:
  image: registry.example.com/web
  tag: "8.0"
  envs: [A=1, "B=(( .color ))", "C="]
  entrypoint: [sh, -c]
  args: ["httpd && exec sleep 3600", "--", "x y"]
  workingDir: /srv
  user: "1000:1000"
  groupAdd: [audio, "44"]
  labels: {common: spec, own: "(( .name ))"}
  configurations: [{group: pin, name: settings}]
  ports:
    - {container: "80", host: "127.0.0.1:8081"}
    - {container: "443"}
    - {container: "53/udp", host: "5353"}
    - {container: "7000-7002", host: "7100-7102"}
    - {container: "9000/sctp", host: "0"}
  volumes:
    - {type: volume, name: data, mountPoint: /data, readOnly: true}
    - {type: volume, name: engine-s-own, mountPoint: /other}
    - {type: bind, hostPath: /etc/hostname, mountPoint: /host/name, readOnly: true}
    - {type: bind, hostPath: /srv/share, mountPoint: /share}
    - {type: tmpfs, mountPoint: /scratch}
  resources:
    - group: pin
      name: pages
      key: index.html
      mountPoint: /www/index.html
      permissions: {owner: 1000, group: 1001, permissions: 0640}
    - {group: pin, name: pages, key: raw.txt, mountPoint: /www/raw.txt, raw: true}
  networks:
    - {group: pin, name: back}
    - {name: other}
  dns: [192.0.2.53, 192.0.2.54]
  extraHosts: {db.example.com: 192.0.2.7, cache: 192.0.2.8}
  capabilities: [NET_ADMIN, SYS_TIME]
  cpus: 1.5
  memory: 256MiB
  memoryReservation: 128MiB
  stopSignal: SIGQUIT
  stopTimeout: 7s
  healthcheck: {command: [wget, -q, localhost], interval: 5s, timeout: 1500ms, startPeriod: 1m, retries: 4}
  sysctls: {net.core.somaxconn: "1024", net.ipv4.ip_unprivileged_port_start: "0"}
  ulimits: {nofile: "1024:4096", nproc: "512", memlock: "-1"}
  devices:
    - {host: /dev/null}
    - {host: /dev/zero, container: /dev/nothing, permissions: r}
  readOnly: true
  tmpfs: {/run: size=16m, /tmp: ""}
  init: true
  logging: {driver: json-file, options: {max-size: 10m, max-file: "3"}}
---
kind: containers
meta: {group: pin, name: alone}
spec: {image: web, tag: "1", network_mode: none, entrypoint: [sleep, "3600"]}
