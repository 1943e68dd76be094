# nginx -> application -> PostgreSQL and Redis
name: visits

services:
  web:
    image: smr-examples/nginx:1
    ports: ["8091:80"]
    configs:
      - {source: nginx, target: /etc/nginx/conf.d/default.conf}

  app:
    image: smr-examples/app:1
    command: [httpd, -f, -p, "8000", -h, /www]
    stop_signal: SIGKILL # busybox' httpd ignores SIGTERM and has nothing to save
    environment:
      VERSION: ${VERSION:-1} # usually the tag of the image
      PGHOST: db
      PGUSER: postgres
      PGPASSWORD: ${DB_PASSWORD:-only-for-trying}
    configs:
      - {source: page, target: /www/cgi-bin/index.cgi, mode: 0755}
      - {source: health, target: /www/health}
    deploy:
      replicas: 2
      update_config: {order: start-first}
    depends_on:
      db: {condition: service_healthy}
      cache: {condition: service_started}
    healthcheck:
      test: wget -qO /dev/null http://127.0.0.1:8000/health
      interval: 2s

  db:
    image: smr-examples/postgres:1
    environment:
      POSTGRES_PASSWORD: ${DB_PASSWORD:-only-for-trying}
    volumes: ["data:/var/lib/postgresql/data"]
    healthcheck:
      test: pg_isready -h 127.0.0.1
      interval: 2s

  cache:
    image: smr-examples/redis:1

configs:
  nginx:
    content: |
      server {
        listen 80;
        location / { proxy_pass http://app:8000; }
      }
  page:
    content: |
      #!/bin/sh
      printf 'Content-Type: text/plain\r\n\r\n'
      echo "version $$VERSION, visit $$(redis-cli -h cache incr visits)"
      psql -Atc "select 'served by PostgreSQL ' || current_setting('server_version')"
  health:
    content: ok

volumes:
  data:
