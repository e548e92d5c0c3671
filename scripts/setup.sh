#!/usr/bin/env bash
# setup.sh [LIST...]: installs the missing dependencies for building the server and `kalam`.
#
#   Debian packages      scripts/packages.txt, and scripts/packages-LIST.txt for each LIST
#   build/deps/bin       Node and npm, pinned by scripts/nodes; also GCC and CMake, if the machine's are too old
#   build/deps/python    Python, if LIST includes "test" and python3 is older than the version in .python-version
#   build/deps/python-oldest  the oldest Python that the SDK supports, if LIST includes "test" and the machine lacks it
#   build/deps/duckdb    DuckDB's library and header, pinned by scripts/duckdb
#   build/deps/usearch   the vector index library, compiled from the source that scripts/usearch pins
#   build/deps/raft      libraft, a static library from the release that scripts/debian.sources names
#   build/deps/llhttp    llhttp, a static library from the same release
#   build/deps/stop_words  the stop words of text search, from PostgreSQL's package in the same release
#   build/deps/letters   the case mappings and character classes of Unicode 14, from Debian 12's package locales
#   build/deps/postgresql  PostgreSQL 15, if LIST includes "test" and the system has another version
#   build/deps/regress   PostgreSQL 15's regression suite, if LIST includes "regress"
#   build/deps/isolation  PostgreSQL 15's isolation specifications, if LIST includes "regress"
#   build/deps/licenses  the licenses of DuckDB, its libraries and usearch, if LIST includes "package"
#   build/deps/arm64     a sysroot with all libraries for cross-compiling, if LIST includes "arm64"
#   build/deps/qemu      the emulator that runs programs for arm64, if LIST includes "arm64"
#   build/deps/clients   the packages that test the Python SDK and the project templates, if LIST includes "test"
#   ui/node_modules      the console's build tools; a link into build/deps
#   docs/node_modules    the generator of the documentation site, if LIST includes "docs"; a link into build/deps
#   node_modules         the SDK's build tools, and the tests' packages if LIST includes "test"; a link into build/deps
#
# `setup.sh sdk` installs only Node and the part of node_modules that builds the SDK and runs the examples.
#
# Every npm package must match the hash in its lock file, and no package's install scripts run. A stamp in build/deps
# records the hash of each pin, so a run with nothing to do is fast. Files are replaced and never modified, because
# several checkouts may share them through hard links.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/retry.sh

case "$(uname -m)" in
x86_64) arch=x64 ;;
aarch64) arch=arm64 ;;
*)
    echo "unsupported processor $(uname -m): DuckDB and Node are pinned for x86_64 and aarch64" >&2
    exit 1
    ;;
esac

deps=build/deps
mkdir -p "$deps/duckdb"
exec 9>>"$deps/lock"
flock 9

# is_done STAMP FILE...: succeeds if the stamp matches the current contents of the files.
is_done() {
    [ "$(cat "$deps/stamp-$1" 2>/dev/null)" = "$(cat "${@:2}" | sha256sum)" ]
}
mark_done() {
    cat "${@:2}" | sha256sum >"$deps/stamp-$1.new"
    mv "$deps/stamp-$1.new" "$deps/stamp-$1"
}

install_debian_packages() {
    local name lists=(scripts/packages.txt)
    for name in "$@"; do
        lists+=("scripts/packages-$name.txt")
    done
    is_done "packages${*:+-$*}" "${lists[@]}" && return
    scripts/install-packages.sh "${lists[@]}"
    mark_done "packages${*:+-$*}" "${lists[@]}"
}

# npm_install FROM TO [OPTION...]: installs the packages that FROM/package-lock.json pins into TO/node_modules.
npm_install() {
    rm -rf "$2/node_modules" "$2/package.json" "$2/package-lock.json"
    mkdir -p "$2"
    cp "$1/package.json" "$1/package-lock.json" "$2/"
    retry npm ci --prefix "$2" --ignore-scripts --no-audit --no-fund --loglevel=error "${@:3}"
}

