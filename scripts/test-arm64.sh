#!/usr/bin/env bash
# test-arm64.sh [ARGUMENT...]: cross-compiles the server for arm64, and runs tests under QEMU's user-mode emulation. The
# arguments are those of scripts/test.sh. By default, the unit and SQL tests of `make test` run.
#
# QEMU keeps the host's stronger memory order, so a missing barrier cannot fail here.
set -euo pipefail
cd "$(dirname "$0")/.."
[ $# -gt 0 ] || set -- --short unit/ sql/

if [ "$(uname -m)" = aarch64 ]; then # The rule below would pass every program to QEMU, including QEMU itself.
    scripts/build.sh release
    exec scripts/test.sh "$@"
fi
if [ -z "${KL_OWN_MOUNTS:-}" ]; then
    scripts/setup.sh test arm64
    scripts/build.sh arm64 tests/unit/unit unit-os unit-client test-server kalam
    KL_OWN_MOUNTS=1 exec unshare --map-root-user --mount scripts/test-arm64.sh "$@"
fi

# The tests start programs themselves, so the kernel must pass them to QEMU. The rule applies only to this namespace.
if ! mount -t binfmt_misc binfmt_misc /proc/sys/fs/binfmt_misc; then
    echo "Linux 6.7 or later is required to register an emulator in a user namespace" >&2
    exit 1
fi
# The rule matches the machine 183 (AArch64) at offset 18 of the ELF header, and P preserves argv[0].
printf '%s' ":arm64:M:18:\\xb7\\x00::$PWD/scripts/qemu-arm64.sh:P" >/proc/sys/fs/binfmt_misc/register

KALAMDB_BUILD=build/arm64 exec scripts/test.sh --jobs "$(nproc)" --timeout 1800 "$@"
