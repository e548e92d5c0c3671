#!/usr/bin/env bash
# install-packages.sh FILE...: installs the missing Debian packages among those that the files list. No other setup step
# modifies the system. The script needs root or sudo only if a package is missing.
set -euo pipefail

if ! command -v dpkg-query >/dev/null; then
    echo "Automatic setup requires Debian, but dpkg was not found. Install the equivalents of these packages:" >&2
    grep -hv '^#' "$@" >&2
    exit 1
fi

missing=()
while read -r name; do
    # The status "ii" means that the package is selected and installed, in any version.
    case "$(dpkg-query -W -f '${db:Status-Abbrev}\n' "$name" 2>/dev/null)" in
    *ii*) ;;
    *) missing+=("$name") ;;
    esac
done < <(grep -hv -e '^#' -e '^$' "$@")
[ ${#missing[@]} -eq 0 ] && exit 0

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
"${as_root[@]}" apt-get -o Acquire::Retries=3 update -q
"${as_root[@]}" apt-get -o Acquire::Retries=3 install -q -y --no-install-recommends "${missing[@]}"
