name: hello

services:
  web:
    image: smr-examples/busybox:1
    command: [httpd, -f, -p, "80", -h, /www]
    stop_signal: SIGKILL # this web server has nothing to save, and as process 1 it ignores SIGTERM
    ports: ["8080:80"]
    configs: [{source: page, target: /www/index.html}]
    healthcheck: {test: "wget -qO /dev/null http://127.0.0.1/", interval: 1s}

configs:
  page:
    content: |
      Hello from smr.
