#!/usr/bin/env bash
# The first process in the namespaces that __main__.py creates. It starts the engine, and runs a command.
set -euo pipefail
[ $$ = 1 ] || { echo "run this through: python -m tests.support.docker" >&2; exit 2; }
folder=$1 programs=$2 compose=$3 python=$4 userland_proxy=$5
shift 5
unset DOCKER_HOST DOCKER_CONTEXT
export PATH=$(dirname "$python"):$PATH:/usr/sbin

mkdir -p "$folder"/{usr/sbin,etc,etc-work}
install -D "$compose" "$folder/usr/local/lib/docker/cli-plugins/docker-compose"
for name in ip{,6}tables{,-save,-restore}; do ln -s xtables-nft-multi "$folder/usr/sbin/$name"; done
mount -t overlay overlay -o "lowerdir=$folder/usr:$programs/usr:/usr" /usr
mount -t overlay overlay -o "lowerdir=/etc,upperdir=$folder/etc,workdir=$folder/etc-work" /etc
mount -t tmpfs -o mode=755 tmpfs /run
mount --bind -o ro /opt /opt # containerd would create a folder there.
rm -f /etc/{hosts,resolv.conf}
printf '%s\n' "127.0.0.1 localhost $(hostname)" '::1 localhost' > /etc/hosts
echo 'nameserver 127.0.0.1' > /etc/resolv.conf
groupadd --force --system docker

umount --recursive /sys/fs/cgroup
mount -t sysfs sysfs /sys
mount -t tmpfs -o mode=755 tmpfs /sys/fs/cgroup
for controllers in $(cut -d: -f2 /proc/self/cgroup); do
  mount --mkdir -t cgroup -o "${controllers/#name=/none,name=}" cgroup "/sys/fs/cgroup/${controllers#name=}"
done
# dockerd would raise this limit for the whole machine.
echo 1000000 > "$folder/root_maxkeys"
mount --bind "$folder/root_maxkeys" /proc/sys/kernel/keys/root_maxkeys
mount --make-rshared /
ip link set lo up

env -i PATH=/usr/sbin:/usr/bin setsid dockerd --data-root "$folder/data" "--userland-proxy=$userland_proxy" &> "$folder/log" &
until docker version &> /dev/null; do
  kill -0 $! && [ "$SECONDS" -lt 120 ] || { tail "$folder/log" >&2; exit 2; }
  sleep 0.2
done
# Frozen processes would keep the namespaces from ending.
trap 'docker ps --quiet --filter status=paused | xargs --no-run-if-empty docker unpause' EXIT
"$python" -m tests.support.docker.images
"$@"
