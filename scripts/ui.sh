#!/usr/bin/env bash
# ui.sh DIR: builds the Admin UI into DIR/files, and DIR/ui_built.c, which sets these files into the server's binary.
#
# Without Node, or before scripts/setup.sh has installed ui/node_modules, DIR/ui_built.c has no files: the server is
# built all the same, and says at /ui what is missing.
set -euo pipefail
cd "$(dirname "$0")/.."

node=$PWD/build/deps/bin/node
mkdir -p "$1"
out=$(realpath "$1")
cd ui
if "$node" -e "import('vite').catch(() => process.exit(1))" 2>/dev/null; then
    "$node" build.mjs "$out"
else
    echo "The server is built without its user interface: \`make setup\` installs what it needs"
    printf '#include "net/internal.h"\n\n%s\n%s\n' 'const struct kl_net__ui_file kl_net__ui_built[1] = {0};' \
        'const size_t kl_net__ui_n_built = 0;' >"$out/ui_built.c"
fi
