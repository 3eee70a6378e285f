#!/usr/bin/env bash
# Usage: [ZSTD_LEVEL=9] pack.sh deb|rpm ROOT FOLDER
# Packs the tree that payload.sh has built into a package in a folder. Needs dpkg-deb or rpmbuild. The tree is not changed.
set -euo pipefail
umask 022
format=$1 payload=$(realpath "$2") output=$(realpath -m "$3") sources=$(realpath "$(dirname "$0")")
level=${ZSTD_LEVEL:-9} # xz saves a fifth, but takes minutes to pack, and several times as long to unpack.

require() { command -v "$1" > /dev/null || { echo "found no $1; install $2" >&2; exit 1; }; }

# The formats differ in their metadata, and in the path of the distribution's bundle of TLS roots.
link_tls_roots() { ln -s "$1" "$root/usr/lib/raftchaos/ssl/cert.pem"; }

pack_deb() {
  require dpkg-deb dpkg
  link_tls_roots /etc/ssl/certs/ca-certificates.crt
  mkdir "$root/DEBIAN"
  for script in postinst prerm postrm; do
    sed -e "/^@LIFECYCLE@$/{r $sources/lifecycle.sh" -e 'd}' "$sources/deb/$script" > "$root/DEBIAN/$script"
    chmod 755 "$root/DEBIAN/$script"
  done
  sed -e "s/@VERSION@/$version/" -e "s/@ARCHITECTURE@/$(dpkg --print-architecture)/" \
    -e "s/@INSTALLED_SIZE@/$(du -sk "$root" | cut -f 1)/" "$sources/deb/control" > "$root/DEBIAN/control"
  (cd "$root" && find usr -type f -print0 | sort -z | xargs -0 md5sum > DEBIAN/md5sums)
  dpkg-deb --root-owner-group -Zzstd -z"$level" --build "$root" "$output"
}

pack_rpm() {
  require rpmbuild "rpm-build, or rpm on Debian"
  # SUSE lacks this file. OpenSSL there finds the roots in /etc/ssl/certs, by the other link.
  link_tls_roots /etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem
  sed 's/%/%%/g' "$sources/lifecycle.sh" > "$work/lifecycle.sh" # rpmbuild expands macros in scripts.
  sed -e "s/@VERSION@/$version/" -e "/^@LIFECYCLE@$/{r $work/lifecycle.sh" -e 'd}' "$sources/rpm/raftchaos.spec" \
    > "$work/raftchaos.spec"
  rpmbuild --quiet -bb --buildroot "$root" --define "_topdir $work/rpmbuild" --define "_rpmdir $output" \
    --define "_binary_payload w${level}T0.zstdio" "$work/raftchaos.spec"
}

version=$(sed -n 's/^Version: //p' "$payload"/usr/lib/raftchaos/lib/*/site-packages/raftchaos-*.dist-info/METADATA)
work=$(mktemp -d "$payload.XXXXXX") # Beside the tree, so that hard links can copy it.
trap 'rm -rf "$work"' EXIT
root=$work/root
cp --archive --link "$payload" "$root"
mkdir -p "$output"
"pack_$format"
