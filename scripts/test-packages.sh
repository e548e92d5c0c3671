#!/usr/bin/env bash
# test-packages.sh [PART...]: tests the output of `make release`, in build/dist. The script needs root. The parts are:
#
#   files          the checksums, and the name of the image in the chart and the Compose files
#   deb12, deb13   on a new Debian machine (scripts/machine.sh): the service, the first login, an import of 500,000
#                  rows, and a backup that is restored after the package has been removed and installed again
#   tar            on a new Debian 13 machine that has only the tarball and Node: the README's example, and `kalam init`
#   mixed          on a new Debian 13 machine: data directories, backups and snapshot transfers between the tarball and
#                  the package for Debian 13, which have different versions of RocksDB
#   image          under Podman: the health check, a published port, and the data after a restart and a replacement
#   devcontainer   under Podman: the build of its Dockerfile, `kalam init` and `kalam dev`
#
# No package may contain the path of this source tree, and each must have the licenses of its libraries.
# scripts/test-pages.sh tests the commands in docs/operating on such machines.
set -euo pipefail
cd "$(dirname "$0")/.."

# The script has its own mounts, because crun needs cgroup v2 in /sys/fs/cgroup, even if the host also uses v1.
[ -n "${KL_OWN_MOUNTS:-}" ] || KL_OWN_MOUNTS=1 exec unshare --mount scripts/test-packages.sh "$@"
if [ "$(stat --file-system --format %T /sys/fs/cgroup)" != cgroup2fs ]; then
    umount --lazy /sys/fs/cgroup
    mount -t cgroup2 cgroup2 /sys/fs/cgroup
fi

. scripts/machine.sh
here=$PWD
dist=build/dist
report_ok() { printf '%s\n' "ok     $*"; }

# Podman keeps its state in $work, and does not depend on systemd or on the host's firewall.
engine() {
    DISABLE_HC_SYSTEMD=true podman --root "$work/storage" --runroot "$runtime/storage" --tmpdir "$runtime/libpod" \
        --storage-opt overlay.skip_mount_home=true --storage-driver overlay --runtime crun --cgroup-manager cgroupfs \
        --events-backend none "$@"
}
runtime=$(mktemp -d -p /tmp) # Podman limits the length of this path
# Podman's default limits may exceed those that this process is allowed to set.
limits=(--ulimit "nofile=$(ulimit -Hn)" --ulimit nproc=4096)
run_options=(--detach --cgroups disabled "${limits[@]}")
downloads=

remove_containers() {
    [ ! -d "$work/storage" ] || engine rm --all --force --time 0 >/dev/null
    [ -z "$downloads" ] || kill "$downloads" 2>/dev/null || true
    downloads=
}
trap 'remove_containers; stop_machine; rm -rf "$work" "$runtime"' EXIT

# eventually SECONDS COMMAND...: repeats a command until it succeeds. The last attempt prints its errors.
eventually() {
    local deadline=$((SECONDS + $1))
    while [ $SECONDS -lt $deadline ]; do
        "${@:2}" >/dev/null 2>&1 && return
        sleep 0.2
    done
    "${@:2}"
}

# has_no_path ROOT PATH...: fails if a file under these paths, relative to ROOT, contains the path of the source tree.
has_no_path() {
    local status=0
    env -C "$1" grep -rlF "$here" "${@:2}" || status=$?
    if [ $status -ne 1 ]; then
        echo "The files above contain the build path $here, or cannot be read" >&2
        return 1
    fi
}

# has_licenses DIRECTORY LIBRARY...: checks that a package lists these libraries and those that every package contains,
# and that each listed library has a license.
has_licenses() {
    local name
    for name in raft llhttp stop-words unicode-tables duckdb duckdb-icu duckdb-jemalloc usearch preact \
        @codemirror/view "${@:2}"; do
        grep -qP "^$name\t" "$1/libraries.tsv" || { echo "$1/libraries.tsv does not list $name" >&2 && return 1; }
    done
    while read -r name _; do
        [ -n "$(find "$1/licenses/$name" -type f -size +0)" ] || { echo "$name has no license" >&2 && return 1; }
    done < <(tail -n +2 "$1/libraries.tsv")
}

