# shellcheck shell=bash
# Provides retries for the downloads of the setup scripts, which source this file.

# retry COMMAND...: runs an idempotent command until it succeeds, at most three times.
retry() {
    local delay
    for delay in 2 10; do
        "$@" && return
        echo "$1 failed; trying again in $delay seconds" >&2
        sleep "$delay"
    done
    "$@" && return
    echo "This step failed three times: $*" >&2
    echo "Check the errors above and the network, then run your command again. It continues where it stopped." >&2
    return 1
}
