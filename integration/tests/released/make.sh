#!/bin/bash
# make.sh PROGRAM - makes what released.rs opens with the program of a release: a data folder, a backup, contexts.
#
# They go to the folder beside this file that has the release's name, $RELEASE, which has `objects.yaml` already,
# and perhaps `compose.yaml`.
# It needs an engine ($DOCKER_SOCKET) with the image `smr-examples/busybox:1`, which `cargo xtask up` brings, and
# root for the network between containers. What the program answers, and the lists of its commands, settings,
# routes and metrics, are written by the tests themselves, with the `docs` of the release checked out:
#   SMR_BIN=PROGRAM cargo test --workspace --test integration released::     # until nothing is written any more
set -euo pipefail
program=$(realpath "$1")
release=$(dirname "$(realpath "$0")")/${RELEASE:?the name of the release}
socket=${DOCKER_SOCKET:-/var/run/docker.sock}
work=$(mktemp -d)
end() { # also of a run that failed
  [ ! -e "$work/pid" ] || kill "$(cat "$work/pid")" 2>/dev/null || true
  docker -H "unix://$socket" ps -aq --filter label=managed=smr | xargs -r docker -H "unix://$socket" rm -f >/dev/null
  rm -rf "$work"
}
trap end EXIT
export HOME=$work/home SMR_CONFIG=$work/smr.toml PATH=$work/bin:$PATH
mkdir -p "$work/bin" "$HOME"
ln -s "$program" "$work/bin/smr"
ln -s "$program" "$work/bin/smrctl"
# Certificates that are not renewed by themselves live as long as they can.
cat >"$SMR_CONFIG" <<TOML
[node]
name = "old"
labels = { zone = "a" }
[api]
listen = ["127.0.0.1:14430"]
[cluster]
listen = ["127.0.0.1:19212"]
[data]
dir = "$work/data"
[docker]
host = "unix://$socket"
[certificates]
authority = "36500d"
[store]
snapshot_every = 100
TOML
smr start >"$work/log" 2>&1 &
echo $! >"$work/pid"
until smrctl ps >/dev/null 2>&1; do
  kill -0 "$(cat "$work/pid")" || { cat "$work/log"; exit 1; }
  sleep 0.1
done

objects=$release/objects.yaml
# Three former definitions, one of them on its way for good: paused, with replicas that never get ready.
for seconds in 3600 3601 3602; do
  sed "s/3603/$seconds/; s/command: \[\"false\"\]/command: [\"true\"]/" "$objects" >"$work/former.yaml"
  # Not `--wait`, which fails because the repository of the `gitops` object does not exist.
  smrctl apply "$work/former.yaml"
  for name in cache web held; do smrctl rollout status "containers/shop/$name" --wait --timeout 2m; done
done
sed 's/\[sleep, "3601"\]/[sleep, "3602"]/' "$objects" >"$work/held.yaml"
smrctl apply "$work/held.yaml"
smrctl rollout pause containers/shop/held
smrctl apply "$objects"
smrctl rollout pause containers/shop/held || true
smrctl rollout status containers/shop/web --wait --timeout 2m
smrctl restart containers/shop/shop-web-1
smrctl restart containers/shop/cache
if [ -e "$release/compose.yaml" ]; then
  for version in 1 2; do smrctl apply "$release/compose.yaml" --set "VERSION=$version" --wait --timeout 2m; done
fi
smrctl apply - <<'YAML'
kind: configuration
meta: {group: shop, name: removed}
spec: {data: {a: b}}
YAML
smrctl remove configuration/shop/removed
smrctl cluster settings voters=3 rebalance=on-join down_after=10s >/dev/null
# Enough for a snapshot, and for a log behind it.
for number in $(seq 60); do smrctl node label old "number=$number" >/dev/null; done
smrctl node label old number- disk=ssd
smrctl token create --uses 3 --role worker --ttl 30d --description "for the racks" --quiet >/dev/null
smr user create viewer --role viewer --days 36500 >"$release/viewer.context"
smr user create admin --role admin --days 36500 >"$release/admin.context"
smr user create gone --role operator >/dev/null
smrctl cert revoke gone --reason "left"
smrctl events --wait running --resource containers/shop/shop-web-1 --timeout 1m >/dev/null

echo "a passphrase of the release" >"$release/passphrase"
smr backup create "$release/smr.backup" --passphrase-file "$release/passphrase" --force
smr stop
rm "$work/pid"
# Files are allocated ahead, mostly in vain.
tar -C "$work" --sparse --sort=name --owner=0 --group=0 --numeric-owner -c data | gzip -9n >"$release/data.tar.gz"
ls -l "$release"
