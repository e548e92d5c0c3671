#!/usr/bin/env bash
# test-chart.sh: tests the Helm chart against a real Kubernetes control plane, without containers. Run it as root after
# `scripts/build.sh release`. It needs micromamba, which installs the control plane from conda-forge.
set -euo pipefail
cd "$(dirname "$0")/.."

tools=$PWD/build/kubernetes
if [ ! -x "$tools/bin/helm" ]; then
    if ! command -v micromamba >/dev/null; then
        echo "micromamba is required to install Kubernetes: see https://mamba.readthedocs.io" >&2
        exit 1
    fi
    micromamba create -q -y -p "$tools" -c conda-forge kubernetes-{server,client}=1.34 kubernetes-helm=4 etcd
fi
export PATH=$tools/bin:$PWD/build/deps/bin:$PATH

# The namespaces remove all processes, mounts and addresses when the test exits.
exec unshare --net --pid --mount-proc --kill-child \
    node_modules/.bin/tsx --test-reporter=spec --test-force-exit tests/kubernetes/chart.test.ts
