#!/usr/bin/env bash
# cluster.sh: runs a cluster of three servers on this machine, on ports 8080 to 8082. Ctrl-C stops them. Their data is
# kept in DATA (./data/cluster), and is used again at the next start.
# cluster.sh 2: starts only server 2, for example after it was killed.
# With RAFT_GROUPS=2, runs a sharded cluster of two groups with three servers each. Later runs remember the number.
set -euo pipefail
cd "$(dirname "$0")/.."
data=${DATA:-./data/cluster}
mkdir -p "$data"
groups=${RAFT_GROUPS:-$(cat "$data/groups" 2>/dev/null || echo 1)}
echo "$groups" >"$data/groups"
count=$((3 * groups))
build=${KALAMDB_BUILD:-build/release}
server=$build/kalamdb-server
if [ ! -s "$data/secret" ]; then
    (umask 077 && od -An -N32 -tx1 /dev/urandom | tr -d ' \n' >"$data/secret")
fi
KALAMDB_JWT_SECRET=$(cat "$data/secret")
export KALAMDB_JWT_SECRET

port() { echo $((8079 + $1)); }
rpc() { echo "127.0.0.1:$((9187 + $1))"; }
peer() { echo "$1@$(rpc "$1")@http://127.0.0.1:$(port "$1");"; }
run() {
    local id=$1 group=$((($1 - 1) / 3)) other peers='' options=()
    for other in $(seq $((3 * group + 1)) $((3 * group + 3))); do
        [ "$other" = "$id" ] || peers="$peers$(peer "$other")"
    done
    if [ "$count" -gt 3 ]; then
        KALAMDB_CLUSTER_GROUP0_PEERS=$(peer 1)$(peer 2)$(peer 3)
        KALAMDB_STORAGE_LOCAL_URL=$(realpath "$data/files")
        export KALAMDB_CLUSTER_GROUP_ID=$group KALAMDB_CLUSTER_GROUP0_PEERS KALAMDB_STORAGE_LOCAL_URL
        options=(--config "$data/sharding.toml")
    fi
    export KALAMDB_NODE_ID=$id KALAMDB_CLUSTER_PEERS=$peers
    KALAMDB_CLUSTER_RPC_ADDR=$(rpc "$id")
    export KALAMDB_CLUSTER_RPC_ADDR
    exec "$server" "${options[@]}" --data "$data/$id" --listen "127.0.0.1:$(port "$id")"
}
if [ "$count" -gt 3 ]; then
    mkdir -p "$data/files"
    printf '[cluster]\nsharding = true\n' >"$data/sharding.toml"
fi
if [[ ${1:-} =~ ^[1-9][0-9]*$ ]] && [ "$1" -le "$count" ]; then
    run "$1"
elif [ -n "${1:-}" ]; then
    echo "usage: cluster.sh [$(seq -s '|' "$count")]" >&2 && exit 2
fi

pids=()
stop_servers() {
    trap - EXIT INT TERM
    kill "${pids[@]}" 2>/dev/null || true
    wait
}
trap stop_servers EXIT INT TERM
set -m # send Ctrl-C only to this script, because a server that receives a second signal exits immediately
for id in $(seq "$count"); do
    run "$id" > >(exec sed -u "s/^/$id: /") 2>&1 &
    pids+=($!)
done
cat <<EOF

A cluster of $count servers is starting. To connect, run this in another terminal:

  $build/kalam --url http://127.0.0.1:8080
  SELECT node_id, role, status, api_addr FROM system.cluster;

Every server accepts reads and writes. To try a failover, kill the leader, repeat the query, and restart that server:

$(for id in $(seq "$count"); do
    echo "  kill -9 ${pids[id - 1]}    # server $id, port $(port "$id")    scripts/cluster.sh $id"
done)

Press Ctrl-C to stop all servers.

EOF
wait
