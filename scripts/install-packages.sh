#!/usr/bin/env bash
# install-packages.sh FILE...: installs the missing Debian packages among those that the files list. No other setup step
# modifies the system. The script needs root or sudo only if a package is missing. On an unsupported system, it only
# lists what is missing. OS_RELEASE replaces /etc/os-release, for a distribution that derives from a supported one.
set -euo pipefail
# shellcheck source=scripts/retry.sh
source "$(dirname "$0")/retry.sh"

# shellcheck source=/dev/null
system=$(source "${OS_RELEASE:-/etc/os-release}" 2>/dev/null && echo "${ID:-linux} ${VERSION_ID:-}") || system=$(uname)

# is_installed PACKAGE FILE: without dpkg, looks for the header or program FILE, if the list names one.
is_installed() {
    if command -v dpkg-query >/dev/null; then
        # The status "ii" means that the package is selected and installed, in any version.
        [[ $(dpkg-query -W -f '${db:Status-Abbrev}\n' "$1" 2>/dev/null) == *ii* ]]
    elif [[ $2 == *.h ]]; then
        cc -E - <<<"#include <$2>" >/dev/null 2>&1
    else
        [ -z "$2" ] || command -v "$2" >/dev/null
    fi
}

missing=()
report=
while read -r name file; do
    if [[ $name == chromium-headless-shell && $system != debian* ]]; then
        # Ubuntu has Chromium only as a snap, which cannot be installed in a container.
        echo "The browser tests need Chromium or Google Chrome, which setup does not install on this system."
    elif [[ $name == tzdata-legacy && $system != "debian 13" && $system != "ubuntu 24.04" ]]; then
        continue # older releases have these zone names in tzdata
    elif ! is_installed "$name" "$file"; then
        missing+=("$name")
        report+="    $name${file:+ ($file)}"$'\n'
    fi
done < <(grep -hv -e '^#' -e '^$' "$@")
command -v apt-get >/dev/null || report+=$'    apt (apt-get), which downloads libraft and llhttp\n'
[ -n "$report" ] || exit 0

case "$system" in
"debian 12" | "debian 13" | "ubuntu 24.04") ;;
*)
    cat >&2 <<END
Automatic setup supports Debian 12, Debian 13 and Ubuntu 24.04, but this system is $system.
These Debian packages, or their equivalents, are missing:

$report
You can build a container image instead, as docs/start/macos-windows.md describes:

    docker build -f deploy/docker/Dockerfile -t kalamdb .
END
    exit 1
    ;;
esac

as_root=()
if [ "$(id -u)" -ne 0 ]; then
    if ! command -v sudo >/dev/null; then
        echo "Root or sudo is required to install these missing packages: ${missing[*]}" >&2
        exit 1
    fi
    as_root=(sudo)
fi
echo "Installing ${missing[*]}"
export DEBIAN_FRONTEND=noninteractive
retry "${as_root[@]}" apt-get -o Acquire::Retries=3 update -q
retry "${as_root[@]}" apt-get -o Acquire::Retries=3 install -q -y --no-install-recommends "${missing[@]}"
