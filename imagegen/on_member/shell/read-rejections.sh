#!/bin/sh
# Print the failed TLS handshakes in etcd's log, the newest first.
# A user who may not read the system's journal gets no lines, but not always an error.
as_root=
[ -n "$(timeout 10 journalctl --quiet --system --lines=1 2>/dev/null)" ] || as_root="sudo -n"
# shellcheck disable=SC2086  # it is empty, or a command with an option
log() { timeout 10 $as_root journalctl --quiet --unit=etcd --output=short-unix "$@" 2>/dev/null; }

[ -n "$(log --lines=1)" ] || exit 1
echo "imagegen-now $(date +%s) $SSH_CONNECTION"
# gRPC waits up to 144 seconds between attempts, so five minutes have at least two of them.
# Anyone who reaches the port can add lines, so their number and their length are limited.
log --since=-5min --reverse | grep -aE 'rejected connection.*(certificate|record MAC)' |
  head -n 5000 | cut -b -1000
