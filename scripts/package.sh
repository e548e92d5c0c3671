#!/usr/bin/env bash
# package.sh [FORMAT...]: packages the build in $KALAMDB_BUILD (build/release) into build/package. The default formats
# are deb, tar and image.
#
#   deb            kalamdb_VERSION-SYSTEM_ARCH.deb, for this system, with a service that runs as its own user
#   tar            kalamdb-VERSION-linux-MACHINE.tar.gz, which runs on any system with at least this system's glibc
#   image          kalamdb-VERSION-ARCH-image.tar, for `docker load` or `podman load`, and the list of its libraries
#   chart          kalamdb-VERSION-chart.tgz, the Helm chart
#   compose        compose.yml and compose.cluster.yml
#   devcontainer   kalamdb-devcontainer.tar.gz, which contains the directory .devcontainer for a project
#   sdk            the npm packages and the Python wheel
#
# `package.sh release` creates all of them and their checksums in build/dist, which then contains nothing else.
# It must run on Debian 12, whose glibc the tarball then needs. It builds the image and a second Debian package on
# Debian 13, which has newer libraries, and needs root or sudo for that.
#
# The image contains the tarball's files and a minimal base system. The script reads the image's settings from
# deploy/docker/Dockerfile, and needs neither a container engine nor root.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/repository.sh
umask 022
PATH=$PATH:/sbin

build=${KALAMDB_BUILD:-build/release}
out=build/package
dockerfile=deploy/docker/Dockerfile
version=$("$build/kalamdb-server" --version | grep -oE '[0-9][0-9A-Za-z.+~-]*' | head -n 1)
arch=$(dpkg --print-architecture)
machine=$(uname -m)
# shellcheck source=/dev/null
system=$(source /etc/os-release && echo "$ID${VERSION_ID:-}")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$out"

# install_programs PREFIX DESTDIR: installs the stripped programs.
install_programs() {
    DESTDIR=$2 cmake --install "$build" --prefix "$1" --strip >/dev/null
    strip "$2/$1/lib/kalamdb/libduckdb.so" # CMake strips only the files that it has built
}

make_deb() {
    local root=$work/deb name=$out/kalamdb_$version-${system}_$arch.deb size depends legacy_zones=
    install_programs /usr "$root"
    install -Dm 644 deploy/package/kalamdb.service "$root/lib/systemd/system/kalamdb.service"
    install -Dm 644 deploy/package/server.toml "$root/etc/kalamdb/server.toml"
    install -Dm 644 deploy/package/logrotate "$root/etc/logrotate.d/kalamdb"
    install -Dm 644 deploy/package/completion.bash "$root/usr/share/bash-completion/completions/kalam"
    ln -s kalam "$root/usr/share/bash-completion/completions/kalamdb"
    ln -s kalam "$root/usr/share/bash-completion/completions/kalamdb-server"
    install -Dm 644 -t "$root/usr/share/doc/kalamdb" docs/server.toml.example docs/grafana.json \
        docs/operating/{alerts.yml,postgresql.sql}
    gzip -9n <CHANGELOG.md >"$root/usr/share/doc/kalamdb/changelog.gz"
    scripts/licenses.sh "$root/usr/share/doc/kalamdb"
    mkdir -p "$root/usr/share/man/man1"
    help2man --no-info --name 'SQL and live queries from the command line' "$build/kalam" |
        gzip -9n >"$root/usr/share/man/man1/kalam.1.gz"
    ln -s kalam.1.gz "$root/usr/share/man/man1/kalamdb.1.gz"
    help2man --no-info --name 'the database server' "$build/kalamdb-server" |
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
Version: $version-$system
Architecture: $arch
Maintainer: $maintainer
Installed-Size: $size
Depends: $depends, adduser, tzdata$legacy_zones
Recommends: libcurl4, libicu$(icu_version), librdkafka1, ca-certificates
Section: database
Priority: optional
Description: SQL database for live applications
 Every user has a private partition of each table. Clients subscribe to queries
 over WebSocket, workers consume changes from topics, and old rows are archived
 to Parquet files on disk or in object storage.
END
    [ -z "$homepage" ] || echo "Homepage: $homepage" >>"$root/DEBIAN/control"
    fakeroot dpkg-deb --build -Zzstd -z9 "$root" "$name" >/dev/null
    echo "$name"
}

