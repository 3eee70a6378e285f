#!/bin/bash
# When a network's settings have changed, `up` of Compose 5.5.1 replaces the network and connects the existing containers to it
# without their aliases. It exits with 0, but the names of the services no longer resolve. Seen with Docker Engine 20.10.
#
# Needs: Docker with that Compose, and the image redis:7; `python -m tests.support.docker bash THIS_FILE` has both. Some seconds.
set -eu
work=$(mktemp -d)
compose() { docker compose --progress=quiet --project-name "finding-$$" --project-directory "$work" "$@"; }
trap 'compose down --volumes; rm -rf "$work"' EXIT
ping_with_label() {
  echo "{services: {cache: {image: 'redis:7'}}, networks: {default: {labels: {revision: $1}}}}" > "$work/compose.yaml"
  compose up --detach && sleep 2
  compose exec -T cache redis-cli -h cache ping 2>&1 < /dev/null | sed -E 's/.*(name resolution|not known).*/unknown name/'
}
found="at first: $(ping_with_label a); after the change: $(ping_with_label b)"
echo "$found"
[ "$found" = "at first: PONG; after the change: unknown name" ]
