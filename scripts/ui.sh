#!/usr/bin/env bash
# ui.sh DIR: builds the console into DIR/files, and generates DIR/ui_built.c, which embeds those files in the server.
#
# If Node is missing, or scripts/setup.sh has not installed ui/node_modules, DIR/ui_built.c embeds no files. The server
# can still be built, and /ui then explains what is missing.
set -euo pipefail
cd "$(dirname "$0")/.."

node=$PWD/build/deps/bin/node
mkdir -p "$1"
out=$(realpath "$1")
cd ui
if "$node" -e "import('vite').catch(() => process.exit(1))" 2>/dev/null; then
    "$node" build.mjs "$out"
else
    echo "Building the server without the console. Run \`make setup\` to install its dependencies."
    printf '#include "net/core/internal.h"\n\n%s\n%s\n' 'const struct kl_net__ui_file kl_net__ui_built[1] = {0};' \
        'const size_t kl_net__ui_n_built = 0;' >"$out/ui_built.c"
fi
