prefix: simplecontainer.io/v1
kind: resource
meta:
  group: hello
  name: page
spec:
  data:
    index.html: |
      Hello from (( .name )) on node (( .node )).
---
prefix: simplecontainer.io/v1
kind: containers
meta:
  group: hello
  name: web
spec:
  image: smr-examples/busybox
  tag: "1"
  replicas: 1
  args: [httpd, -f, -p, "80", -h, /www]
  stopSignal: SIGKILL # this web server has nothing to save, and as process 1 it ignores SIGTERM
  ports:
    - container: "80"
      host: "8080"
  resources:
    - group: hello
      name: page
      key: index.html
      mountPoint: /www/index.html
  readiness:
    - name: answers
      url: http://localhost:80/
      timeout: 20s
