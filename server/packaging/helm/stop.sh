#!/bin/sh
# Holds up the end of a pod while its groups would lose their majority without it.
#
#   stop.sh SECONDS HOST
#
# HOST is the pod's own name. It is gone after `helm uninstall`, and then nobody is worth waiting for.
until=$(($(date +%s) + $1))
while ! bailiwick-health --wait-to-stop 5 "${TMPDIR:-/tmp}/bailiwick.sock"; do
    if [ "$(date +%s)" -ge "$until" ] || ! { getent hosts "$2" || { sleep 5 && getent hosts "$2"; }; }; then
        exit 1
    fi
done
