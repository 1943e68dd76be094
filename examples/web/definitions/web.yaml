kind: resource
meta:
  group: web
  name: page
spec:
  data:
    index.html: |
      Hello from (( .name )) on node (( .node )).
---
kind: containers
meta:
  group: web
  name: site
spec:
  image: smr-examples/busybox
  tag: "1"
  replicas: 2
  args: [httpd, -f, -p, "80", -h, /www]
  stopSignal: SIGKILL # this web server has nothing to save, and as process 1 it ignores SIGTERM
  routes:
    - web.localhost
    - {host: www.web.localhost, redirect: web.localhost}
  ports:
    - {container: "80", host: "8092", mode: ingress}
  resources:
    - {group: web, name: page, key: index.html, mountPoint: /www/index.html}
  readiness:
    - url: http://localhost:80/
