#!/bin/sh
# The program of every application on real hosts. The image sets IMAGE, BEHAVIOUR and FLUSH.
case $1 in
answer)
  echo "image=$IMAGE variable=$VARIABLE config=$(cat /etc/app.conf 2>/dev/null) secret=$(cat /run/secrets/password 2>/dev/null)"
  ;;
write)
  mkdir -p /data && echo row >>/data/rows && wc -l </data/rows
  ;;
health)
  [ "$BEHAVIOUR" != unhealthy ] && [ -e /www/index.html ] && echo healthy
  ;;
serve)
  [ "$BEHAVIOUR" != crashing ] || exit 1
  trap 'sleep "$FLUSH"; exit 0' TERM
  mkdir -p /www
  /app answer >/www/answer
  [ "$BEHAVIOUR" != loopback ] || address=127.0.0.1:
  httpd -p "${address:-}81" -h /www
  httpd -p "${address:-}80" -h /www
  mv /www/answer /www/index.html
  sleep 86400 &
  wait
  ;;
esac
