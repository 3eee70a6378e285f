#!/usr/bin/env bash
# Usage: files.sh FOLDER [WHEEL]
# Creates the container image's root file system in a new folder. Needs Debian 12 and root. The Dockerfile also runs it.
set -euo pipefail
root=$(realpath -m "$1") checkout=$(realpath "$(dirname "$0")/../..")
wheel=$(realpath "${2:-$checkout}")

# Network faults need nftables and iproute2, and clock_offset needs libfaketime. busybox provides the shell and the tools for
# `kubectl exec` and `kubectl cp`. tests/release/inject_in_image.py checks that no fault lacks anything.
packages=(python3 libstdc++6 ca-certificates tzdata nftables iproute2 libfaketime busybox-static)
# These dependencies are needed only to install packages, so the image omits them.
unused='^(coreutils|debconf|debianutils|dpkg|libdb5.3|openssl|perl.*|readline-common|tar)$'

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
install -D -m 755 "$checkout/deploy/image/entrypoint.sh" "$root/usr/local/bin/raftchaos-entrypoint"
cat "$root"/usr/share/ca-certificates/mozilla/*.crt > "$root/etc/ssl/certs/ca-certificates.crt"
echo 'hosts: files dns' > "$root/etc/nsswitch.conf"
printf '%s\n' root:x:0:0::/root:/bin/sh raftchaos:x:65532:65532::/home/raftchaos:/bin/sh > "$root/etc/passwd"
printf '%s\n' root:x:0: raftchaos:x:65532: > "$root/etc/group"
install -d -o 65532 -g 65532 "$root/home/raftchaos"

"${PYTHON:-python3}" -m pip --python /usr/bin/python3 install --quiet --no-warn-script-location --root-user-action ignore \
  --root "$root" --ignore-installed --no-compile --no-cache-dir \
  --constraint "$checkout/requirements.lock" "${wheel}[mongodb]"
find "$root/usr/local/lib" -type d -name tests -prune -exec rm -r {} + # The tests of numpy and others are a sixth of the total.
# Compile now, because these folders are not writable at run time. Hash-based bytecode keeps the image reproducible.
/usr/bin/python3 -m compileall -q --invalidation-mode unchecked-hash -s "$root" -p / "$root/usr/lib/python3.11" "$root/usr/local/lib"
