# A shop that survives the loss of any one of three servers.
name: survive

services:
  web:
    build: {target: web}
    x-routes: ["${SHOP_HOST:?the shop's host name}"]
    environment: {PGHOST: db, PGPASSWORD: "${SHOP_PASSWORD:?}"}
    depends_on: {db: {condition: service_healthy}}
    deploy: {replicas: 2}

  db:
    build: {target: db}
    x-members: {primary: "http://localhost:8008/primary"}
    environment:
      PATRONI_NAME: "survive-db-{{.Task.Slot}}"
      PATRONI_POSTGRESQL_CONNECT_ADDRESS: "survive-db-{{.Task.Slot}}:5432"
      PATRONI_RESTAPI_CONNECT_ADDRESS: "survive-db-{{.Task.Slot}}:8008"
      PATRONI_ETCD3_HOSTS: survive-etcd-1:2379,survive-etcd-2:2379,survive-etcd-3:2379
      PATRONI_SUPERUSER_PASSWORD: ${ADMIN_PASSWORD:?}
      PATRONI_RESTAPI_PASSWORD: ${ADMIN_PASSWORD:?}
      PATRONI_REPLICATION_PASSWORD: ${REPLICATION_PASSWORD:?}
      SHOP_PASSWORD: ${SHOP_PASSWORD:?}
    # Only the primary passes, and a follower that can confirm commits.
    healthcheck: {test: "curl -fsS localhost:8008/read-only-quorum", interval: 2s, start_period: 1h}
    stop_grace_period: 30s
    depends_on: {etcd: {condition: service_healthy}}
    volumes: ["db:/data"]
    networks: [default, lock]
    deploy: {replicas: 3}

  etcd:
    build: {target: etcd}
    x-members: {}
    environment:
      ETCD_NAME: "{{.Task.Slot}}"
      ETCD_ADVERTISE_CLIENT_URLS: "http://survive-etcd-{{.Task.Slot}}:2379"
      ETCD_INITIAL_ADVERTISE_PEER_URLS: "http://survive-etcd-{{.Task.Slot}}:2380"
      ETCD_INITIAL_CLUSTER: 1=http://survive-etcd-1:2380,2=http://survive-etcd-2:2380,3=http://survive-etcd-3:2380
    # Only a member that has caught up with a leader passes.
    healthcheck: {test: "curl -fsS localhost:2379/readyz", interval: 2s, start_period: 5m}
    volumes: ["etcd:/data"]
    networks: [lock]
    deploy: {replicas: 3}

volumes: {db: , etcd: }
networks:
  lock: {internal: true} # etcd has no password, so only the database reaches it
