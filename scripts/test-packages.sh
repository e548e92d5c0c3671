#!/usr/bin/env bash
# Tests the output of `make package` on new Debian 12 machines (scripts/machine.sh). The script needs root. It checks:
#
#   - the Debian package: the service, the first login, an import of 500,000 rows, and a backup that is restored after
#     the package has been removed and installed again;
#   - the tarball, on a machine without the package;
#   - the image archive: its digests, its size, and the time until the first query succeeds;
#   - that none of them contains the path of this source tree.
#
# scripts/test-pages.sh tests the commands in docs/operating on such machines.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/machine.sh
report_ok() { printf '%s\n' "ok     $*"; }

# has_no_path PATH...: fails if a file under these paths, relative to $machine, contains the path of the source tree.
has_no_path() {
    if (cd "$machine" && grep -rlF "$here" "$@"); then
        echo "The files above contain the build path $here" >&2
        return 1
    fi
}
here=$PWD

start_machine
cp build/package/kalamdb_*.deb "$machine/root/kalamdb.deb"
script_on_machine <<'END'
install() { apt-get install -q ./kalamdb.deb >/dev/null 2>&1; }
sums() { kalam --csv -c 'SELECT count(*), sum(price) FROM shop.items' | tail -n 1; }
install
[ "$(kalam --csv -c 'SELECT CURRENT_USER()' | tail -n 1)" = root ]
echo 'ok     the package installs, its service starts, and the system user root logs in as root'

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
apt-get purge -q kalamdb >/dev/null 2>&1
[ "$(systemctl is-active kalamdb)" != active ]
[ -e /var/lib/kalamdb/rocksdb ]
rm -r /var/lib/kalamdb
install
kalam -c "RESTORE DATABASE FROM '/var/backups/kalamdb/one'" >/dev/null
[ "$(sums)" = "$before" ]
echo 'ok     removing the package keeps the data, and a new installation restores the backup'
END
has_no_path usr/bin/kalam usr/bin/kalamdb-server usr/lib/kalamdb usr/share/doc/kalamdb

start_machine
tar xzf build/package/kalamdb-*-linux-*.tar.gz -C "$machine/opt"
script_on_machine <<'END'
cd /opt/kalamdb-*
bin/kalamdb-server --data /var/data >/dev/null 2>&1 &
until curl -sf http://127.0.0.1:8080/health >/dev/null; do sleep 0.1; done
bin/kalam -c 'SELECT a FROM (VALUES (1)) t(a) GROUP BY a' >/dev/null # loads DuckDB
kill %1
wait %1
END
has_no_path opt
report_ok "the tarball runs on a machine without the package"

start_machine
archives=(build/package/kalamdb-*-image.tar)
skopeo --insecure-policy copy --quiet "docker-archive:${archives[-1]}" "oci:$work/oci:kalamdb" # verifies the digests
skopeo inspect --config --raw "docker-archive:${archives[-1]}" | grep -q '"Healthcheck"'
umoci unpack --image "$work/oci:kalamdb" "$work/bundle"
image=$work/bundle/rootfs
megabytes=$(du -sm "$image" | cut -f1)
[ "$megabytes" -lt 150 ]
cp -a "$image" "$machine/srv/image"
has_no_path srv/image
settings="$(skopeo inspect --format '{{range .Env}}{{.}} {{end}}' "oci:$work/oci:kalamdb")"
settings+=" KALAMDB_JWT_SECRET=$(openssl rand -hex 32)"
took=$({ echo "export $settings" && cat <<'END'; } | script_on_machine
mkdir /srv/image/proc # a container engine would mount /proc too
mount -t proc proc /srv/image/proc
inside=(/usr/sbin/chroot --userspec=10001:10001 /srv/image)
start=$(date +%s%N)
"${inside[@]}" /usr/bin/kalamdb-server >/dev/null 2>&1 &
until "${inside[@]}" /usr/bin/kalam -c 'SELECT 1' >/dev/null 2>&1; do sleep 0.01; done
echo $((($(date +%s%N) - start) / 1000000))
"${inside[@]}" /usr/bin/kalam -c "SELECT now() AT TIME ZONE 'Asia/Calcutta'" >/dev/null
kill %1
wait %1
END
)
report_ok "the image is $megabytes MB, and its first query succeeds after $took ms"
