#!/bin/sh
# Prepares the cluster for a number of pods, before Kubernetes changes anything: sets the rules of
# groups, and drains and forgets the nodes of the pods that will go. Needs the variables of pods.sh.
#
#   scale.sh REPLICAS SECONDS [GROUP:MEMBERS ...]
#
# A pod cannot do this itself: when it is told to end, it does not know whether it will come back.
set -u
replicas=$1
until=$(($(date +%s) + $2))
shift 2

if [ "$replicas" = 0 ]; then
    echo 'all pods stop, and stay members of the cluster'
    exit 0
fi

# Sends a command to the first pod that stays and executes it. Prints the reply, or the last error.
ask() {
    for ordinal in $(seq 0 $((replicas - 1))); do
        host=$host_prefix$ordinal$host_suffix
        reply=$(timeout 20 redis-cli -e -h "$host" -p "$client_port" ${ca_file:+--tls --cacert "$ca_file"} \
            ${BAILIWICK_USER:+--user "$BAILIWICK_USER"} "$@" 2>&1) && echo "$reply" && return
        case $reply in ERR* | *NOAUTH* | *NOPERM*) break ;; esac
    done
    echo "$*: ${reply:-no reply}"
    return 1
}

# Waits for a moment, or gives up with this reason.
pause() {
    if [ "$(date +%s)" -ge "$until" ]; then
        printf 'no pod is removed, because time has run out:\n%s\n' "$1"
        exit 1
    fi
    sleep 1
}

# Ends the job if a reply says that the user is refused, which no retry would change.
check_access() {
    case $1 in
    *NOAUTH* | *NOPERM*)
        printf 'cannot act as user %s; check auth.user and the Secret:\n%s\n' "${BAILIWICK_USER:-default}" "$1"
        exit 1
        ;;
    esac
}

until members=$(ask CLUSTER MEMBERS); do
    check_access "$members"
    # An upgrade may be what a broken cluster needs.
    if ! getent hosts "$host_prefix$replicas$host_suffix" >/dev/null; then
        echo "no node answers, and no pod has to go: $members"
        exit 0
    fi
    pause "$members"
done

for group; do
    rule="${group%:*} REGIONS $region:${group##*:}"
    # Pods can also be upgraded while the cluster takes no rules.
    refusal=$(ask GROUP SET $rule) || ask GROUP CREATE $rule || { check_access "$refusal" && echo "$refusal"; }
done

leaving=$(echo "$members" | awk -v prefix="$host_prefix" -v suffix="$host_suffix:$peer_port" -v replicas="$replicas" '
    field == "node" && /^[0-9]+$/ { node = $0 }
    field == "peer" {
        ordinal = substr($0, length(prefix) + 1) + 0
        if ($0 == prefix ordinal suffix && ordinal >= replicas + 0) print node
    }
    { field = $0 }')
[ -n "$leaving" ] || exit 0

trap 'for node in $leaving; do ask CLUSTER DRAIN "$node" CANCEL >/dev/null; done' EXIT
trap 'exit 1' INT TERM
for node in $leaving; do
    echo "draining node $node"
    until refusal=$(ask CLUSTER DRAIN "$node"); do pause "$refusal"; done
done

# Whether the plan on standard input has nothing left to move from any of the nodes.
are_empty() {
    awk -v nodes="$(echo $leaving)" '
        field == "node" { node = $0 }
        field == "remaining" && $0 == 0 { empty[node] = 1 }
        { field = $0 }
        END { for (at = split(nodes, all); at > 0; at--) if (!(all[at] in empty)) exit 1 }'
}
until plan=$(ask CLUSTER PLAN) && echo "$plan" | are_empty; do pause "$plan"; done

for node in $leaving; do
    until refusal=$(ask CLUSTER FORGET "$node"); do pause "$refusal"; done
    echo "node $node is forgotten"
done
trap - EXIT
