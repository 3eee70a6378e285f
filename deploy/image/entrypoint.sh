#!/bin/sh
# The container's entry point. It runs raftchaos with the given arguments, unless they are options of toxiproxy's server.
# In that case it starts a peer that stands in for toxiproxy; see docs/toxiproxy.md.
set -eu
case "${1-}" in
  -host* | -port* | -config* | --host* | --port* | --config*) ;;
  *) exec raftchaos "$@" ;;
esac

host=127.0.0.1 port=8474 config=
while [ $# -gt 0 ]; do
  # Like other programs in Go, toxiproxy accepts one or two dashes, and the value after "=" or as the next argument.
  option=${1#-}
  option=${option#-}
  shift
  case "$option" in
    *=*) value=${option#*=} ;;
    *) value=${1-} && shift $(($# > 0)) ;;
  esac
  case "${option%%=*}" in
    host) host=$value ;;
    port) port=$value ;;
    config) config=$value ;;
    *) echo "error: found the option -${option%%=*}, expected -host, -port or -config; leave it out" >&2 && exit 2 ;;
  esac
done
case "$host" in *:*) host="[$host]" ;; esac

set -- --toxiproxy-listen "$host:$port"
[ -z "$config" ] || set -- "$@" --toxiproxy-config "$config"
# Without a token, toxiproxy's API is open to anyone who can connect. The peer's own API stays on loopback.
[ -n "${TOXIPROXY_AUTH_TOKEN-}" ] || set -- "$@" --insecure
exec raftchaos peer "$@"