# Installs the pinned Node and npm, and links them from build/deps/bin. The machine's own npm only downloads them.
install_node() {
    is_done nodes scripts/nodes/package-lock.json && [ -x "$deps/bin/node" ] && return
    rm -f "$deps"/bin/{node,npm,npx}
    if ! command -v node >/dev/null || ! command -v npm >/dev/null; then
        scripts/install-packages.sh scripts/packages-node.txt
    fi
    npm_install scripts/nodes "$deps/nodes"
    mkdir -p "$deps/bin"
    ln -s "../nodes/node_modules/node-linux-$arch/bin/node" "$deps/bin/node"
    ln -s ../nodes/node_modules/npm/bin/npm-cli.js "$deps/bin/npm"
    ln -s ../nodes/node_modules/npm/bin/npx-cli.js "$deps/bin/npx"
    mark_done nodes scripts/nodes/package-lock.json
}

# install_python COMMAND VERSION DIRECTORY: installs conda-forge's Python into build/deps/DIRECTORY, unless COMMAND has
# at least that version, which Debian's python3 does not.
install_python() {
    "$1" -c "import sys; sys.exit(sys.version_info < (${2/./, }))" 2>/dev/null && return
    if ! command -v micromamba >/dev/null; then
        echo "The tests need Python $2 as $1. Install it, or install micromamba," >&2
        echo "with which the setup downloads it into $deps." >&2
        exit 1
    fi
    rm -rf "${deps:?}/$3"
    retry micromamba create --quiet --yes --prefix "$PWD/$deps/$3" --override-channels --channel conda-forge "python=$2"
    ln -sf "../$3/bin/$1" "$deps/bin/"
}

# Installs the project's Python, and the oldest one that the Python SDK supports.
install_pythons() {
    local oldest
    oldest=$(cat tests/clients/pins/python-sdk-oldest/.python-version)
    install_python python3 "$(cat .python-version)" python
    install_python "python$oldest" "$oldest" python-oldest
}

# download_duckdb_source DIRECTORY: downloads DuckDB's source distribution into a new directory.
download_duckdb_source() {
    local pip=("$1/bin/pip" --quiet --disable-pip-version-check)
    rm -rf "$1"
    # pip runs the build backend of a source distribution to read its metadata. That needs no CMake.
    python3 -m venv "$1"
    retry "${pip[@]}" install --only-binary :all: --no-deps --requirement scripts/duckdb/source-tools.txt
    retry env SKBUILD_WHEEL_CMAKE=false SKBUILD_WHEEL_PLATLIB=true "${pip[@]}" download --no-binary duckdb --no-deps \
        --no-build-isolation --requirement scripts/duckdb/source.txt --dest "$1"
}

install_duckdb() {
    local new=$deps/duckdb-packages pins=(scripts/duckdb/{package-lock.json,source.txt})
    is_done duckdb "${pins[@]}" && [ -e "$deps/duckdb/libduckdb.so" ] && [ -e "$deps/duckdb/duckdb.node" ] && return
    download_duckdb_source "$new"
    # The file gets the current time, because its old one would not trigger a rebuild.
    tar -xf "$new"/duckdb-*.tar.gz -C "$new" --touch --no-same-owner --strip-components=5 \
        --wildcards '*/external/duckdb/src/include/duckdb.h'
    npm_install scripts/duckdb "$new"
    # Tests read Parquet with duckdb.node.
    mv "$new/node_modules/@duckdb/node-bindings-linux-$arch"/{libduckdb.so,duckdb.node} "$new/duckdb.h" "$deps/duckdb/"
    rm -rf "$new"
    mark_done duckdb "${pins[@]}"
}

# compile_usearch COMPILER DIRECTORY: omits the distance functions, which the server replaces. This takes ten seconds
# instead of minutes.
compile_usearch() {
    local new=$deps/usearch-packages source
    npm_install scripts/usearch "$new"
    source=$new/node_modules/usearch
    mkdir -p "$2"
    "$1" -std=c++23 -O2 -fPIC -shared -w -DUSEARCH_USE_NUMKONG=0 -DUSEARCH_USE_OPENMP=0 \
        -I "$source/include" -I "$source/c" "$source/c/lib.cpp" -o "$2/libusearch.so.new"
    mv "$2/libusearch.so.new" "$2/libusearch.so"
    rm -rf "$new"
}

