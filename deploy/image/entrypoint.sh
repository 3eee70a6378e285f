#!/bin/sh
# The container's entry point. It runs raftchaos with the given arguments, unless they are options of toxiproxy's server.
# In that case it starts a peer that stands in for toxiproxy; see docs/guides/migrating.md.
set -eu
case "${1-}" in
  -host* | -port* | -config* | -proxy-metrics* | -runtime-metrics* | -seed*) ;;
  --host* | --port* | --config* | --proxy-metrics* | --runtime-metrics* | --seed*) ;;
  *) exec raftchaos "$@" ;;
esac

fail() {
  echo "error: $1" >&2
  exit 2
}

host=127.0.0.1 port=8474 config=
while [ $# -gt 0 ]; do
  # Like other programs in Go, toxiproxy accepts one or two dashes, and the value after "=" or as the next argument.
  option=${1#-}
  option=${option#-}
  name=${option%%=*}
  shift
  case "$name" in
    host | port | config) ;;
    proxy-metrics) continue ;; # The peer always serves these metrics.
    *) fail "found the option -$name, expected -host, -port, -config or -proxy-metrics; leave it out" ;;
  esac
  case "$option" in
    *=*) value=${option#*=} ;;
    *)
      [ $# -gt 0 ] || fail "found the option -$name without a value, expected -$name=VALUE"
      value=$1
      shift
      ;;
  esac
  case "$name" in
    host) host=${value:-0.0.0.0} ;; # In Go, an empty host means every address.
    port) port=$value ;;
    config) config=$value ;;
  esac
done
case "$host" in *:*) host="[$host]" ;; esac

set -- --toxiproxy-listen "$host:$port"
[ -z "$config" ] || set -- "$@" --toxiproxy-config "$config"
# Without a token, toxiproxy's API is open to anyone who can connect. The peer's own API still needs credentials.
[ -n "${TOXIPROXY_AUTH_TOKEN-}" ] || set -- "$@" --toxiproxy-open
exec raftchaos peer "$@"
