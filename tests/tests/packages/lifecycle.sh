#!/usr/bin/env bash
# The life of the Debian package, from /mnt/old/*.deb to /mnt/new/*.deb. Runs in sandbox.sh only.
set -Eeuo pipefail
[ "$(findmnt --noheadings --output SOURCE /)" = copy ]
trap 'echo "line $LINENO failed: $BASH_COMMAND"; systemctl status bailiwick || true; tail -n 30 /mnt/log' ERR

main() {
    package --purge bailiwick 2>/dev/null
    installs_and_starts_as_its_user
    reloads_and_rewrites_its_configuration
    upgrades_with_data_and_configuration
    keeps_data_when_removed
    starts_before_its_cluster
    starts_from_the_files_of_init
    does_not_retry_an_invalid_configuration
    leaves_nothing_when_purged
}

package() { dpkg --no-triggers --force-unsafe-io --force-confold "$@"; }
unit() { systemctl show --value --property "$1" bailiwick; }
setting() { redis-cli CONFIG GET "$1" | tail -n 1; }

# Checks the output of a command against a pattern.
prints() {
    local output
    output=$("${@:2}" || true)
    # shellcheck disable=SC2053
    [[ $output == $1 ]] || { echo "${*:2}: expected '$1', got '$output'" && return 1; }
}

soon() {
    local deadline=$((SECONDS + 60))
    until "$@" &>/dev/null || ((SECONDS > deadline)); do sleep 0.05; done
    "$@"
}

installs_and_starts_as_its_user() {
    package --install /mnt/old/*.deb
    prints '' sh -c 'systemd-analyze verify --man=no bailiwick.service 2>&1 | grep bailiwick'
    prints enabled unit UnitFileState
    prints active unit ActiveState
    prints OK redis-cli SET greeting hello
    prints bailiwick ps -o user:20= "$(unit MainPID)"
    prints '*NoNewPrivs:?1*Seccomp:?2*' cat "/proc/$(unit MainPID)/status"
    prints 'ro,*' findmnt --task "$(unit MainPID)" --noheadings --output VFS-OPTIONS /
    prints 'bailiwick 640' stat -c '%U %a' /etc/bailiwick/bailiwick.toml
    prints hello redis-cli EVAL "return redis.call('GET', KEYS[1])" 1 greeting
    prints OK redis-cli SAVE
}

reloads_and_rewrites_its_configuration() {
    echo 'slowlog-max-len = 77' >>/etc/bailiwick/bailiwick.toml
    systemctl reload bailiwick
    soon prints 77 setting slowlog-max-len
    prints OK redis-cli CONFIG SET timeout 900
    prints OK redis-cli CONFIG REWRITE
}

has_data_and_configuration() {
    prints hello redis-cli GET greeting
    prints 77 setting slowlog-max-len
    prints 900 setting timeout
}

upgrades_with_data_and_configuration() {
    package --install /mnt/new/*.deb
    # A process of the old version would have a file that is deleted.
    prints /usr/bin/bailiwick readlink "/proc/$(unit MainPID)/exe"
    prints 'Ready for commands' unit StatusText
    prints '*stopped; everything*' cat /mnt/log
    has_data_and_configuration
}

keeps_data_when_removed() {
    package --remove bailiwick
    prints '' pgrep --uid bailiwick
    [ ! -e /usr/bin/bailiwick ]
    package --install /mnt/new/*.deb
    has_data_and_configuration
}

starts_before_its_cluster() {
    local node='[[node]]\nid = %s\nregion = "a"\nclient = "127.0.0.1:%s"\npeer = "127.0.0.1:%s"\n'
    echo 'cluster = "test"' >/etc/bailiwick/cluster.toml
    # shellcheck disable=SC2059
    printf "$node" 1 6379 7379 2 6380 7380 >>/etc/bailiwick/cluster.toml
    chmod 644 /etc/bailiwick/cluster.toml
    sed -i 's/^# BAILIWICK_FLAGS/BAILIWICK_FLAGS/' /etc/default/bailiwick
    systemctl restart bailiwick
    soon prints 'Node 1 waits for node 2*' unit StatusText
    bailiwick --cluster /etc/bailiwick/cluster.toml --node 2 --data /tmp/second &>>/mnt/log &
    soon prints 'Ready for commands' unit StatusText
    soon prints OK redis-cli SET replicated yes
    kill $!
    wait
}

# The commands are those of the manual's page on production.
starts_from_the_files_of_init() {
    systemctl stop bailiwick
    systemctl reset-failed bailiwick
    rm -r /var/lib/bailiwick/node
    sed -i 's/^BAILIWICK_FLAGS/# &/' /etc/default/bailiwick
    bailiwick init shop --nodes 127.0.0.1 --out /tmp/shop >/dev/null
    install -o bailiwick -g bailiwick -m 0600 /tmp/shop/node-1/* /etc/bailiwick/
    echo 'BAILIWICK_FLAGS="--data /var/lib/bailiwick/node"' >>/etc/default/bailiwick
    systemctl restart bailiwick
    soon prints OK redis-cli --no-auth-warning -u "$(cat /tmp/shop/url)" --cacert /tmp/shop/ca.crt SET a 1
}

does_not_retry_an_invalid_configuration() {
    echo 'fsync = "sometimes"' >>/etc/bailiwick/bailiwick.toml
    # So many starts in a few seconds would be refused for their number.
    systemctl reset-failed bailiwick
    systemctl restart bailiwick || true
    prints failed unit ActiveState
    prints 2 unit ExecMainStatus
}

leaves_nothing_when_purged() {
    local files
    mapfile -t files < <(dpkg --listfiles bailiwick | grep bailiwick)
    package --purge bailiwick
    prints '' ls -d "${files[@]}" /{run,var/lib}/bailiwick 2>/dev/null
    prints '' find /etc /var/lib/{systemd,dpkg} -name '*bailiwick*'
    prints '' grep bailiwick /etc/{passwd,group} /var/lib/dpkg/statoverride
}

main
