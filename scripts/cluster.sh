#!/usr/bin/env bash
# cluster.sh: runs a cluster of three servers on this machine, on ports 8080 to 8082. Ctrl-C stops them. Their data is
# kept in DATA (./data/cluster), and is used again at the next start.
# cluster.sh 2: starts only server 2, for example after it was killed.
set -euo pipefail
cd "$(dirname "$0")/.."
data=${DATA:-./data/cluster}
mkdir -p "$data"
if [ ! -s "$data/secret" ]; then
    (umask 077 && od -An -N32 -tx1 /dev/urandom | tr -d ' \n' >"$data/secret")
fi
KALAMDB_JWT_SECRET=$(cat "$data/secret")
export KALAMDB_JWT_SECRET

port() { echo $((8079 + $1)); }
rpc() { echo "127.0.0.1:$((9187 + $1))"; }
run() {
    local id=$1 other peers=
    for other in 1 2 3; do
        [ "$other" = "$id" ] || peers="$peers$other@$(rpc "$other")@http://127.0.0.1:$(port "$other");"
    done
    export KALAMDB_NODE_ID=$id KALAMDB_CLUSTER_PEERS=$peers
    KALAMDB_CLUSTER_RPC_ADDR=$(rpc "$id")
    export KALAMDB_CLUSTER_RPC_ADDR
    exec build/release/kalamdb-server --data "$data/$id" --listen "127.0.0.1:$(port "$id")"
}
case ${1:-} in
[1-3]) run "$1" ;;
'') ;;
*) echo "usage: cluster.sh [1|2|3]" >&2 && exit 2 ;;
esac

pids=()
stop_servers() {
    trap - EXIT INT TERM
    kill "${pids[@]}" 2>/dev/null || true
    wait
}
trap stop_servers EXIT INT TERM
set -m # send Ctrl-C only to this script, because a server that receives a second signal exits immediately
for id in 1 2 3; do
    run "$id" > >(exec sed -u "s/^/$id: /") 2>&1 &
    pids+=($!)
done
cat <<EOF

A cluster of three servers is starting. To connect, run this in another terminal:

  build/release/kalam --url http://127.0.0.1:8080
  SELECT node_id, role, status, api_addr FROM system.cluster;

Every server accepts reads and writes. To try a failover, kill the leader, repeat the query, and restart that server:

  kill -9 ${pids[0]}    # server 1, port 8080    scripts/cluster.sh 1
  kill -9 ${pids[1]}    # server 2, port 8081    scripts/cluster.sh 2
  kill -9 ${pids[2]}    # server 3, port 8082    scripts/cluster.sh 3

Press Ctrl-C to stop all servers.

EOF
wait
