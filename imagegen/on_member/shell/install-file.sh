#!/bin/sh
# Install standard input as the file $1, if all of its $2 bytes have arrived.
set -e
new=$(mktemp "$(dirname "$1")/.imagegen.XXXXXX")
trap 'rm -f "$new"' EXIT
cat >"$new"
[ "$(wc -c <"$new")" = "$2" ]
sync "$new"
mv -T "$new" "$1"
