#!/bin/sh
# qemu-arm64.sh PROGRAM ARGV0 [ARGUMENT...]: the interpreter that test-arm64.sh registers for programs of arm64. It uses
# no environment variable, because tests start programs with an empty environment.
program=$1 name=$2
shift 2
# This processor has only the instructions of Armv8.0, which every arm64 machine supports.
exec "${0%/*}/../build/deps/qemu/qemu-aarch64" -cpu cortex-a72 -0 "$name" "$program" "$@"
