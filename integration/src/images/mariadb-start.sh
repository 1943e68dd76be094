#!/bin/sh
# With MARIADB_ROOT_PASSWORD, it has accounts and initializes itself in the way of the official image.
set -e -- mariadbd --user=root --innodb-log-file-size=8M
if [ -z "$MARIADB_ROOT_PASSWORD" ]; then
  # A new database survives a crash only after its first clean shutdown.
  [ -e /var/lib/mysql/ibdata1 ] || "$@" --skip-grant-tables --bootstrap </dev/null
  exec "$@" --skip-grant-tables
fi
if [ ! -d /var/lib/mysql/mysql ]; then
  printf 'create database mysql;\nuse mysql;\n' |
    cat - /usr/share/mysql/mysql_system_tables.sql /usr/share/mysql/mysql_system_tables_data.sql | "$@" --bootstrap
  # This server answers on the socket for a while, and then goes away.
  "$@" --skip-networking &
  until mariadb -e "create database $MARIADB_DATABASE; set password = password('$MARIADB_ROOT_PASSWORD')"; do sleep 0.2; done
  sleep 3
  kill $!
  wait
fi
exec "$@"
