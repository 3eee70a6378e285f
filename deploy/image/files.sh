#!/usr/bin/env bash
# Usage: files.sh FOLDER PAYLOAD
# Creates the container image's root file system in a new folder, from a few of Debian's packages and the tree that
# deploy/package/payload.sh has built. Needs Debian 12 and root. The Dockerfile also runs it.
set -euo pipefail
root=$(realpath -m "$1") payload=$(realpath "$2") sources=$(realpath "$(dirname "$0")")

# Network faults need nftables and iproute2, and clock_offset needs libfaketime. busybox provides the shell and the tools for
# `kubectl exec` and `kubectl cp`. tests/release/inject_in_image.py checks that no fault lacks anything.
packages=(libstdc++6 ca-certificates tzdata nftables iproute2 libfaketime busybox-static)
# These dependencies are needed only to install packages, so the image omits them.
unused='^(debconf|libdb5.3|openssl)$'

mkdir -p "$root"/{etc/ssl/certs,home,proc,run,sys,dev,usr/{bin,sbin,lib,lib64},var/lib/dpkg/status.d}
mkdir -m 1777 "$root/tmp" "$root/var/tmp"
for folder in bin sbin lib lib64; do ln -s "usr/$folder" "$root/$folder"; done

work=$(mktemp -d)
trap 'rm -r "$work"' EXIT
cd "$work"
touch nothing-installed
apt-get update -qq
apt-get --simulate --no-install-recommends -o Dir::State::status="$work/nothing-installed" install "${packages[@]}" |
  awk -v unused="$unused" '$1 == "Inst" && $2 !~ unused {print $2}' | xargs apt-get download -qq -o APT::Sandbox::User=root
for package in *.deb; do
  dpkg-deb --fsys-tarfile "$package" | tar --extract --directory "$root" --keep-directory-symlink \
    --exclude='./usr/share/doc/*' --exclude='./usr/share/man/*' --exclude='./usr/share/locale/*'
  dpkg-deb --field "$package" > "$root/var/lib/dpkg/status.d/${package%%_*}" # Vulnerability scanners read this.
done
# process_restart needs GNU's timeout. Unlike that of busybox, it also ends the processes that a command has started.
apt-get download -qq -o APT::Sandbox::User=root coreutils
dpkg-deb --fsys-tarfile coreutils_*.deb | tar --extract --directory "$root" ./usr/bin/timeout
dpkg-deb --field coreutils_*.deb > "$root/var/lib/dpkg/status.d/coreutils"
cp /etc/os-release "$root/etc/"
for name in cat chmod cp env grep head id kill ls mkdir mv ps rm sed sh sleep tail tar tr wget; do ln -s busybox "$root/usr/bin/$name"; done
install -D -m 755 "$sources/entrypoint.sh" "$root/usr/local/bin/raftchaos-entrypoint"
cat "$root"/usr/share/ca-certificates/mozilla/*.crt > "$root/etc/ssl/certs/ca-certificates.crt"
echo 'hosts: files dns' > "$root/etc/nsswitch.conf"
printf '%s\n' root:x:0:0::/root:/bin/sh raftchaos:x:65532:65532::/home/raftchaos:/bin/sh > "$root/etc/passwd"
printf '%s\n' root:x:0: raftchaos:x:65532: > "$root/etc/group"
install -d -o 65532 -g 65532 "$root/home/raftchaos"

cp --archive --no-preserve=ownership "$payload/usr/lib/raftchaos" "$root/usr/lib/"
install -m 755 "$payload/usr/bin/raftchaos" "$root/usr/bin/"
ln -s /etc/ssl/certs/ca-certificates.crt "$root/usr/lib/raftchaos/ssl/cert.pem"
ln -s ../lib/raftchaos/bin/python "$root/usr/bin/python3"
