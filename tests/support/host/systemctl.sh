#!/bin/bash
# Stands in for systemctl where systemd cannot run: systemctl enable --now|start|restart|reload|stop UNIT.
# It runs the unit's ExecStart and ExecReload with its User and EnvironmentFile, and applies none of its sandbox.
set -eu
action=$1
name=${*: -1}
unit=/etc/systemd/system/$name.service
[ -e "$unit" ] || unit=/usr/lib/systemd/system/$name.service
pid_file=/run/$name.pid

setting() { sed -n "s/^$1=//p" "$unit"; }

start() {
  local user environment_file
  user=$(setting User)
  environment_file=$(setting EnvironmentFile)
  [ -z "$environment_file" ] || . "$environment_file"
  for folder in $(setting StateDirectory); do install -d -m 700 "/var/lib/$folder"; done
  for folder in $(setting RuntimeDirectory); do install -d -m 700 "/run/$folder"; done
  cd /
  eval "setpriv --reuid=${user:-root} --regid=${user:-root} --init-groups $(setting ExecStart) &>> $HOME/$name.log &"
  echo $! > "$pid_file"
}

stop() {
  [ -e "$pid_file" ] || return 0
  kill "$(cat "$pid_file")"
  timeout 60 tail --pid="$(cat "$pid_file")" -f /dev/null
  rm "$pid_file"
}

case $action in
  enable | start) start ;;
  stop) stop ;;
  restart) stop; start ;;
  reload) MAINPID=$(cat "$pid_file"); eval "$(setting ExecReload)" ;;
  *) echo "unknown action: $action" >&2; exit 2 ;;
esac