# install_node ROOT: installs the pinned Node and npm into ROOT/usr/local.
install_node() {
    copy_node "$1"
    cp -rL build/deps/nodes/node_modules/npm "$1/usr/local/lib/"
    ln -s ../lib/npm/bin/npm-cli.js "$1/usr/local/bin/npm"
}

test_files() {
    local name names tags
    (cd $dist && sha256sum --quiet --check SHA256SUMS)
    diff <(ls -I SHA256SUMS $dist) <(awk '{ print $2 }' $dist/SHA256SUMS)

    # The chart and the Compose files must name a tag that loading the archive creates.
    tags=$(tar -xOf $dist/*-image.tar manifest.json)
    names=$(tar -xOf $dist/*-chart.tgz kalamdb/values.yaml | cat - $dist/compose*.yml | grep -oP 'image: \K.*')
    for name in $names; do
        [[ $name != *:latest && $tags =~ [\"/]"$name"\" ]] || { echo "the image has no tag $name" >&2 && return 1; }
    done
    report_ok "the checksums match, and the chart and the Compose files use the released image"
}

# check_deb RELEASE: tests the package for one release of Debian.
check_deb() {
    echo "Debian $1:"
    start_machine "$1"
    cp $dist/kalamdb_*-debian"$1"_*.deb "$machine/root/kalamdb.deb"
    script_on_machine <<'END'
install() { apt-get install -q ./kalamdb.deb >/dev/null 2>&1; }
sums() { kalam --csv -c 'SELECT count(*), sum(price) FROM shop.items' | tail -n 1; }
install
[ "$(kalam --csv -c 'SELECT CURRENT_USER()' | tail -n 1)" = root ]
curl -s http://127.0.0.1:8080/v1/api/auth/setup \
    --json '{"user": "eve", "password": "SecureKey123!", "root_password": "SecureKey123!"}' | grep disabled >/dev/null
echo 'ok     the package installs, its service starts, and only the system user root logs in as root'

seq 500000 | awk 'BEGIN { print "id,name,price" } { print $1 ",name " $1 "," $1 / 100 }' >items.csv
kalam -c 'CREATE NAMESPACE shop' >/dev/null
kalam -c 'CREATE TABLE shop.items (id BIGINT PRIMARY KEY, name TEXT, price DECIMAL(12,2))' >/dev/null
kalam import items.csv shop.items >/dev/null
before=$(sums)
[ "${before%%,*}" = 500000 ]
echo "ok     the server imports 500,000 rows: $before"

kalam -c "BACKUP DATABASE TO 'one'" >/dev/null
# If a backup to /tmp succeeds, it must be in the real /tmp and not in a private one of the service.
if kalam -c "BACKUP DATABASE TO '/tmp/one'" 2>/dev/null; then [ -e /tmp/one/backup.json ]; fi
apt-get remove -q kalamdb >/dev/null 2>&1
install
[ "$(systemctl is-enabled kalamdb)" = enabled ]
[ "$(sums)" = "$before" ]
apt-get purge -q kalamdb >/dev/null 2>&1
[ "$(systemctl is-active kalamdb)" != active ]
[ -e /var/lib/kalamdb/rocksdb ]
rm -r /var/lib/kalamdb
install
kalam -c "RESTORE DATABASE FROM '/var/backups/kalamdb/one'" >/dev/null
[ "$(sums)" = "$before" ]
echo 'ok     removing the package keeps the data, and a new installation restores the backup'
END
    has_no_path "$machine" usr/bin/kalam usr/bin/kalamdb-server usr/lib/kalamdb usr/share/doc/kalamdb
    has_licenses "$machine/usr/share/doc/kalamdb"
}

test_deb12() { check_deb 12; }
test_deb13() { check_deb 13; }

# readme_block LANGUAGE: prints the first block of that language in the README.
readme_block() {
    awk -v fence='```'"$1" '$0 == fence { inside = 1; next } inside && /^```/ { exit } inside' README.md
}

test_tar() {
    start_machine 13
    tar xzf $dist/kalamdb-*-linux-*.tar.gz -C "$machine/opt"
    install_node "$machine"
    readme_block sql >"$machine/root/hello.sql"
    readme_block ts >"$machine/root/hello.mjs"
    { declare -f eventually && cat <<'END'; } | script_on_machine
PATH=$(echo /opt/kalamdb-*/bin):$PATH
kalamdb-server --data /var/data >/dev/null 2>&1 &
server=$!
eventually 60 kalam -c 'SELECT 1'
kalam -c 'SELECT a FROM (VALUES (1)) t(a) GROUP BY a' >/dev/null # loads DuckDB

curl -fsSO http://127.0.0.1:8080/sdk/client.tgz
npm init -y >/dev/null && npm install --offline --silent ./client.tgz
kalam -f hello.sql >/dev/null
node hello.mjs >hello.out &
program=$!
eventually 60 grep Hello hello.out
# The program prints the row before the server has stored it.
is_stored() { [[ $(kalam -c "EXECUTE AS USER 'alice' (SELECT body FROM chat.messages)") == *Hello* ]]; }
eventually 60 is_stored
kill $program # fails if the program has exited
kill $server
wait $server

kalam init my-app >/dev/null
cmp client.tgz my-app/vendor/client.tgz
cd my-app
kalam dev --test </dev/null | grep '"url"' >/dev/null # starts a server, and applies the project's migrations
END
    cmp $dist/client.tgz "$machine/root/client.tgz"
    has_no_path "$machine" opt
    has_licenses "$machine"/opt/kalamdb-*/share/doc/kalamdb 'librocksdb[0-9.]+' 'libcurl4(t64)?' librdkafka1 \
        'libicu[0-9]+'
    report_ok "on Debian 13, the tarball runs the README's example and kalam init"
}

