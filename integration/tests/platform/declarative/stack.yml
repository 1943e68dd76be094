services:
  web:
    image: busybox:latest
    command: [httpd, -f]
    stop_signal: SIGKILL
    ports: ["8033:80"]
    deploy:
      replicas: 2