install_usearch() {
    is_done usearch scripts/usearch/package-lock.json && [ -e "$deps/usearch/libusearch.so" ] && return
    compile_usearch c++ "$deps/usearch"
    mark_done usearch scripts/usearch/package-lock.json
}

# Extracts the licenses that the packages must include, and that the build does not otherwise need.
install_licenses() {
    local new=$deps/duckdb-source pins=(scripts/duckdb/source.txt scripts/usearch/package-lock.json)
    is_done licenses "${pins[@]}" && [ -d "$deps/licenses/duckdb" ] && return
    rm -rf "$deps/licenses"
    npm_install scripts/usearch "$deps/licenses"
    download_duckdb_source "$new"

    # The excluded directories are not compiled into libduckdb.so.
    mkdir "$deps/licenses/duckdb"
    tar -xf "$new"/duckdb-*.tar.gz -C "$deps/licenses/duckdb" --no-same-owner --strip-components=3 \
        --exclude={benchmark,data,tools,tpch} --wildcards '*/external/duckdb/*LICENSE' '*/external/duckdb/*NOTICES'
    # DuckDB contains Unicode's data for collations and time zones, but its source omits their license.
    install -Dm 644 /usr/share/doc/icu-devtools/copyright "$deps/licenses/duckdb/extension/icu/copyright"
    rm -rf "$new"
    mark_done licenses "${pins[@]}"
}

# download_debian DIRECTORY SOURCES COMMAND...: runs an apt-get command in DIRECTORY/apt, without modifying the system.
# SOURCES is the text of an apt source. apt verifies the packages with Debian's signature. A hash would stop matching
# when Debian publishes a fix, so only the release is pinned, which fixes their interfaces. $architecture selects the
# packages of another processor.
download_debian() {
    local apt=$PWD/$1/apt
    local get=(apt-get -qq -o Acquire::Retries=3 -o Acquire::Languages=none -o APT::Sandbox::User=root
        -o "Dir::Etc::SourceList=$apt/debian.sources" -o Dir::Etc::SourceParts=-
        -o "Dir::State=$apt" -o "Dir::State::status=$apt/status" -o "Dir::Cache=$apt")
    [ -z "${architecture:-}" ] || get+=(-o "APT::Architecture=$architecture" -o "APT::Architectures=$architecture")
    rm -rf "$1"
    mkdir -p "$apt/lists/partial" "$apt/archives/partial"
    touch "$apt/status"
    echo "$2" >"$apt/debian.sources"
    retry "${get[@]}" --error-on=any update
    (cd "$apt" && retry "${get[@]}" "${@:3}")
}

# unpack_downloads DIRECTORY: replaces the packages that download_debian has fetched with their contents.
unpack_downloads() {
    find "$1/apt" -name '*.deb' -print0 | xargs -0 -I {} dpkg-deb --extract {} "$1"
    rm -rf "$1/apt"
}

# unpack_debian DIRECTORY SOURCES PACKAGE...: unpacks binary packages into a new directory.
unpack_debian() {
    download_debian "$1" "$2" download "${@:3}"
    unpack_downloads "$1"
}

# Provides Debian 12's PostgreSQL 15 on other systems, because the tests compare with the results of that version. The
# system's own PostgreSQL provides the account and the remaining libraries.
install_postgresql() {
    local new=$deps/debian-packages libraries
    if [ -x /usr/lib/postgresql/15/bin/initdb ] || [ -d "$deps/postgresql" ]; then
        return
    fi
    scripts/install-packages.sh <(echo patchelf patchelf)
    unpack_debian "$new" "$(sed 's/^Suites:.*/Suites: bookworm/' scripts/debian.sources)" \
        postgresql-15 postgresql-client-15 libicu72 libldap-2.5-0
    libraries=$(uname -m)-linux-gnu
    # Unlike a RUNPATH, an RPATH also applies to the dependencies of these libraries.
    patchelf --force-rpath --set-rpath "\$ORIGIN/../../../$libraries" "$new/usr/lib/postgresql/15/bin/postgres"
    rm -rf "$new"/usr/{lib/postgresql/15/lib/bitcode,share/{doc,locale,postgresql/15/man}}
    mv "$new/usr" "$deps/postgresql"
    rm -rf "$new"
}

