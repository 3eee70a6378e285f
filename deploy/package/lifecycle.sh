# What the scripts of the .deb and of the .rpm do with the peer. pack.sh copies this file into each of them.
# A new installation starts nothing, because a peer that is not told to join would found a cluster of its own.

# With `dpkg --root`, the scripts run outside the system that is being changed.
is_this_system() {
  [ -z "${DPKG_ROOT:-}" ]
}

has_systemd() {
  is_this_system && [ -d /run/systemd/system ]
}

is_peer_active() {
  has_systemd && systemctl --quiet is-active raftchaos.service
}

reread_units() {
  if has_systemd; then
    systemctl --system daemon-reload
  fi
}

# Moves a running peer to the installed release. A restart would close its proxies. The argument is the distribution's
# command for controlling services. As usual, trouble with the service does not fail the upgrade.
reload_peer() {
  if is_peer_active && ! "$1" reload raftchaos.service; then
    echo "raftchaos: the peer has not confirmed its reload, and may still run the previous release." >&2
    echo "raftchaos: read 'journalctl -u raftchaos', and then run 'systemctl reload raftchaos'." >&2
  fi
}

# Only the program can revert a fault, so the script fails, and the package stays, for as long as one may be active.
leave_cluster() {
  exit_removal_unconfirmed=3
  exit_code=0
  if is_this_system && { [ -d /var/lib/raftchaos ] || is_peer_active; }; then
    /usr/bin/raftchaos cluster leave || exit_code=$?
  fi
  # A host must be able to remove the package when its cluster is gone. The command has said what remains to be done.
  if [ "$exit_code" != 0 ] && [ "$exit_code" != "$exit_removal_unconfirmed" ]; then
    echo "raftchaos: the package stays installed until 'raftchaos cluster leave' succeeds." >&2
    exit "$exit_code"
  fi
}
