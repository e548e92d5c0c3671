#!/usr/bin/env bash
# test-fresh-machine.sh release|test: checks `make demo` and `make run` in a clone of HEAD, on a minimal Debian that has
# only git, make and micromamba. The script needs root, micromamba, and about 6 GB in build/package.
#
#   release   runs as root on Debian 12, then runs `make release`, and copies its files to build/dist
#   test      runs as an ordinary user with sudo on Debian 13, then runs `make test ONLY=.` with the seed KL_IT_SEED
set -euo pipefail
cd -P "$(dirname "$0")/.."
seed=${KL_IT_SEED:-random}
[ "$(id -u)" -eq 0 ] || exec sudo env "KL_IT_SEED=$seed" "$PWD/scripts/test-fresh-machine.sh" "$@"
case "$*" in
# This clone has the same path as this tree, because the package tests search the files for that path.
release) version=12 account=root clone=$PWD goal='make release' ;;
test) version=13 account=user clone=/home/user/kalamdb goal="CI=1 KL_IT_SEED=$seed make test ONLY=." ;;
*)
    echo "usage: scripts/test-fresh-machine.sh release|test" >&2
    exit 2
    ;;
esac
scripts/install-packages.sh scripts/packages-package.txt
# shellcheck source=scripts/machine.sh
source scripts/machine.sh

# The commands of the README. The machine shares this machine's network, so the servers use unusual ports.
# shellcheck disable=SC2016 # the machine's shell expands the variables
steps='
git clone --quiet /srv/kalamdb.bundle "$1"
cd "$1"
setsid make demo LISTEN=127.0.0.1:8642 > >(tee /tmp/demo.log) &
demo=$!
until grep -qs "Local:" /tmp/demo.log && grep -q "^login " /tmp/demo.log; do
    kill -0 "$demo"
    sleep 1
done
curl -fsS "$(grep "Local:" /tmp/demo.log | grep -o "http://.*/")src/App.tsx" | grep -c useInbox
read -r email password < <(sed -En "s/^login +(\S+), password (\S+).*/\1 \2/p" /tmp/demo.log)
curl -fsS -o /dev/null --json "{\"email\": \"$email\", \"password\": \"$password\"}" \
    http://127.0.0.1:8642/v1/api/auth/login
kill -- "-$demo"
wait "$demo" || [ $? -eq 143 ]

make run LISTEN=127.0.0.1:8643 &
server=$!
until (exec 3<>/dev/tcp/127.0.0.1/8643) 2>/dev/null; do
    kill -0 "$server"
    sleep 1
done
build/release/kalam --url http://127.0.0.1:8643 --command "SELECT 6 * 7" | grep 42
kill "$server"
wait "$server" || [ $? -eq 143 ]
'

start_machine "$version"
git bundle create --quiet "$machine/srv/kalamdb.bundle" HEAD
on_machine apt-get install -q --no-install-recommends git make >/dev/null
install "$(command -v micromamba)" "$machine/usr/local/bin/"
# If this machine trusts additional certificate authorities, as it must behind some proxies, the new one does too.
cp -r /usr/local/share/ca-certificates "$machine/usr/local/share/"
on_machine update-ca-certificates >/dev/null
printf '%s\n' 'export {NODE_EXTRA_CA_CERTS,PIP_CERT,SSL_CERT_FILE}=/etc/ssl/certs/ca-certificates.crt' \
    "$steps" "$goal" >"$machine/srv/steps.sh"
chmod a+r "$machine"/srv/*
if [ "$account" != root ]; then
    on_machine useradd --create-home "$account"
    echo "$account ALL=(ALL) NOPASSWD: ALL" >"$machine/etc/sudoers.d/$account"
fi

on_machine runuser --login "$account" --command "bash -e /srv/steps.sh ${clone@Q}" </dev/null
if [ "$1" = release ]; then
    cp -r "$machine$clone/build/dist" "$work/dist"
    rm -rf build/dist
    mv "$work/dist" build/dist
fi
