#!/bin/bash
# Starts Redis and a name server in a network namespace that stands for another host, and two shops with a client each.
# The clients append the status and the seconds of each request to /run/NAME.requests.
set -euo pipefail
ip netns add remote
ip link add name wire type veth peer name wire netns remote
ip address add 10.79.0.1/24 dev wire
ip link set wire up
ip -n remote address add 10.79.0.2/24 dev wire
ip -n remote link set wire up
ip route add default via 10.79.0.2
echo 'nameserver 10.79.0.2' > /etc/resolv.conf

remote=(--property NetworkNamespacePath=/run/netns/remote)
systemd-run --unit names "${remote[@]}" --property Type=forking \
  dnsmasq --no-resolv --local=/example/ --local-ttl 1 --host-record cache.example,10.79.0.2
systemd-run --unit redis "${remote[@]}" --property Type=notify \
  redis-server --protected-mode no --save '' --supervised systemd

install -m 755 "$(dirname "$0")/shop.pl" /usr/local/bin/shop
echo VARIANT=repaired | tee /etc/default/shop > /etc/default/bystander
port=8000
for name in shop bystander; do
  systemd-run --unit $name --property DynamicUser=yes --property EnvironmentFile=/etc/default/$name shop $port '${VARIANT}'
  systemd-run --unit $name-client --property StandardOutput=append:/run/$name.requests --expand-environment=no \
    bash -c "while sleep 0.5; do curl -so /dev/null -m 9 -w '%{http_code} %{time_total}\n' http://127.0.0.1:$port/cart; done"
  port=$((port + 1))
done
