#!/bin/bash
# An `ssh` that interrupts `smrctl machine add` at the first point that is not yet listed in `~/cuts`.
#
# - After a command on the host, it kills the client.
# - In the transfer of the binary, and at each step that `smrmgr prepare` reports, it drops the connection. If
#   `~/crash` exists, it first kills `smrmgr prepare`.
ssh=/usr/bin/ssh script=${!#} options=("${@:1:$#-1}")
[[ $script == 'sh -c '* ]] || exec $ssh "$@"

# The same commands are used for each task of the host, so a point includes the task.
is_new() {
    local point="$(cat ~/task) $1"
    ! grep -qxF -- "$point" ~/cuts && echo "$point" >>~/cuts
}
hang_up() { $ssh -O exit "${options[@]}" 2>/dev/null; }

case $script in
*smr-plan.XXXX*)
    plan=$(cat)
    grep -oP '"task":"\K[^"]+' <<<"$plan" >~/task
    grep -oP '"token":"\K[^"]+' <<<"$plan" >>~/tokens
    $ssh "$@" <<<"$plan"
    ;;
*'cat >> '*)
    if is_new 'part of the binary'; then
        head -c 5000000 | $ssh "$@"
        hang_up
        exit 255
    fi
    $ssh "$@"
    ;;
*' prepare --plan '*)
    set -o pipefail
    $ssh "$@" | while read -r line; do
        echo "$line"
        if [[ $line == '{"step":'* ]] && is_new "$line"; then
            holder='sudo lslocks -rno PID,PATH | sed -n "s| /run/smr-prepare/lock||p"'
            [[ -e ~/crash ]] && $ssh -n "${options[@]}" "sudo kill -KILL \$($holder)" 2>/dev/null
            hang_up
            exit 255
        fi
    done
    ;;
*) $ssh "$@" ;;
esac
code=$?

if [[ $code == 0 ]] && is_new "$(sed -E 's/smr-plan\.\w+//g' <<<"$script")"; then
    hang_up
    kill -KILL $PPID
fi
exit $code
