#!/usr/bin/env bash
# Starts a server, creates Nora's notes and loads a model, each only if necessary. Then serves the page and starts the
# assistant. Ctrl+C stops every process that this script has started.
set -euo pipefail
cd "$(dirname "$0")/../.."
build=${KALAMDB_BUILD:-build/release}
trap 'jobs -p | xargs -r kill' EXIT

# wait_for COMMAND...: retries COMMAND until it succeeds. Exits if the most recent background process has terminated.
wait_for() {
    until "$@" >/dev/null 2>&1; do
        kill -0 $! 2>/dev/null || exit 1
        sleep 0.5
    done
}

start_model() {
    local dir=$PWD/build/deps/llama port=${MODEL_PORT:-5181}
    PATH=$PATH:$dir/bin
    if ! command -v llama-server >/dev/null && command -v micromamba >/dev/null; then
        micromamba create --yes --prefix "$dir" --channel conda-forge 'llama.cpp=9222=cpu*'
    elif ! command -v llama-server >/dev/null; then
        echo "No model found. Install llama.cpp or micromamba, or set MODEL_URL. See examples/assistant/README.md." >&2
        exit 1
    fi
    export MODEL=${MODEL:-unsloth/Qwen3-4B-Instruct-2507-GGUF} MODEL_URL=http://127.0.0.1:$port/v1
    echo "Loading $MODEL (downloaded on first use)"
    llama-server "$([ -f "$MODEL" ] && echo --model || echo --hf-repo)" "$MODEL" --port "$port" --ctx-size 8192 \
        --verbosity 1 &
    wait_for curl --fail "http://127.0.0.1:$port/health"
}

[ -n "${KALAMDB_BUILD:-}" ] || make build
if [ -z "${KALAMDB_URL:-}" ] && ! "$build/kalam" -c 'SELECT 1' >/dev/null 2>&1; then
    "$build/kalamdb-server" --data data &
    wait_for "$build/kalam" -c 'SELECT 1'
fi
export KALAMDB_URL=${KALAMDB_URL:-http://127.0.0.1:8080}
[ -n "${MODEL_URL:-}" ] || start_model

"$build/kalam" -c 'DESCRIBE desk.chat' >/dev/null 2>&1 || "$build/kalam" -f examples/assistant/notes.sql
new_token() {
    "$build/kalam" -c "DROP TOKEN IF EXISTS '$1' FOR USER 'nora'" >/dev/null
    "$build/kalam" token create "$1" --for nora --scope read,write --namespace desk --expires 1d
}
ASSISTANT_TOKEN=$(new_token assistant)
CHAT_TOKEN=$(new_token chat)
ASSISTANT_TOKEN=$ASSISTANT_TOKEN CHAT_TOKEN=$CHAT_TOKEN examples/run.sh examples/assistant/start.ts