# Extracts PostgreSQL's regression suite and isolation specifications from Debian 12's source package.
install_regress() {
    local new=$deps/debian-source sources
    [ -d "$deps/regress" ] && [ -d "$deps/isolation" ] && return
    sources=$(sed 's/^Suites:.*/Suites: bookworm/; s/^Types:.*/Types: deb-src/' scripts/debian.sources)
    download_debian "$new" "$sources" source --download-only postgresql-15
    tar -xf "$new"/apt/*.orig.tar.bz2 -C "$new" --no-same-owner --strip-components=3 \
        --wildcards '*/src/test/regress/sql' '*/src/test/regress/data' '*/src/test/isolation/specs'
    rm -rf "$deps/regress" "$deps/isolation"
    mv "$new/regress" "$new/isolation" "$deps/"
    rm -rf "$new"
}

# unpack_static_libraries DIRECTORY: creates DIRECTORY/raft and DIRECTORY/llhttp.
unpack_static_libraries() {
    local name new=$deps/debian-packages
    unpack_debian "$new" "$(cat scripts/debian.sources)" libraft-dev libllhttp-dev
    for name in raft llhttp; do
        rm -rf "${1:?}/$name"
        mkdir "$1/$name"
        cp "$new/usr/include/$name.h" "$new"/usr/lib/*/"lib$name.a" "$new/usr/share/doc/lib$name-dev/copyright" \
            "$1/$name/"
    done
    rm -rf "$new"
}

install_static_libraries() {
    is_done static scripts/debian.sources && [ -e "$deps/raft/libraft.a" ] && [ -e "$deps/llhttp/libllhttp.a" ] &&
        return
    unpack_static_libraries "$deps"
    mark_done static scripts/debian.sources
}

# Creates the sysroot of cmake/arm64.cmake. Its packages come from this system's release, as the cross compiler does.
install_arm64() {
    local architecture=arm64 root=$deps/arm64 new=$deps/duckdb-packages release libraries
    local pins=(scripts/packages{,-test}.txt scripts/debian.sources scripts/{duckdb,usearch}/package-lock.json)
    is_done arm64 "${pins[@]}" && [ -d "$root" ] && return
    release=$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)
    mapfile -t libraries < <(grep -ho '^[^ #]*-dev\b' scripts/packages{,-test}.txt)
    download_debian "$root" "$(sed "s/^Suites:.*/Suites: $release/" scripts/debian.sources)" \
        install -y --download-only --no-install-recommends libc6-dev "${libraries[@]}"
    unpack_downloads "$root"
    [ -e "$root/lib" ] || ln -s usr/lib "$root/lib" # Debian 13 has nothing outside /usr
    # An absolute link would lead out of the sysroot.
    find "$root" -lname '/*' -printf '%l\0%p\0' | while IFS= read -rd '' target && IFS= read -rd '' link; do
        ln -sfnr "$root$target" "$link"
    done

    unpack_static_libraries "$root"
    compile_usearch aarch64-linux-gnu-g++ "$root/usearch"
    npm_install scripts/duckdb "$new" --cpu=arm64
    install -Dt "$root/duckdb" "$new/node_modules/@duckdb/node-bindings-linux-arm64/libduckdb.so" \
        "$deps/duckdb/duckdb.h"
    rm -rf "$new"
    mark_done arm64 "${pins[@]}"
}

# Debian 12's QEMU lacks the system call openat2. The newer one is linked statically, so it runs on every release.
install_qemu() {
    local new=$deps/debian-packages
    [ -x "$deps/qemu/qemu-aarch64" ] && return
    unpack_debian "$new" "$(cat scripts/debian.sources)" qemu-user
    install -Dt "$deps/qemu" "$new/usr/bin/qemu-aarch64"
    rm -rf "$new"
}

