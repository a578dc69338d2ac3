#!/bin/sh
# Holds up the end of a pod while its groups would lose their majority without it.
#
#   stop.sh SECONDS SERVICE
#
# SERVICE is a name for the pods that are ready and not terminating. After scaling to zero or `helm
# uninstall` there are none, so no client is served and the pods would only wait for each other.
until=$(($(date +%s) + $1))
while :; do
    bailiwick-health --wait-to-stop 5 "${TMPDIR:-/tmp}/bailiwick.sock"
    status=$?
    [ "$status" = 1 ] && [ "$(date +%s)" -lt "$until" ] || exit "$status"
    getent hosts "$2" || { sleep 5 && getent hosts "$2"; } || exit 0
done
