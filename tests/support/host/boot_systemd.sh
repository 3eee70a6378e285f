#!/bin/bash
# Prepares new namespaces as a host, and becomes its systemd. `systemd_host.py` runs this as PID 1.
# Arguments: a folder with the disk image `volume` and the folder `units`, and the cgroup that limits the host's memory.
set -euo pipefail
folder=$1
memory_cgroup=$2
cd "$folder"

# Changes to the system's folders stay in memory.
mount -t tmpfs -o mode=755 run /run
for path in /etc /home /opt /usr /var; do
  mkdir -p "/run/overlays$path"/{upper,work}
  mount -t overlay -o "lowerdir=$path,upperdir=/run/overlays$path/upper,workdir=/run/overlays$path/work" overlay "$path"
done
# The mounts above may have hidden the folder, but it is still the working directory.
mount --mkdir --no-canonicalize --bind . "$folder"
mount -o loop "$folder/volume" /srv
mount --bind "$folder/units" /etc/systemd/system
mount -t tmpfs -o mode=755 units /lib/systemd/system # This hides the units of this machine, and takes those of packages.
rm -f /usr/sbin/policy-rc.d                          # In a container, it keeps packages from controlling their services.
touch /run/resolv.conf
rm -f /etc/resolv.conf 2> /dev/null && touch /etc/resolv.conf # In a container, it is a mount point.
mount --bind /run/resolv.conf /etc/resolv.conf

# systemd must reach neither the console nor the settings of this machine's kernel.
mkdir /run/dev /run/memory
mount -t tmpfs -o mode=755 dev /run/dev
cp -a /dev/{null,zero,random,urandom} /run/dev
mkdir /run/dev/net
[ ! -e /dev/net/tun ] || cp -a /dev/net/tun /run/dev/net # It delays packets on a kernel without netem.
mkdir -m 1777 /run/dev/shm
ln -s /proc/self/fd /run/dev/fd
mount --move /run/dev /dev
mount --bind -o ro /proc/sys /proc/sys
mount --bind "$memory_cgroup" /run/memory
mount -t sysfs -o ro sys /sys
mount -t cgroup2 cgroup /sys/fs/cgroup

# As on any host with systemd, a later mount reaches the services that have mount namespaces of their own.
mount --make-rshared /
ip link set lo up
export container=raftchaos-test SYSTEMD_UNIT_PATH=/etc/systemd/system:/lib/systemd/system SYSTEMD_GENERATOR_PATH=/nonexistent
exec setpriv --bounding-set -sys_time,-sys_module /lib/systemd/systemd --unit=basic.target