# Converts PostgreSQL's lists of stop words to one C initializer, sorted by language and word. Text indexes omit these
# words, so other lists would change the data format.
install_stop_words() {
    local new=$deps/debian-packages hash=a2fd8fb389717f391d2a727835ab319c2fd8138ea9930f68443b1933fdbfcc39
    sha256sum --check --status <<<"$hash $deps/stop_words/stop_words.def" 2>/dev/null && return
    unpack_debian "$new" "$(cat scripts/debian.sources)" postgresql-17
    (cd "$new/usr/share/postgresql/17/tsearch_data" && LC_ALL=C grep . -- *.stop) |
        LC_ALL=C sed -E 's/(.*)\.stop:([^[:space:]]*).*/{"\1", "\2"},/' | LC_ALL=C sort -u >"$new/stop_words.def"
    sha256sum --check --quiet <<<"$hash $new/stop_words.def"
    mkdir -p "$deps/stop_words"
    mv "$new/usr/share/doc/postgresql-17/copyright" "$new/stop_words.def" "$deps/stop_words/"
    rm -rf "$new"
}

# Converts the case mappings and character classes of Debian 12 to C tables. Indexes depend on them, so other tables
# would change the data format.
install_letters() {
    local new=$deps/debian-packages hash=64039d9fc64a01bda12703967f02e239c593741f983e202f4fbe1ae04013ad5c
    sha256sum --check --status <<<"$hash $deps/letters/letters.def" 2>/dev/null && return
    unpack_debian "$new" "$(sed 's/^Suites:.*/Suites: bookworm/' scripts/debian.sources)" locales
    node_modules/.bin/tsx scripts/letters.ts <"$new/usr/share/i18n/locales/i18n_ctype" >"$new/letters.def"
    sha256sum --check --quiet <<<"$hash $new/letters.def"
    mkdir -p "$deps/letters"
    mv "$new/usr/share/doc/locales/copyright" "$new/letters.def" "$deps/letters/"
    rm -rf "$new"
}

# install_root_packages STAMP [OPTION...]: installs node_modules. The stamp "npm" marks a complete installation.
install_root_packages() {
    is_done "$1" package-lock.json && [ -e node_modules/.bin/tsx ] && return
    if [ -e node_modules ] && [ ! -L node_modules ]; then
        echo "./node_modules is a directory, but must be a link to $deps/node_modules: remove it" >&2
        exit 1
    fi
    rm -f "$deps"/stamp-npm*
    install -Dm 644 {.,"$deps"}/scripts/sdk/package.json # the workspace with the packages of `setup.sh sdk`
    npm_install . "$deps" "${@:2}"
    ln -sfn "$deps/node_modules" node_modules
    mark_done "$1" package-lock.json
}

install_sdk_packages() {
    if [ -e "$deps/stamp-npm" ]; then # Do not remove the packages of the tests.
        install_root_packages npm
    else
        install_root_packages npm-sdk --omit=dev
    fi
}

install_ui_packages() {
    is_done ui ui/package-lock.json && [ -e ui/node_modules/vite ] && return
    npm_install ui "$deps/ui"
    ln -sfn "../$deps/ui/node_modules" ui/node_modules
    mark_done ui ui/package-lock.json
}

install_docs_packages() {
    is_done docs docs/package-lock.json && [ -e docs/node_modules/vitepress ] && return
    npm_install docs "$deps/docs"
    ln -sfn "../$deps/docs/node_modules" docs/node_modules
    mark_done docs docs/package-lock.json
}

if [ "$*" = sdk ]; then
    install_node
    export PATH=$PWD/$deps/bin:$PATH
    install_sdk_packages
    exit
fi

install_debian_packages "$@"
scripts/install-toolchain.sh "$deps"
install_node
export PATH=$PWD/$deps/bin:$PATH
install_duckdb
install_usearch
install_static_libraries
install_stop_words
install_ui_packages
case " $* " in *" test "*) install_root_packages npm ;; *) install_sdk_packages ;; esac
install_letters
case " $* " in *" test "*) install_pythons ;; esac
case " $* " in *" test "*) scripts/setup-clients.sh python-sdk{,-oldest} assistant-web team-chat-web web-push ;; esac
case " $* " in *" test "*) install_postgresql ;; esac
case " $* " in *" package "*) install_licenses ;; esac
case " $* " in *" docs "*) install_docs_packages ;; esac
case " $* " in *" regress "*) install_regress ;; esac
case " $* " in *" arm64 "*) install_arm64 ;; esac
case " $* " in *" arm64 "*) install_qemu ;; esac