test_mixed() {
    start_machine 13 "$here"
    script_on_machine <<'END'
cd /mnt
apt-get install -q ./build/dist/kalamdb_*-debian13_*.deb >/dev/null 2>&1
systemctl stop kalamdb
tar xzf build/dist/kalamdb-*-linux-*.tar.gz -C /opt --strip-components=1
build/deps/bin/node --import tsx --test-reporter spec tests/packages/mixed_builds.test.ts {/opt,/usr}/bin/kalamdb-server
END
    report_ok "the builds of Debian 12 and 13 read each other's data"
}

# start_server: starts the image as the container `db`, on the volume `data`, and waits for its health check.
start_server() {
    engine run "${run_options[@]}" --name db --network slirp4netns --publish 127.0.0.1::8080 --volume data:/data \
        kalamdb:latest >/dev/null
    eventually 60 engine healthcheck run db
}

# query_notes TOKEN: checks through the published port that the token is valid, and that its user's row exists.
query_notes() {
    curl -fsS "http://$(engine port db 8080)/v1/api/sql" -H "Authorization: Bearer $1" \
        --json '{"sql": "SELECT body FROM app.notes"}' | grep -q persistent
}

# Checks that OpenSSL in the image reads the bundle of authorities, by replacing it with a server's certificate.
has_default_authorities() {
    openssl req -x509 -newkey rsa:2048 -noenc -subj /CN=test -addext subjectAltName=IP:127.0.0.1 \
        -keyout "$work/key.pem" -out "$work/cert.pem" 2>/dev/null
    chmod 644 "$work/key.pem"
    engine run "${run_options[@]}" --name tls --network none --volume "$work/key.pem:/key.pem:ro" \
        --volume "$work/cert.pem:/etc/ssl/certs/ca-certificates.crt:ro" \
        --env=KALAMDB_SERVER_TLS_{CERT=/etc/ssl/certs/ca-certificates.crt,KEY=/key.pem} kalamdb:latest >/dev/null
    eventually 60 engine exec tls kalam -u https://127.0.0.1:8080 -c '\health live'
}

