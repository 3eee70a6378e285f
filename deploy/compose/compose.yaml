# A peer for the running containers of this machine, in a project of its own; see docs/guides/running-system.md.
# With these rights it is root on the machine. Start it only where you may break things.
name: raftchaos
services:
  peer:
    image: raftchaos:0.6.0
    build: {context: ../.., dockerfile: deploy/Dockerfile}
    command: [peer, --data-dir, /data/peer]
    user: root
    working_dir: /data
    restart: unless-stopped # After a crash, the next start removes what is left of the faults.
    pid: host # to see the processes of other containers
    network_mode: host # to see and reach published ports
    cap_add:
      - SYS_PTRACE # to see the sockets and namespaces of those processes
      - SYS_ADMIN # to enter their networks, and to see short connections
      - NET_ADMIN # to add rules there
    security_opt: [apparmor=unconfined, label=disable] # The default profiles confine a container to itself.
    devices: [/dev/net/tun] # to delay packets on a kernel without netem
    volumes:
      - data:/data
      - /var/run/docker.sock:/run/docker.sock # to list the containers
volumes:
  data:
