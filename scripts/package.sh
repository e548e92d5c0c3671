#!/usr/bin/env bash
# package.sh [deb|tar|image]...: packages build/release into build/package. Without arguments, it creates all three:
#
#   kalamdb_VERSION_ARCH.deb            a package for Debian 12, with a service that runs as its own user
#   kalamdb-VERSION-linux-ARCH.tar.gz   a directory that runs on any system with glibc 2.36 (Debian 12) or later
#   kalamdb-VERSION-image.tar           an image for `docker load` or `podman load`, equivalent to the Dockerfile
#
# The image contains the tarball's files and a minimal base system. The script reads the image's settings from
# deploy/docker/Dockerfile, and needs no container engine.
set -euo pipefail
cd "$(dirname "$0")/.."

out=build/package
dockerfile=deploy/docker/Dockerfile
version=$(build/release/kalamdb-server --version | grep -oE '[0-9][0-9A-Za-z.+~-]*' | head -n 1)
arch=$(dpkg --print-architecture)
machine=$(uname -m)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$out"

# install_programs PREFIX DESTDIR: installs the stripped programs.
install_programs() {
    DESTDIR=$2 cmake --install build/release --prefix "$1" --strip >/dev/null
}

make_deb() {
    local root=$work/deb size depends legacy_zones=
    install_programs /usr "$root"
    install -Dm 644 deploy/package/kalamdb.service "$root/lib/systemd/system/kalamdb.service"
    install -Dm 644 deploy/package/server.toml "$root/etc/kalamdb/server.toml"
    install -Dm 644 deploy/package/logrotate "$root/etc/logrotate.d/kalamdb"
    install -Dm 644 deploy/package/completion.bash "$root/usr/share/bash-completion/completions/kalam"
    ln -s kalam "$root/usr/share/bash-completion/completions/kalamdb"
    ln -s kalam "$root/usr/share/bash-completion/completions/kalamdb-server"
    install -Dm 644 -t "$root/usr/share/doc/kalamdb" docs/server.toml.example docs/grafana.json \
        docs/operating/{alerts.yml,postgresql.sql}
    install -Dm 644 LICENSE "$root/usr/share/doc/kalamdb/copyright"
    mkdir -p "$root/usr/share/man/man1"
    help2man --no-info --name 'SQL and live queries from the command line' build/release/kalam |
        gzip -9n >"$root/usr/share/man/man1/kalam.1.gz"
    ln -s kalam.1.gz "$root/usr/share/man/man1/kalamdb.1.gz"
    help2man --no-info --name 'the database server' build/release/kalamdb-server |
        gzip -9n >"$root/usr/share/man/man1/kalamdb-server.1.gz"

    # dpkg-shlibdeps must run inside a source package.
    mkdir -p "$work/source/debian"
    printf 'Source: kalamdb\n\nPackage: kalamdb\nArchitecture: any\n' >"$work/source/debian/control"
    depends=$(cd "$work/source" && dpkg-shlibdeps -O --ignore-missing-info \
        "$root/usr/bin/kalamdb-server" "$root/usr/bin/kalam" "$root/usr/lib/kalamdb/libduckdb.so" 2>/dev/null |
        sed 's/^shlibs:Depends=//')
    # Later releases keep names such as Asia/Calcutta in a separate package, which the setup has then installed.
    if dpkg-query --search /usr/share/zoneinfo/Asia/Calcutta | grep -q '^tzdata-legacy:'; then
        legacy_zones=', tzdata-legacy'
    fi
    size=$(du -sk "$root" | cut -f1)
    mkdir "$root/DEBIAN"
    install -m 755 deploy/package/deb/* "$root/DEBIAN/"
    printf '%s\n' /etc/kalamdb/server.toml /etc/logrotate.d/kalamdb >"$root/DEBIAN/conffiles"
    cat >"$root/DEBIAN/control" <<END
Package: kalamdb
Version: $version
Architecture: $arch
Maintainer: KalamDB <maintainers@kalamdb.org>
Installed-Size: $size
Depends: $depends, adduser, tzdata$legacy_zones
Recommends: libcurl4, librdkafka1, ca-certificates
Section: database
Priority: optional
Description: SQL database for live applications
 Every user has a private partition of each table. Clients subscribe to queries
 over WebSocket, workers consume changes from topics, and old rows are archived
 to Parquet files on disk or in object storage.
END
    fakeroot dpkg-deb --build -Zzstd -z9 "$root" "$out/kalamdb_${version}_$arch.deb" >/dev/null
    echo "$out/kalamdb_${version}_$arch.deb"
}

# copy_libraries DIRECTORY PROGRAM...: copies the programs' shared libraries, except glibc's, into the directory. Each
# copy then loads its own dependencies from there.
copy_libraries() {
    local directory=$1 file
    shift
    ldd "$@" | awk '$3 ~ /^\// { print $3 }' | sort -u |
        grep -vE '/lib(c|m|dl|rt|pthread|resolv|anl|util|nss_[a-z]+)\.so' | xargs cp -Lnt "$directory"
    for file in "$directory"/*.so.*; do
        patchelf --set-rpath "\$ORIGIN" "$file"
    done
}

# install_bundle ROOT: installs the programs with all their libraries, for systems that provide only glibc.
install_bundle() {
    local curl kafka
    install_programs / "$1"
    curl=$(ldconfig -p | awk '/libcurl\.so\.4 / { print $NF; exit }') # loaded when a remote storage is used
    kafka=$(ldconfig -p | awk '/librdkafka\.so\.1 / { print $NF; exit }') # loaded by the first Kafka connector
    cp -L "$curl" "$kafka" "$1/lib/kalamdb/"
    copy_libraries "$1/lib/kalamdb" "$1/bin/kalamdb-server" "$1/bin/kalam" "$1/lib/kalamdb/libduckdb.so" \
        "$curl" "$kafka"
    patchelf --set-rpath "\$ORIGIN/../lib/kalamdb" "$1/bin/kalamdb-server" "$1/bin/kalam"
}

pack() {
    tar --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$(git log -1 --format=%ct)" "$@"
}

make_tar() {
    local name=kalamdb-$version-linux-$machine
    install_bundle "$work/$name"
    cp LICENSE docs/server.toml.example deploy/package/completion.bash "$work/$name/"
    pack -C "$work" -cf - "$name" | gzip -9n >"$out/$name.tar.gz"
    echo "$out/$name.tar.gz"
}

# Creates the image's root file system: programs, glibc, CA certificates, time zones, a user and writable directories.
make_rootfs() {
    local root=$out/rootfs loader
    rm -rf "$root"
    mkdir -p "$root"/{data,secret,etc/ssl/certs,tmp,run,lib64}
    install_bundle "$root/usr"
    rm -r "${root:?}"/usr/{include,lib/pkgconfig,lib/libkalamdb.so*}
    loader=$(ldd /bin/true | awk '/ld-linux/ { print $1 }')
    install -D "$loader" "$root$loader"
    mkdir -p "$root/usr/lib/$machine-linux-gnu"
    ln -s usr/lib "$root/lib"
    cp -L /lib/"$machine"-linux-gnu/lib{c,m,dl,rt,pthread,resolv}.so.? "$root/usr/lib/$machine-linux-gnu/"
    cp -r "/usr/lib/$machine-linux-gnu/gconv" "$root/usr/lib/$machine-linux-gnu/" # for COPY's ENCODING option
    mkdir -p "$root/usr/share/zoneinfo"
    cp -a /usr/share/zoneinfo/[[:upper:]]* "$root/usr/share/zoneinfo/"
    cp /etc/ssl/certs/ca-certificates.crt "$root/etc/ssl/certs/"
    printf 'root:x:0:0::/:/sbin/nologin\nkalamdb:x:10001:10001::/data:/sbin/nologin\n' >"$root/etc/passwd"
    printf 'root:x:0:\nkalamdb:x:10001:\n' >"$root/etc/group"
    printf '127.0.0.1 localhost\n::1 localhost\n' >"$root/etc/hosts"
    printf 'hosts: files dns\n' >"$root/etc/nsswitch.conf"
    chmod 1777 "$root/tmp"
    chown 10001:10001 "$root/data" "$root/secret" "$root/run" 2>/dev/null || true
    echo "$root"
}

# add_healthcheck ARCHIVE: adds the HEALTHCHECK of the Dockerfile to a Docker archive. The OCI format that umoci
# writes has no field for it.
add_healthcheck() {
    local archive=$1 files=$work/archive health old new
    seconds() { sed -n "s/^HEALTHCHECK .*--$1=\([0-9]*\)s .*/\1000000000/p" $dockerfile; }
    health="\"Healthcheck\":{\"Test\":[\"CMD\",$(sed -n 's/^HEALTHCHECK .* CMD \[\(.*\)\]$/\1/p' $dockerfile)]"
    health+=",\"Interval\":$(seconds interval),\"Timeout\":$(seconds timeout),\"StartPeriod\":$(seconds start-period)}"
    mkdir "$files"
    tar -C "$files" -xf "$archive"
    old=$(grep -oE '"Config":"[^"]+' "$files/manifest.json" | cut -d'"' -f4)
    sed -i "s|\"config\":{|&$health,|" "$files/$old"
    new=$(sha256sum "$files/$old" | cut -d' ' -f1).json # the file is named after its digest
    mv "$files/$old" "$files/$new"
    sed -i "s|$old|$new|" "$files/manifest.json"
    # Write a new archive, because `tar --delete` of GNU tar 1.34 corrupts the layer.
    (cd "$files" && tar --sort=name --owner=0 --group=0 --numeric-owner -cf "$archive" -- *)
}

