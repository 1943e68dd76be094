#!/bin/sh
# A new database survives a crash only after its first clean shutdown.
set -- mariadbd --user=root --skip-grant-tables --innodb-log-file-size=8M
[ -e /var/lib/mysql/ibdata1 ] || "$@" --bootstrap </dev/null
exec "$@"
