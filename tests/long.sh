# shellcheck shell=bash
# The parts of `tests/run --long`, which reads this file. The first part that fails ends the run.

PARTS=(change variants upgrade exchange planner spreading isolation narrow_lines chaos injected steady seeds valgrind_keyspace valgrind_scripts parsers scripts pressure tls_records kubernetes dist)

# The releases to which an upgrade can be taken back.
RELEASED_COMMITS=(226e82a ec6dd74 5b16809)

long_run() {
    local part
    for part in "$@"; do
        [[ " ${PARTS[*]} " == *" $part "* ]] || fail "there is no part $part, only ${PARTS[*]}"
    done
    [ $# -gt 0 ] || set -- "${PARTS[@]}"
    install_programs valgrind:valgrind git:git
    mkdir -p "${CARGO_TARGET_DIR:-target}/tmp"
    target=$(realpath "${CARGO_TARGET_DIR:-target}")
    for part in "$@"; do
        "long_$part"
    done
}

long_change() {
    check_change
}

# The system tests that name this part in their reason for being ignored.
long_variants() {
    local names
    names=$(grep -rhA1 -- '--long variants"]' tests/tests | sed -nE 's/^fn (\w+)\(.*/::\1/p')
    build
    # shellcheck disable=SC2086
    step cargo_test --test system -- --ignored ${names:?}
}

# BAILIWICK_RELEASED_BIN names the released program, if it has been built already.
long_upgrade() {
    local commit
    build
    if [ -n "${BAILIWICK_RELEASED_BIN-}" ]; then
        upgrade_from "$BAILIWICK_RELEASED_BIN"
        return
    fi
    for commit in "${RELEASED_COMMITS[@]}"; do
        build_released "$commit"
        upgrade_from "$released"
    done
}

# Sets `released` to the program of a commit.
build_released() {
    local sources=$target/tmp/$1
    mkdir -p "$sources"
    git archive "$1" | tar -x -C "$sources"
    step cargo build --locked --manifest-path "$sources/Cargo.toml" --target-dir "$sources/target"
    released=$sources/target/debug/bailiwick
}

upgrade_from() {
    local program
    program=$(realpath -e "$1")
    BAILIWICK_RELEASED_BIN=$program step cargo_test --test system -- --ignored cluster::upgrade:: monitoring::status::
}

# BAILIWICK_PEERS names directories with a redis-server, separated by colons, if they are installed.
long_exchange() {
    local peers package peer
    IFS=: read -ra peers <<<"${BAILIWICK_PEERS-}"
    if [ ${#peers[@]} -eq 0 ]; then
        command -v micromamba >/dev/null || fail 'install micromamba, or set BAILIWICK_PEERS'
        for package in redis-server=7.2.11 redis-server=8.8 valkey-server=9.1; do
            peer=$target/tmp/${package/=/-}
            [ -x "$peer/bin/redis-server" ] || step micromamba create -qy -p "$peer" -c conda-forge "$package"
            peers+=("$peer/bin")
        done
    fi
    build
    for peer in "${peers[@]}"; do
        step "$peer/redis-server" --version
        PATH=$(realpath "$peer"):$PATH step cargo_test --test system -- --include-ignored rdb::exchange:: rdb::ambiguous::
        if [[ $("$peer/redis-server" --version) == 'Redis server v=8.8'* ]]; then
            SIMULATION_SEEDS=many PATH=$(realpath "$peer"):$PATH step cargo_test --test system -- notifications::random_
        fi
    done
}

long_tls_records() {
    build
    step cargo_test --test system -- --ignored tls::a_tls_1_2_connection
}

long_planner() {
    build
    step cargo_test --test system -- --ignored --nocapture cluster::planner::
}

long_spreading() {
    build
    step "$BUILT/differential" --way spread --seeds 100
    step cargo_test --test system -- --ignored --nocapture spreading::
}

long_isolation() {
    build
    step cargo_test --test system -- --ignored isolation::outages::
}

long_narrow_lines() {
    build
    step cargo_test --test system -- --ignored --nocapture narrow_lines::
}

long_chaos() {
    build
    released=${BAILIWICK_RELEASED_BIN-}
    [ -n "$released" ] || build_released "${RELEASED_COMMITS[-1]}"
    BAILIWICK_RELEASED_BIN=$released step chaos --seconds 1800 --fill-gaps
    BAILIWICK_RELEASED_BIN=$released step chaos --report
}

long_injected() {
    build
    step find_bug LostNodesServed 'is lost' three-nodes,queues,registers,kill-follower,kill-leader
    step find_bug MissingLogAccepted 'registers|without a log' one-node,registers,missing-log
    step find_bug ChildFenceForgotten 'token' stretched,locks,children,move
    step find_bug UnwatchedEditsIgnored 'show Audit' five-nodes,consumer-groups,rare-windows,slow-links,move
    step find_bug TransactionsNotSynced 'transactions' five-nodes,transactions,fsync-interval,power-cut-all
    step find_bug LibraryFailureIgnored 'ran after' three-nodes,functions,spread,move,rare-windows
    step find_bug UpkeepWaitsForGroup 'isolation' five-nodes,isolation,kill-majority,long-faults
    step find_bug LookupWithinConnectTimeout 'name-server' three-nodes,registers,name-server
    step find_bug ClockStepFollowed 'the lifetime of .* is wrong' regions,expiry,clock-step
    step find_bug RoundTorn 'transactions' one-node,shards,transactions,power-cut-all
    step find_bug RoundShownEarly 'transactions' one-node,shards,transactions,rare-windows,checkpoint
    step find_bug RoundIgnoresLocks 'transactions' one-node,shards,transactions,rare-windows,move
}

# Arguments: an injected bug, a pattern for the expected failure, and the features.
find_bug() {
    local output
    output=$("$BUILT/chaos" --directory "${scratch:?}/chaos" --seconds 600 --inject "$1" --only "$3") || true
    grep -E "^FAILED.*($2)" <<<"$output" || fail "chaos with $1 did not find '$2': $output"
}

long_steady() {
    build
    step chaos --round 5400 --only three-nodes,small-log,churn,transfer
}

chaos() {
    "$BUILT/chaos" --directory "$target/chaos" "$@"
}

long_seeds() {
    build
    export SIMULATION_SEEDS=many
    step cargo_test --lib --test simulation --test engine -- --skip fuzzed_
    step cargo_test --test system -- --include-ignored random_commands_ schedules_of_blocking_ \
        delivery::generated backup::bank durability::damage durability::power_cuts
    unset SIMULATION_SEEDS
}

long_valgrind_keyspace() {
    under_valgrind -p bailiwick-keyspace --lib
}

long_valgrind_scripts() {
    under_valgrind -p bailiwick-lua --lib
    under_valgrind -p bailiwick-state-machine --lib script::
}

# Valgrind only knows the blocks of the system's allocator. Unit tests use that one, and through it
# so does Lua; the node's mimalloc would hide a use after free.
under_valgrind() {
    local runner='["valgrind", "--quiet", "--error-exitcode=99", "--exit-on-first-error=yes"]'
    PROPTEST_CASES=4 step cargo test --locked --config "target.'cfg(unix)'.runner = $runner" "$@"
}

long_parsers() {
    SIMULATION_SEEDS=many step cargo_test --lib --test simulation -- --nocapture fuzzed_
    PROPTEST_CASES=50000 step cargo_test --lib -- parser::tests::any_split arbitrary_bytes \
        tampered_values any_bytes_are_answered
}

long_scripts() {
    build
    step "$BUILT/fuzz_scripts" --seconds 180 --file "$target/tmp/fuzz_scripts.lua"
}

long_pressure() {
    if ! unshare --mount true 2>/dev/null; then
        say 'NOT CHECKED: pressure, since this user may not mount file systems'
        return
    fi
    build
    step "$BUILT/pressure" --rounds 12
}

long_kubernetes() {
    local s3=$target/tmp/python-s3
    install_programs ip:iproute2
    provide_from_conda helm kubernetes-helm || fail 'install helm, or micromamba'
    provide_from_conda etcd etcd || fail 'install etcd, or micromamba'
    provide_from_conda kube-apiserver kubernetes-server || fail 'install kube-apiserver, or micromamba'
    build
    [ -x "$s3/bin/python" ] || python3 -m venv "$s3"
    step "$s3/bin/python" -m pip install --quiet --requirement tests/clients/s3.txt
    step tests/kubernetes/run "$BUILT/bailiwick" "$s3/bin/python"
}

# What optimising in one piece or aborting on panics could break: Lua's long jumps, the allocator,
# the ciphers, recovery, failover. BAILIWICK_DIST_BIN names the program, if it has been built already.
long_dist() {
    local program=${BAILIWICK_DIST_BIN:-$target/dist/bailiwick}
    [ -n "${BAILIWICK_DIST_BIN-}" ] || step cargo build --locked --profile dist
    program=$(realpath -e "$program")
    BAILIWICK_BIN=$program step cargo_test --test system -- protocol:: tls::as_redis:: \
        scripts_get_the_replies no_random_script_ends kill_under_load_loses cluster::failures::
}