# Prints the major version of ICU's headers, which is the version that the server loads.
icu_version() {
    awk '$1 == "#define" && $2 == "U_ICU_VERSION_MAJOR_NUM" { print $3 }' /usr/include/unicode/uvernum.h
}

# trim_icu_data LIBRARY: replaces a copy of ICU's data library with one that lacks the large parts that collations do
# not use. This saves about 24 MB.
trim_icu_data() {
    local name data
    name=icudt$(icu_version)
    data=$work/${name}l.dat
    objcopy -O binary --only-section=.rodata "$1" "$data"
    icupkg --list "$data" | grep -E '^(brkitr|curr|lang|rbnf|region|translit|unit|zone)/|\.(cnv|cfu|spp)$' \
        >"$work/unused.txt"
    icupkg --ignore-deps --remove "$work/unused.txt" "$data"
    printf '.section .rodata\n.balign 16\n.globl %s_dat\n%s_dat:\n.incbin "%s"\n' "$name" "$name" "$data" |
        cc -shared -nostdlib -Wl,-z,noexecstack,-soname,"${1##*/}" -o "$1" -x assembler -
}

# install_bundle ROOT [FILE...]: installs the programs with all their libraries and licenses, for systems that provide
# only glibc. The FILEs are the other files of this system that the caller bundles, whose licenses are included too.
install_bundle() {
    local root=$1 directory=$1/lib/kalamdb loaded libraries file
    install_programs / "$root"

    # libcurl is loaded when a remote storage is used, librdkafka by the first Kafka connector, and ICU by a collation.
    mapfile -t loaded < <(ldconfig -p | awk -v icu="libicui18n.so.$(icu_version)" \
        '($1 ~ /^lib(curl\.so\.4|rdkafka\.so\.1)$/ || $1 == icu) && !seen[$1]++ { print $NF }')
    [ ${#loaded[@]} -eq 3 ]
    mapfile -t libraries < <(ldd "$root"/bin/{kalamdb-server,kalam} "$directory"/*.so "${loaded[@]}" |
        awk '$3 ~ /^\// { print $3 }' | sort -u | grep -vE '/lib(c|m|dl|rt|pthread|resolv|anl|util|nss_[a-z]+)\.so')
    cp -Lt "$directory" "${loaded[@]}"
    cp -Lt "$directory" "${libraries[@]}" # may include libcurl again, which a newer librdkafka needs
    trim_icu_data "$directory/libicudata.so.$(icu_version)"

    # Each library loads its own dependencies from the same directory. DuckDB needs only the C++ runtime, which the
    # programs have already loaded, and patchelf would add a copy of its 8 MB of symbol names.
    for file in "$directory"/*; do
        [ "$file" = "$directory/libduckdb.so" ] || patchelf --set-rpath "\$ORIGIN" "$file"
    done
    patchelf --set-rpath "\$ORIGIN/../lib/kalamdb" "$root"/bin/{kalamdb-server,kalam}

    scripts/licenses.sh "$root/share/doc/kalamdb" "${loaded[@]}" "${libraries[@]}" "${@:2}"
}

# Prints the timestamp of the files in archives.
source_date() {
    echo "${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct)}"
}

pack() {
    tar --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$(source_date)" "$@"
}

make_tar() {
    local name=kalamdb-$version-linux-$machine
    install_bundle "$work/$name"
    cp LICENSE CHANGELOG.md docs/server.toml.example deploy/package/completion.bash "$work/$name/"
    pack -C "$work" -cf - "$name" | gzip -n >"$out/$name.tar.gz"
    echo "$out/$name.tar.gz"
}

# make_rootfs [ROOT]: creates the image's root file system: programs, glibc and its locale, CA certificates, time zones,
# terminal descriptions, a user and writable directories.
make_rootfs() {
    local root=${1:-$out/rootfs} loader terminals
    rm -rf "$root"
    mkdir -p "$root"/{data,secret,etc/ssl/certs,tmp,var/tmp,run,lib64,usr/lib/{locale,ssl}}
    terminals=$(dpkg-query --listfiles ncurses-base | grep '/terminfo/x$')/..
    install_bundle "$root/usr" "/lib/$machine-linux-gnu/libc.so.6" /usr/share/zoneinfo/Etc/UTC \
        /usr/share/ca-certificates/mozilla /usr/lib/locale/C.utf8 "$terminals/x/xterm"
    rm -r "${root:?}"/usr/{include,lib/pkgconfig,lib/libkalamdb.so*}
    loader=$(ldd /bin/true | awk '/ld-linux/ { print $1 }')
    mkdir -p "$root/usr/lib/$machine-linux-gnu"
    ln -s usr/lib "$root/lib"
    install "$loader" "$root$loader"
    cp -L /lib/"$machine"-linux-gnu/lib{c,m,dl,rt,pthread,resolv}.so.? "$root/usr/lib/$machine-linux-gnu/"
    cp -r "/usr/lib/$machine-linux-gnu/gconv" "$root/usr/lib/$machine-linux-gnu/" # for COPY's ENCODING option
    cp -r /usr/lib/locale/C.utf8 "$root/usr/lib/locale/"
    cp -rL "$terminals/." "$root/usr/share/terminfo" # for line editing in kalam
    mkdir -p "$root/usr/share/zoneinfo"
    cp -a /usr/share/zoneinfo/[[:upper:]]* "$root/usr/share/zoneinfo/"
    # The build machine's own bundle may include the private authority of a proxy, which users must not trust.
    awk 1 /usr/share/ca-certificates/mozilla/*.crt >"$root/etc/ssl/certs/ca-certificates.crt"
    ln -s /etc/ssl/certs/ca-certificates.crt "$root/usr/lib/ssl/cert.pem" # OpenSSL's default location
    printf 'root:x:0:0::/:/sbin/nologin\nkalamdb:x:10001:10001::/data:/sbin/nologin\n' >"$root/etc/passwd"
    printf 'root:x:0:\nkalamdb:x:10001:\n' >"$root/etc/group"
    printf '127.0.0.1 localhost\n::1 localhost\n' >"$root/etc/hosts"
    printf 'hosts: files dns\n' >"$root/etc/nsswitch.conf"
    chmod 1777 "$root/tmp" "$root/var/tmp"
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
    local layout=$work/image:kalamdb name=$out/kalamdb-$version-$arch-image.tar line word settings=()
    while read -r word line; do
        case $word in
        USER) settings+=(--config.user "$line") ;;
        WORKDIR) settings+=(--config.workingdir "$line") ;;
        ENV) for line in $line; do settings+=(--config.env "$line"); done ;;
        EXPOSE) settings+=(--config.exposedports "$line") ;;
        VOLUME) settings+=(--config.volume "$line") ;;
        STOPSIGNAL) settings+=(--config.stopsignal "$line") ;;
        ENTRYPOINT) settings+=(--config.entrypoint "$(tr -d '[]"' <<<"$line")") ;;
        FROM | COPY | HEALTHCHECK) ;; # COPY corresponds to the layer that is added below
        *) echo "deploy/docker/Dockerfile: unsupported instruction $word" >&2 && return 1 ;;
        esac
    done < <(sed -n '/^FROM scratch/,$ { /^[A-Z]/p }' $dockerfile)
    settings+=(--config.label "org.opencontainers.image.version=$version")
    # GitHub's registry uses this label to connect the image to the repository.
    [ -z "$homepage" ] || settings+=(--config.label "org.opencontainers.image.source=$homepage")

    # tar sets the owners, so that they do not depend on the user who runs this script.
    make_rootfs "$work/rootfs" >/dev/null
    pack -C "$work/rootfs" -cf "$work/layer.tar" --anchored --exclude=./{data,secret,run} .
    pack -C "$work/rootfs" -rf "$work/layer.tar" --owner=10001 --group=10001 ./{data,secret,run}
    umoci init --layout "$work/image"
    umoci new --image "$layout"
    umoci raw add-layer --image "$layout" "$work/layer.tar"
    umoci config --image "$layout" "${settings[@]}"

    # The Compose files in a release use the first additional tag, and those in the source tree use the second.
    rm -f "$name"
    skopeo --insecure-policy copy --quiet --additional-tag "$image:$version" --additional-tag kalamdb:latest \
        "oci:$layout" "docker-archive:$name:kalamdb:$version"
    add_healthcheck "$PWD/$name"
    cp "$work/rootfs/usr/share/doc/kalamdb/libraries.tsv" "$out/kalamdb-$version-$arch-libraries.tsv"
    echo "$name"
}

# use_released_image FILE...: makes Compose files or Helm values refer to the image of this release.
use_released_image() {
    sed -i "s|image: kalamdb:latest|image: $image:$version|" "$@"
}

# Creates the same archive as `helm package`, because Debian does not have Helm.
make_chart() {
    local name=$out/kalamdb-$version-chart.tgz
    cp -r deploy/helm/kalamdb "$work/"
    cp LICENSE "$work/kalamdb/"
    use_released_image "$work/kalamdb/values.yaml"
    [ -z "$homepage" ] || echo "home: $homepage" >>"$work/kalamdb/Chart.yaml"
    pack -C "$work" -cf - kalamdb | gzip -9n >"$name"
    echo "$name"
}

make_compose() {
    cp deploy/docker/compose*.yml "$out/"
    use_released_image "$out"/compose*.yml
    sed -i 's|deploy/docker/||' "$out"/compose*.yml
    ls "$out"/compose*.yml
}

make_devcontainer() {
    local name=$out/kalamdb-devcontainer.tar.gz url=${homepage:+$homepage/releases/download/v$version}
    cp -r deploy/devcontainer "$work/.devcontainer"
    sed -i "s|^ARG VERSION=|&$version|; s|^ARG RELEASE_URL=|&$url|" "$work/.devcontainer/Dockerfile"
    pack -C "$work" -cf - .devcontainer | gzip -9n >"$name"
    echo "$name"
}

# Copies the packages that the server serves at /sdk/.
make_sdk() {
    local file
    for file in "$build"/src/assets/sdk/*.{tgz,whl}; do
        cp "$file" "$out/"
        echo "$out/${file##*/}"
    done
}

# Builds the image and the Debian package on Debian 13. The copy of the source tree there has no Git repository.
make_debian13() {
    local file
    scripts/on-debian13.sh env "GITHUB_REPOSITORY=$repository" "MAINTAINER=$maintainer" \
        "SOURCE_DATE_EPOCH=$(source_date)" sh -c 'rm -rf build/package && make package OPTIMIZE=1 WHAT="deb image"'
    for file in "build/package/builder$(pwd -P)"/build/package/*; do
        cp "$file" "$out/"
        echo "$out/${file##*/}"
    done
}

make_release() {
    local out=build/dist format
    [ "$system" = debian12 ] || { echo "A release must be built on Debian 12. Use make package here." >&2 && return 1; }
    [ "$build" = build/optimized ] || { echo "A release must be optimized. Use make release." >&2 && return 1; }
    [ -n "$homepage" ] || echo "The repository is not on GitHub, so the files contain no addresses." >&2
    rm -rf "$out"
    mkdir "$out"
    for format in deb tar debian13 chart compose devcontainer sdk; do
        "make_$format"
    done
    # The long tests reuse these files while the code is that of this commit.
    git describe --always --dirty --exclude '*' >"$out/.commit" 2>/dev/null || rm "$out/.commit"
    # This file is written last, so it marks a complete release.
    (cd "$out" && sha256sum -- *) >"$work/SHA256SUMS"
    mv "$work/SHA256SUMS" "$out/"
    echo "$out/SHA256SUMS"
}

[ $# -gt 0 ] || set -- deb tar image
for format in "$@"; do
    "make_$format"
done
