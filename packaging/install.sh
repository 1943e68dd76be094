#!/bin/sh
# Installs smr, smrctl and smrmgr @VERSION@, or on a Mac the client smrctl. It starts no node.
#
#   SMR_INSTALL_DIR   where to install (/usr/local/bin)
#   SMR_RELEASE_URL   a mirror of the release's files

version='@VERSION@'
default_url='@URL@'
sums='@SUMS@'

fail() {
  printf 'error: %s\nhint: %s\n' "$1" "$2" >&2
  exit 1
}

has() {
  command -v "$1" >/dev/null 2>&1
}

file_for_this_machine() {
  case "$(uname -s) $(uname -m)" in
    'Linux x86_64') echo "smr-$version-linux-amd64.tar.gz" ;;
    'Linux aarch64' | 'Linux arm64') echo "smr-$version-linux-arm64.tar.gz" ;;
    'Darwin arm64') echo "smrctl-$version-macos-arm64" ;;
  esac
}

download() {
  if has curl; then
    curl --fail --silent --show-error --location --connect-timeout 30 --speed-time 60 --speed-limit 1 --output "$2" "$1"
  elif has wget; then
    wget -q -T 60 -O "$2" "$1"
  else
    fail 'neither curl nor wget is installed' 'install one of them, then run this script again'
  fi
}

checksum() {
  if has sha256sum; then sha256sum <"$1"; else shasum -a 256 <"$1"; fi | cut -d ' ' -f 1
}

# Runs a command that writes to the installation directory.
as_owner() {
  if mkdir -p "$directory" 2>/dev/null && [ -w "$directory" ]; then
    "$@"
  elif has sudo; then
    sudo "$@"
  else
    fail "cannot write to $directory" 'run this script as root, or set SMR_INSTALL_DIR to a directory of your own'
  fi
}

main() {
  set -eu
  directory=${SMR_INSTALL_DIR:-/usr/local/bin}
  url=${SMR_RELEASE_URL:-$default_url}

  file=$(file_for_this_machine)
  expected=$(printf '%s\n' "$sums" | while read -r sum name; do [ "$name" != "$file" ] || echo "$sum"; done)
  [ -n "$expected" ] ||
    fail "smr $version has no binary for $(uname -s) on $(uname -m)" 'use 64-bit Linux, or build smrctl from its source'

  temporary=$(mktemp -d)
  trap 'rm -rf "$temporary"' EXIT
  trap 'exit 130' INT TERM

  echo "downloading ${url%/}/$file"
  download "${url%/}/$file" "$temporary/$file" ||
    fail "cannot download ${url%/}/$file" 'nothing was changed; check the connection, then run this script again'
  [ "$(checksum "$temporary/$file")" = "$expected" ] ||
    fail "$file does not match its checksum" 'the download is damaged, and nothing was changed; run this script again'

  as_owner mkdir -p "$directory"
  case $file in
    *.tar.gz)
      tar -xzf "$temporary/$file" -C "$temporary"
      # A rename is atomic, and leaves the binary of a running node alone.
      as_owner install -m 755 "$temporary/${file%.tar.gz}/smr" "$directory/smr.new"
      as_owner mv -f "$directory/smr.new" "$directory/smr"
      as_owner ln -sf smr "$directory/smrctl"
      as_owner ln -sf smr "$directory/smrmgr"
      ;;
    *)
      as_owner install -m 755 "$temporary/$file" "$directory/smrctl"
      ;;
  esac

  echo "installed smrctl $version in $directory"
  echo 'next: smrctl machine add NAME --host USER@ADDRESS; or, to upgrade a cluster: smrctl upgrade'
}

# A script that was cut off on its way into a shell never gets here.
main
