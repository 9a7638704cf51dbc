#!/bin/sh
# Tests the use of KVM on a node of `cargo xtask lab up --vm --nodes 1`.
. "${0%/*}/../fixtures/lab.sh"
says() { prints "$@" || fail "the output lacks: $1"; }

step "without its module, no guest is emulated"
on n1 "rmmod kvm_amd kvm; : >$lab/n1/etc/hypervisor.toml"
a service restart hypervisor
wait_for prints 'KVM' health
a system create late --memory 64MiB
says 'has no working KVM' system start late

step "KVM is used as soon as it works, and the node has a CPU level"
on n1 'modprobe kvm_amd'
limit=180 wait_for a system start late
on n1 'cat /proc/$(pgrep --oldest qemu-system)/cmdline' | tr '\0' ' ' >"$output"
for option in 'accel.kvm' '+kvm-pv-unhalt' '+arat'; do
    grep -q -- "$option" "$output" || fail "QEMU lacks $option"
done
says '"cpu_model": *"x86-64-v[23]"' -o json system show late
a system delete late --force --purge
has_no_problem() { ! prints 'KVM' health; }
wait_for has_no_problem