# Builds the last stage of deploy/docker/Dockerfile without a container engine, with the same files and settings.
make_image() {
    local image=$work/image:kalamdb name=$out/kalamdb-$version-image.tar line word settings=()
    make_rootfs >/dev/null
    while read -r word line; do
        case $word in
        USER) settings+=(--config.user "$line") ;;
        WORKDIR) settings+=(--config.workingdir "$line") ;;
        ENV) for line in $line; do settings+=(--config.env "$line"); done ;;
        EXPOSE) settings+=(--config.exposedports "$line") ;;
        VOLUME) settings+=(--config.volume "$line") ;;
        STOPSIGNAL) settings+=(--config.stopsignal "$line") ;;
        ENTRYPOINT) settings+=(--config.entrypoint "$(tr -d '[]"' <<<"$line")") ;;
        FROM | COPY | HEALTHCHECK) ;; # COPY corresponds to the layer that is inserted below
        *) echo "deploy/docker/Dockerfile: unsupported instruction $word" >&2 && return 1 ;;
        esac
    done < <(sed -n '/^FROM scratch/,$ { /^[A-Z]/p }' $dockerfile)
    umoci init --layout "$work/image"
    umoci new --image "$image"
    umoci insert --image "$image" "$out/rootfs" /
    umoci config --image "$image" "${settings[@]}"
    rm -f "$name"
    # deploy/docker/compose.yml uses the tag "latest".
    skopeo --insecure-policy copy --quiet --additional-tag kalamdb:latest \
        "oci:$image" "docker-archive:$name:kalamdb:$version"
    add_healthcheck "$PWD/$name"
    echo "$name"
}

[ $# -gt 0 ] || set -- deb tar image
for format in "$@"; do
    "make_$format"
done
