#!/bin/sh
# Creates the chat's schema and two users if the schema does not exist, serves the page, and starts the assistant.
cd "$(dirname "$0")/../.." || exit 1
export KALAMDB_URL="${KALAMDB_URL:-http://127.0.0.1:8080}"
kalam="${KALAMDB_BUILD:-build/release}/kalam"
if ! "$kalam" -c 'DESCRIBE team.typing' >/dev/null 2>&1; then
    "$kalam" -f examples/chat/chat.sql || exit 1
    for name in maya theo; do # A server does not allow sign-up by default.
        "$kalam" -c "CREATE USER $name WITH PASSWORD 'Change-Me-7!' EMAIL '$name@example.org'" || exit 1
    done
    echo "log in as maya@example.org or theo@example.org, with the password Change-Me-7!"
fi
exec examples/run.sh examples/chat/start.ts
