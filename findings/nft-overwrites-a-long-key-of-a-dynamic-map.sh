#!/bin/bash
# nft 1.0.6 compiles `add @map { KEY : VALUE }` as if the key had at most 16 bytes, and loads the value into the registers
# that hold the rest of a longer key. The rule is accepted without a warning, and stores elements under a wrong key. With
# a port and an IPv6 address as the key, a connection of root to [::1]:9 is stored as `9 . :: : 0 . 0`, not `9 . ::1 : 0 . 0`.
# The same rule for IPv4 is right.
#
# Needs: Debian 12, apt-get, root for a network namespace of its own, a kernel with IPv6. A few seconds.
set -eu
work=$(mktemp -d); trap 'rm -rf "$work"' EXIT
(cd "$work" && apt-get download -q nftables=1.0.6-2+deb12u2 libnftables1=1.0.6-2+deb12u2 >/dev/null 2>&1 && for deb in *.deb; do dpkg -x "$deb" files; done)
export nft=$work/files/usr/sbin/nft LD_LIBRARY_PATH; LD_LIBRARY_PATH=$(dirname "$(find "$work" -name 'libnftables.so.1')")
cat > "$work/rules" <<'RULES'
table inet callers {
  map four { type inet_service . ipv4_addr : uid . gid; flags dynamic; size 10; }
  map six { type inet_service . ipv6_addr : uid . gid; flags dynamic; size 10; }
  chain output {
    type filter hook output priority 0
    tcp dport 9 add @four { tcp dport . ip daddr : meta skuid . meta skgid }
    tcp dport 9 add @six { tcp dport . ip6 daddr : meta skuid . meta skgid }
  }
}
RULES
elements=$(unshare --net bash -ec '
  ip link set lo up; "$nft" -f "$0"
  for host in 127.0.0.1 ::1; do (: < "/dev/tcp/$host/9") 2> /dev/null || true; done
  "$nft" list ruleset | grep -o "elements = .*"' "$work/rules")
"$nft" --version; echo "$elements"
grep -qF '{ 9 . 127.0.0.1 : 0 . 0 }' <<< "$elements"
grep -qF '{ 9 . :: : 0 . 0 }' <<< "$elements"
