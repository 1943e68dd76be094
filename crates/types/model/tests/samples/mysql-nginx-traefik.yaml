---
# A database that others wait for, with lookups, files and a decoded secret.
prefix: simplecontainer.io/v1
kind: secret
meta:
  group: mysql
  name: mysql
spec:
  data:
    password: cGFzc3dvcmQ=
---
prefix: simplecontainers.io/v1
kind: configuration
meta: {group: mysql, name: config}
spec:
  data:
    fromConfigResource: testing
    port: 3306
    strict: yes
---
prefix: simplecontainer.io/v1
kind: resource
meta:
  group: mysql
  name: files
spec:
  data:
    my.cnf: |
      [mysqld]
      bind-address = 0.0.0.0
    secret.config.file: |-
      password=(( lookup "secret/mysql/mysql:password" | base64decode ))
---
prefix: simplecontainer.io/v1
kind: containers
meta:
  group: mysql
  name: mysql
  label:
    environment: test
spec:
  image: mysql
  tag: 8.0
  replicas: 1
  envs:
    - "MYSQL_ROOT_PASSWORD=(( .password ))"
    - CONTAINER_NAME=(( .name ))
  readiness:
    - name: ping
      type: command
      timeout: 60s
      command: [mysqladmin, ping, "-h", localhost, "-p(( .password ))"]
  configuration:
    username: root
    retries: 3
    password: '(( lookup "secret/mysql/mysql:password" | base64decode ))'
  configurations:
    - {group: mysql, name: config}
  resources:
    - group: mysql
      name: files
      key: my.cnf
      mountPoint: /etc/my.cnf
      permissions: {owner: 999, group: 999, permissions: 0644}
    - {group: mysql, name: files, key: secret.config.file, mountPoint: /etc/secret.cnf}
  ports:
    - container: 3306
  networks:
    - {group: internal, name: cluster}
  volumes:
    - name: mysql-data
      type: volume
      mountPoint: /var/lib/mysql
      subPath: /
---
kind: containers
meta: {group: nginx, name: nginx}
spec: &nginx
  image: nginx
  tag: 1.25
  replicas: 2
  dependencies:
    - prefix: simplecontainer.io/v1
      group: mysql
      name: "*"
      timeout: 30s
  ports:
    - container: "80"
    - container: "443"
  readiness:
    - url: http://localhost:80/
      method: get
---
Prefix: simplecontainer.io/v1
Kind: Containers
Meta:
  Group: traefik
  Name: traefik
  Labels: {"traefik.http.rule": "Host(`example.local`)"}
Spec:
  Image: traefik
  Tag: v2.10
  Replicas: 1
  Args: ["--api.insecure=true"]
  Ports:
    - {Container: 80, Host: 80}
    - {Container: "443", Host: "443"}
    - {Container: 8080, Host: 127.0.0.1:8888}
  Volumes:
    - {type: hostPath, hostPath: /var/run/docker.sock, mountPoint: /var/run/docker.sock}
  Capabilities: [NET_ADMIN, cap_net_raw]
  Spread: {spread: Uniform}
  Dependencies: [{group: mysql, name: mysql-mysql-1}]
state:
  gitops: {synced: false}
---
---
kind: Volume
prefix: dev/v1
meta: {group: mysql, name: data}
spec:
  driver: local
  data: {driver: ignored}
---
kind: network
meta: {group: internal, name: cluster}
spec: {ipv4addresspool: 10.10.0.0/16}
---
kind: gitops
meta:
  group: examples
  name: plain-manual
  runtime: {owner: {Kind: "", Group: "", Name: ""}, node: 1, nodeName: a}
spec:
  API: ""
  context: default
  repoURL: https://github.com/simplecontainer/examples
  revision: main
  directoryPath: /tests/minimal
  automaticSync: no
  certKeyRef: {Prefix: simplecontainer.io/v1, Group: examples, Name: key}
  poolingInterval: 1m30s
state:
  Gitops: {Synced: false, LastSync: 0001-01-01T00:00:00Z}
---
prefix: traefik.io/v1
kind: custom
meta: {group: nginx, name: router}
spec:
  enabled: yes
  priority: 10
  mode: 0644
  servers: [{url: "http://bridge.nginx.nginx.private"}]
---
kind: httpauth
meta: {group: examples, name: token}
spec: {username: git, password: 12345}
---
kind: certkey
meta: {group: examples, name: key}
spec: {privateKey: LS0t, privateKeyPassword: null}
