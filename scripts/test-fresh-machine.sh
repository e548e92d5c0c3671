#!/usr/bin/env bash
# test-fresh-machine.sh [root] [user]: checks that `make run` and `make test` work in a clone of HEAD on a minimal
# Debian that has only git and make: as root in root's home directory, and as an ordinary user with sudo. Each
# account gets a new machine. The script needs root, and about 6 GB in build/package.
# DEBIAN=13 selects Debian 13 instead of 12.
set -euo pipefail
cd "$(dirname "$0")/.."
[ "$(id -u)" -eq 0 ] || exec sudo env "DEBIAN=${DEBIAN:-12}" "$PWD/scripts/test-fresh-machine.sh" "$@"
scripts/install-packages.sh scripts/packages-package.txt
# shellcheck source=scripts/machine.sh
source scripts/machine.sh

# The commands of the README. The machine shares this machine's network, so the server uses an unusual port.
steps='
git clone --quiet /srv/kalamdb.bundle kalamdb
cd kalamdb
make run LISTEN=127.0.0.1:8643 &
server=$!
until (exec 3<>/dev/tcp/127.0.0.1/8643) 2>/dev/null; do
    kill -0 "$server"
    sleep 1
done
build/release/kalam --url http://127.0.0.1:8643 --command "SELECT 6 * 7" | grep 42
kill "$server"
wait "$server" || [ $? -eq 143 ]
CI=1 make test
'

# Creates the machine. If this machine trusts additional certificate authorities, as it must behind some proxies, the
# new one trusts them too.
prepare_machine() {
    start_machine
    git bundle create --quiet "$machine/srv/kalamdb.bundle" HEAD
    on_machine apt-get install -q --no-install-recommends git make >/dev/null
    cp -r /usr/local/share/ca-certificates "$machine/usr/local/share/"
    on_machine update-ca-certificates >/dev/null
    printf '%s\n' 'export NODE_EXTRA_CA_CERTS=/etc/ssl/certs/ca-certificates.crt' "$steps" >"$machine/srv/steps.sh"
    chmod a+r "$machine"/srv/*
}

[ $# -gt 0 ] || set -- root user
for account in "$@"; do
    echo "== a new machine, as $account"
    prepare_machine
    if [ "$account" != root ]; then
        on_machine useradd --create-home "$account"
        echo "$account ALL=(ALL) NOPASSWD: ALL" >"$machine/etc/sudoers.d/$account"
    fi
    on_machine runuser --login "$account" --command 'bash -e /srv/steps.sh' </dev/null
done
echo "make run and make test passed as: $*"
