scope: shop
restapi:
  listen: 0.0.0.0:8008
  authentication: {username: admin}
watchdog: {mode: "off"} # a container has none

# Read only at the first start. Later, change these with `patronictl edit-config`.
bootstrap:
  initdb: [data-checksums, encoding: UTF8]
  post_bootstrap: psql --set ON_ERROR_STOP=1 --file /etc/patroni/shop.sql
  dcs:
    # A commit waits until one follower has it, also while there is none.
    synchronous_mode: quorum
    synchronous_mode_strict: true
    # A dead primary's lock expires after `ttl` seconds. Patroni accepts no less than 20.
    ttl: 20
    loop_wait: 1
    retry_timeout: 6
    postgresql:
      use_pg_rewind: true
      parameters:
        # After a handover, commits wait until a follower has reconnected.
        wal_retrieve_retry_interval: 200ms

postgresql:
  listen: 0.0.0.0:5432
  bin_dir: /usr/lib/postgresql/17/bin
  data_dir: /data/postgres
  basebackup: {checkpoint: fast} # otherwise a new member waits minutes for its copy
  authentication:
    superuser: {username: postgres}
    replication: {username: replicator}
  pg_hba:
    - local all all peer
    - host all all all scram-sha-256
    - host replication replicator all scram-sha-256
  # A former primary that cannot be rewound is copied anew. What only it had was never acknowledged.
  remove_data_directory_on_rewind_failure: true
