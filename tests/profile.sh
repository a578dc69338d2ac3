# shellcheck shell=bash
# Read by tests/run and tests/one, at the top of the repository and with TEST_PROFILE set.

# Runs a command of Cargo with that profile. `checks` also gets the settings that a profile cannot
# hold. No other does, since Cargo would rebuild what it has built without them.
cargo_with_profile() (
    if [ "$TEST_PROFILE" = checks ]; then
        export RUSTC_WORKSPACE_WRAPPER=${RUSTC_WORKSPACE_WRAPPER-$(realpath tests/rustc)}
        # Seeding from CPU jitter costs each of the tests' thousands of nodes 50 ms. The kernel seeds
        # them instead.
        export AWS_LC_SYS_NO_JITTER_ENTROPY=${AWS_LC_SYS_NO_JITTER_ENTROPY-1}
    fi
    exec cargo "$1" --profile "$TEST_PROFILE" "${@:2}"
)
