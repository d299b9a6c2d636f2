#!/bin/sh
# Print a line with the size of the file $1, and then its content. A missing file counts as empty.
# The file is opened first, so that both parts fit together if another program replaces it.
[ -e "$1" ] || { echo 0; exit; }
exec 3<"$1" 4<"$1"
wc -c <&3 && cat <&4
