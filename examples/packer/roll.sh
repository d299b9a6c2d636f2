#!/bin/sh
# Move all members to a new image, one at a time: sh roll.sh SPEC IMAGE
# Run it beside pki/, in a clone of the repository with the store. After any stop, run it again
# unchanged. It needs git, jq, and your program `machine`, which the manual describes:
#     imagegen docs packer replace-the-machines
# WAIT is the time that a new machine may take to join (default: 15m).
set -eu
umask 077
spec=${1:?usage: sh roll.sh SPEC IMAGE} image=${2:?usage: sh roll.sh SPEC IMAGE}
wait=${WAIT:-15m}
name=

fail() {
    printf 'error: %s\n' "$*" >&2
    exit 1
}

# Read the cluster's state. While a member is being replaced, `status` fails, but still prints it.
look() {
    state=$(imagegen status "$spec" --json) || :
    [ "$(ask 'has("members")')" = true ] || fail "cannot read the status of the cluster"
}

ask() { # FILTER: print a part of that state. `member` is the entry of $name.
    printf '%s\n' "$state" | jq --raw-output --arg name "$name" '
        def members: [.members[] | select(.in_spec)];
        def member: members[] | select(.name == $name);
        def votes: .status.is_learner == false and .status.member_id == .recorded_id;
        '"$1"
}

# Print the member that has left the cluster, if only one has left and all others answer.
find_vacancy() {
    ask 'select(.quorum.voters == (members | length) - 1)
        | members | map(select(votes | not)) | select(length == 1)
        | .[0] | select(.recorded_id) | .name'
}

check_store() {
    git ls-files --error-unmatch -- "$store" >/dev/null || fail "git does not track $store"
    # The store has its own rule for the files that need not be shared.
    rules=$(find "$store" ! -type d | git check-ignore --no-index --verbose --stdin) || :
    if printf '%s' "$rules" | grep -v -e '/observed/\.gitignore:' -e '^[^:]*:[0-9]*:!' >&2; then
        fail "git ignores these files of the store. Remove the rules that are named above"
    fi
}

save_store() { # MESSAGE
    git add --all -- "$store" &&
        { git diff --cached --quiet -- "$store" || git commit --quiet -m "$1" -- "$store"; } &&
        git push --quiet
}

# Prove that the store can be saved, and from now on save it after a failure too.
begin_change() {
    git add --all -- "$store"
    git commit --quiet --allow-empty -m "Begin to move $name to $image" -- "$store"
    git push --quiet
    trap save_at_exit EXIT
    trap 'exit 1' HUP INT TERM
}

save_at_exit() {
    save_store "Save the store after moving $name to $image" ||
        fail "the store was not saved. Keep this clone, and commit and push $store"
}

replace_machine() {
    old_id=$(ask 'member | .recorded_id')
    # Without --wait, because the store must be saved before a machine boots from the new seed.
    imagegen member replace "$spec" "$name" --id "$old_id"
    save_store "Replace $name for $image"
    # The exit status of that command does not show that the member has left.
    look
    if [ "$(ask 'member | .recorded_id')" = "$old_id" ] || [ "$(find_vacancy)" != "$name" ]; then
        fail "$name has not left the cluster, or another member does not answer." \
            "Its machine was not stopped. See: imagegen status $spec"
    fi
    machine stop "$name"
    machine create "$name" "$image" "out/$cluster/members/$name"
}

promote() {
    imagegen member replace "$spec" "$name" --wait "$wait"
    save_store "Promote $name"
    imagegen status "$spec" --wait "$wait"
}

chmod -R go= pki
look
cluster=$(ask .cluster)
store=pki/$cluster
check_store

# Finish the replacement at which an earlier run has stopped.
name=$(find_vacancy)
if [ -n "$name" ]; then
    present=$(machine image "$name")
    has_learner=$(ask 'any(.problems[]; .kind == "learner" or .kind == "not-started")')
    begin_change
    if [ "$present" != "$image" ] || [ "$has_learner" != true ]; then
        replace_machine
    fi
    promote
fi

names=$(ask 'members[].name')
for name in $names; do
    present=$(machine image "$name")
    [ "$present" != "$image" ] || continue
    imagegen status "$spec" || fail "the cluster is not healthy, so $name stays as it is"
    look
    begin_change
    replace_machine
    promote
done
imagegen status "$spec"
