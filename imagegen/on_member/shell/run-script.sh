#!/bin/sh
# Unpack the archive on standard input, and run the arguments as a command in its folder.
# /run is in memory, so that keys do not reach the disk. The command writes its output to a file, so
# that it continues if the connection is lost.
set -e
umask 077
exec 8>>/run/imagegen-script.lock
flock --nonblock 8 || { echo "another script is running on this member"; exit 1; }
folder=$(mktemp --directory /run/imagegen.XXXXXX)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
tar --extract --no-same-owner --touch
: >log  # tail must find it, even if it starts before the command
env "$@" >>log 2>&1 &
tail --lines=+1 --follow --sleep-interval=0.1 --pid=$! log || :
wait $!
