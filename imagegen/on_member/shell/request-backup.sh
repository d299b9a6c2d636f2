#!/bin/sh
# Run the backup program with the operator's request, and fail unless its unit has run.
program=$1 request=$2

# The programs of imagegen 0.2.0 would take any argument for `publish`.
if ! grep -qs start-over "$program"; then
  echo "this member lacks the present backup program; to install it, run: imagegen apply SPEC --ssh"
  exit 1
fi
"$program" "$request" || exit

# systemd reports success if a condition skips the unit. Without a time, it has forgotten the result.
show() { systemctl show --value --property="$1" imagegen-backup.service; }
if [ "$(show ConditionResult)" = no ] && [ "$(show ConditionTimestampMonotonic)" != 0 ]; then
  echo "no backup was made, because systemd has skipped its unit; to find the cause, run: imagegen diff SPEC --ssh"
  exit 1
fi
