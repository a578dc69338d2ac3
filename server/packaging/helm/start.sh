#!/bin/sh
# Starts the node of a pod, with the files beside this script.
set -eu
files=$(dirname "$0")
scratch=${TMPDIR:-/tmp}
ordinal=${POD_NAME##*-}
. "$files/pods.sh"

# The password goes into a file, because all users of the machine can read flags.
case $REDISCLI_AUTH in
'' | *[[:cntrl:]]*)
    echo 'the password in the Secret is empty or has a line break; set one without' >&2
    exit 2
    ;;
esac

# The volume of a forgotten node holds no keys, and is of no use to the cluster. The pod joins as a
# new node, but not if it has just been forgotten and is about to be removed.
if [ -e data/FORGOTTEN ]; then
    if [ -e "$scratch/bailiwick.toml" ]; then
        echo 'the cluster has forgotten this node; if its pod is still here in a minute, it joins anew' >&2
        sleep 60 &
        trap 'kill $!; exit 0' TERM
        wait $!
    fi
    rm -rf forgotten
    mv data forgotten
fi

umask 077
if [ -n "${BAILIWICK_USER:-}" ]; then
    # The line reaches all nodes at once, whose probes use the old password until they are restarted.
    hashes=
    for password in "$REDISCLI_AUTH" ${OLD_PASSWORD:+"$OLD_PASSWORD"}; do
        hashes="$hashes #$(printf %s "$password" | sha256sum | cut -d' ' -f1)"
    done
    printf 'user default off\nuser %s on%s ~* &* +@all\n' "$BAILIWICK_USER" "$hashes" >"$scratch/users.acl"
    printf 'aclfile = "%s"\n' "$scratch/users.acl"
else
    printf 'requirepass = "%s"\n' "$(printf %s "$REDISCLI_AUTH" | sed 's/[\\"]/\\&/g')"
fi | cat - "$files/bailiwick.toml" >"$scratch/bailiwick.toml"

zone=${POD_ZONE:-}
set -- $zones
if [ $# -gt 0 ]; then
    shift $((ordinal % $#))
    zone=$1
fi

# A founder stays one unless it was forgotten: with the file, no lost volume begins a second cluster.
if [ "$ordinal" -lt "$founders" ] && [ ! -e forgotten ]; then
    # The other nodes learn the zone by gossip.
    sed "${zone:+/^id = $((ordinal + 1))\$/a zone = \"$zone\"}" "$files/cluster.toml" >"$scratch/cluster.toml"
    set -- --cluster "$scratch/cluster.toml" --node "$((ordinal + 1))"
else
    seeds=$(seq 0 $((founders - 1)) | sed "/^$ordinal\$/d; s/.*/$host_prefix&$host_suffix:$peer_port/" | paste -sd,)
    set -- --join "$seeds" --region "$region" --zone "$zone" \
        --advertise "$host_prefix$ordinal$host_suffix" \
        --bind "$bind" --port "$client_port" --peer "$bind:$peer_port"
fi
exec bailiwick --config "$scratch/bailiwick.toml" --unixsocket "$scratch/bailiwick.sock" "$@"
