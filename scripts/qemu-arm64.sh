#!/bin/sh
# qemu-arm64.sh PROGRAM ARGV0 [ARGUMENT...]: the interpreter that test-arm64.sh registers for programs of arm64.
# It reads no environment variable, because tests start programs with an empty environment.
deps=${0%/*}/../build/deps program=$1 name=$2
shift 2
export GCONV_PATH="$deps/arm64/usr/lib/aarch64-linux-gnu/gconv" # the modules of iconv()
# This processor has only the instructions of Armv8.0, which every arm64 machine supports.
exec "$deps/qemu/qemu-aarch64" -cpu cortex-a72 -0 "$name" "$program" "$@"
