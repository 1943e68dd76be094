# What the script of a failed drill needs. Run the script in the repository, with `smrctl` and `docker` pointed at a test
# cluster of the nodes n1, n2 and n3, and with REGISTRY set to a registry that they and this machine can use.
: "${REGISTRY:?the HOST:PORT of a registry}"
app=$PWD/integration/drills/app.sh
cd "$(mktemp -d)" || exit

publish() { # tag, instruction of a Dockerfile...
  tag=$REGISTRY/drill:$1
  shift
  mkdir -p image && install -m 755 "$app" image/app
  printf '%s\n' 'FROM busybox' 'COPY app /app' 'CMD ["/app", "serve"]' "$@" >image/Dockerfile
  docker --context default build -q -t "$tag" image && docker --context default push -q "$tag" || exit
}

put() { # file; its content is read from standard input
  mkdir -p "$(dirname "$1")" && cat >"$1"
}

by_hand() { # what to do to a machine
  printf '%s, then press Enter: ' "$1" && read -r _ </dev/tty
}
