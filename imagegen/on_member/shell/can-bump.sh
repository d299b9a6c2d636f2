#!/bin/sh
# Print whether the tool that restores snapshots can raise their revision. This does not need root.
PATH=/usr/local/bin:$PATH
tool=$(command -v etcdutl || command -v etcdctl) || exit 1
usage=$("$tool" snapshot restore --help) || exit 1
case $usage in *--bump-revision*) echo imagegen-can-bump ;; esac