test_image() {
    local archive root megabytes token
    archive=$(echo $dist/kalamdb-*-image.tar)
    skopeo --insecure-policy copy --quiet "docker-archive:$archive" "oci:$work/oci:kalamdb" # verifies the digests
    umoci unpack --image "$work/oci:kalamdb" "$work/bundle"
    root=$work/bundle/rootfs
    megabytes=$(du -sm "$root" | cut -f1)
    [ "$megabytes" -lt 150 ] || { echo "the image has $megabytes MB, but must have less than 150" >&2 && return 1; }
    has_no_path "$root" .
    has_licenses "$root/usr/share/doc/kalamdb" librocksdb9.10 libc6 tzdata ca-certificates
    report_ok "skopeo accepts the image, which has $megabytes MB"

    engine load --quiet --input "$archive" >/dev/null
    start_server
    engine exec --interactive db kalam >/dev/null <<'END'
CREATE NAMESPACE app;
CREATE TABLE app.notes (id INT PRIMARY KEY, body TEXT) WITH (TYPE = 'USER');
CREATE USER 'alice' WITH PASSWORD 'SecureKey123!';
EXECUTE AS USER 'alice' (INSERT INTO app.notes VALUES (1, 'persistent'));
SELECT now() AT TIME ZONE 'Asia/Calcutta';
SELECT a FROM (VALUES (1)) t(a) GROUP BY a;
END
    [[ $(engine exec db kalam --csv -c "SELECT lower('JOSÉ'), to_tsvector('simple', 'Über')") == *josé*über* ]]
    has_default_authorities
    engine exec db kalam export system.users /tmp/users.parquet >/dev/null # kalam loads DuckDB too
    token=$(curl -fsS "http://$(engine port db 8080)/v1/api/auth/login" \
        --json '{"user": "alice", "password": "SecureKey123!"}' | grep -oP '"access_token":"\K[^"]+')
    query_notes "$token"

    engine stop --time 90 db >/dev/null
    [ "$(engine inspect --format '{{.State.ExitCode}}' db)" = 0 ]
    engine start db >/dev/null
    eventually 60 query_notes "$token"

    # A new container has only the volume, as after an upgrade. The old one is killed.
    engine rm --force --time 0 db >/dev/null
    start_server
    query_notes "$token"
    report_ok "the image runs under Podman, and keeps its data and logins after a restart and in a new container"
}

# Builds the released Dockerfile without a registry. Debian 12 with Node, and this machine's Python, replace its
# base images, and a local web server replaces the download address.
test_devcontainer() {
    local project=$work/project base=$work/base port
    create_debian 12
    cp -a "$debian" "$base"
    install_node "$base"
    chroot "$base" useradd --create-home --uid 1000 node
    cp -r /usr/local/share/ca-certificates "$base/usr/local/share/" # a proxy may need them
    chroot "$base" update-ca-certificates >/dev/null 2>&1
    tar -C "$base" -c . | engine import --quiet - localhost/base >/dev/null
    tar -C "$(python3 -c 'import sys; print(sys.base_prefix)')" --transform 's,^\.,usr/local,S' -c . |
        engine import --quiet - docker.io/library/python:3.15-slim-bookworm >/dev/null

    install -d -o 1000 "$project"
    tar -xzf $dist/kalamdb-devcontainer.tar.gz -C "$project"
    python3 -u -m http.server --bind 127.0.0.1 --directory $dist 0 >"$work/downloads" 2>/dev/null &
    downloads=$!
    eventually 60 grep port "$work/downloads"
    port=$(grep -oP 'port \K\d+' "$work/downloads")
    engine build --quiet --layers=false --isolation chroot "${limits[@]}" --from localhost/base --tag dev \
        --build-arg "RELEASE_URL=http://127.0.0.1:$port" "$project/.devcontainer" >/dev/null

    # An editor forwards ports by connecting to 127.0.0.1 inside the container.
    engine run "${run_options[@]}" --name dev --network slirp4netns --user node --volume "$project:/app" \
        --workdir /app --env={NODE_EXTRA_CA_CERTS,PIP_CERT}=/etc/ssl/certs/ca-certificates.crt \
        dev sh -c 'kalam init --template assistant-python && exec kalam dev' >/dev/null
    eventually 600 engine exec dev curl -fsS http://127.0.0.1:{5173/,8000/openapi.json,8080/health} --fail-early ||
        { engine logs dev >&2 && return 1; }
    report_ok "the development container runs kalam init and kalam dev"
}

[ $# -gt 0 ] || set -- files deb12 deb13 tar mixed image devcontainer
for part in "$@"; do
    "test_$part"
    remove_containers
    stop_machine
done
