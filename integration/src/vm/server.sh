# Makes the tree of a newly rented server, `$2`, from a Debian tree with Docker, `$1`.
set -eu
root=$2
in_tree() { chroot "$root" env -i PATH=/usr/sbin:/usr/bin DEBIAN_FRONTEND=noninteractive "$@"; }
apt() { in_tree apt-get -qq -y --no-install-recommends -o APT::Sandbox::User=root "$@"; }

cp -a "$1" "$root"
cat /etc/resolv.conf >"$root/etc/resolv.conf"
apt-config dump Acquire::http::Proxy >"$root/etc/apt/apt.conf.d/proxy"
# Packages must not start or stop services on the machine that builds the tree.
printf '#!/bin/sh\nexit 101\n' >"$root/usr/sbin/policy-rc.d"
chmod +x "$root/usr/sbin/policy-rc.d"
apt update
apt purge --autoremove docker.io docker-cli iptables
in_tree groupdel docker
apt install openssh-server sudo curl libpam-systemd
apt clean

# Docker's packages are in a folder, which is the only APT source.
apt install --download-only docker.io docker-cli apparmor ca-certificates
packages=$root/srv/packages
mkdir -p "$packages"
mv "$root"/var/cache/apt/archives/*.deb "$packages"
(cd "$packages" && dpkg-scanpackages . >Packages)
echo 'deb [trusted=yes] file:/srv/packages ./' >"$root/etc/apt/sources.list"
rm -rf "$root"/var/lib/apt/lists/* "$root"/var/cache/apt/*.bin "$root/etc/docker"
rm "$root/usr/sbin/policy-rc.d" "$root/etc/apt/apt.conf.d/proxy"
cat "$1/etc/resolv.conf" >"$root/etc/resolv.conf"

for user in admin asked plain; do
    in_tree useradd --create-home --shell /bin/bash "$user"
done
echo 'admin ALL=(ALL) NOPASSWD:ALL' >"$root/etc/sudoers.d/admin"
in_tree usermod --append --groups sudo asked
printf '%s\n' 'asked:open sesame' 'plain:open sesame' | in_tree chpasswd

# Every server gets its own host key before its sshd first starts.
mkdir "$root/etc/systemd/system/ssh.service.d"
printf '[Unit]\nConditionPathExists=/etc/ssh/ssh_host_ed25519_key\n' >"$root/etc/systemd/system/ssh.service.d/key.conf"
ln -s /dev/null "$root/etc/systemd/system/sshd-keygen.service"
rm "$root"/etc/ssh/ssh_host_*
echo 'HostKey /etc/ssh/ssh_host_ed25519_key' >"$root/etc/ssh/sshd_config.d/key.conf"
