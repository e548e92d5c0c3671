#!/usr/bin/env bash
# container.sh ROOT ADDRESS [SOURCE:TARGET...] -- COMMAND...: runs a command like a container, with its own address and
# volumes, and with this machine's files as its image. The caller creates the network and mount namespaces.
set -euo pipefail
root=$1 address=$2
shift 2

link=pod${address##*.}
ip link add eth0 type veth peer name "$link" netns 1
nsenter --target 1 --net ip link set "$link" master pods up
ip address add "$address/16" dev eth0
ip link set eth0 up
ip link set lo up

mount --mkdir -t tmpfs tmpfs "$root"
for directory in /*/; do
    mount --mkdir --rbind "$directory" "$root$directory"
done
while [ "$1" != -- ]; do
    mount --mkdir --bind "${1%%:*}" "$root${1#*:}"
    shift
done
shift
exec chroot "$root" "$@"
