FROM debian:trixie-slim AS base
RUN apt-get update && apt-get install -y --no-install-recommends curl

FROM base AS web
RUN apt-get update && apt-get install -y --no-install-recommends gunicorn python3-psycopg2
COPY shop.py /app/
USER www-data
EXPOSE 8000
CMD ["gunicorn", "--chdir", "/app", "--bind", ":8000", "--threads", "16", "shop:application"]

FROM base AS db
RUN apt-get update && apt-get install -y --no-install-recommends postgresql-17 patroni python3-etcd
RUN install -d -o postgres -g postgres /data /run/postgresql
COPY patroni.yml shop.sql /etc/patroni/
ENV PATRONICTL_CONFIG_FILE=/etc/patroni/patroni.yml
USER postgres
EXPOSE 5432 8008
CMD ["patroni", "/etc/patroni/patroni.yml"]

FROM base AS etcd
RUN apt-get update && apt-get install -y --no-install-recommends etcd-server etcd-client
RUN install -d -o etcd -g etcd /data
# Without compaction, etcd keeps every revision until its quota is full.
ENV ETCD_DATA_DIR=/data/etcd ETCD_AUTO_COMPACTION_RETENTION=1h \
    ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:2379 ETCD_LISTEN_PEER_URLS=http://0.0.0.0:2380
USER etcd
EXPOSE 2379 2380
CMD ["etcd"]
