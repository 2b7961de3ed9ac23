#!/bin/bash
# up.sh [MACHINES] [CLUSTER] [BIN]: starts a cluster of so many machines (default 1, at most 9), or adds those that it lacks, and
# returns when they are ready. All that it writes lies in the folder CLUSTER (default /tmp/k8s-node; not below /etc, /run or /var);
# BIN is build.sh's folder (default /tmp/k8s-bin).
# The cluster has its own network, processes, mounts and cgroups, and reaches nothing outside. README.md lists the host requirements.
# CLUSTER/in COMMAND... runs a command beside the machines, CLUSTER/node-1/in COMMAND... on one: CLUSTER/in kubectl get pods -A
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd); machines=${1:-1}
cluster=$(realpath -m "${2:-/tmp/k8s-node}"); bin=$(realpath "${3:-/tmp/k8s-bin}")

if ! grep -qzxF "$cluster" "/proc/$(cat "$cluster/pid" 2>/dev/null)/cmdline" 2>/dev/null; then
	"$here/down.sh" "$cluster"
	mkdir -p "$cluster/images"
	setsid unshare --mount --net --pid --ipc --uts --fork --kill-child --propagation slave \
		"$here/control.sh" "$cluster" "$bin" > "$cluster/control.log" 2>&1 < /dev/null &
	"$here/load-image.sh" "$cluster" busybox:local /bin/busybox sleep infinity # also each pod's pause container
	for ((i = 0; i < 100; i++)); do [ -d "/proc/$!" ] || break; [ ! -e "$cluster/pid" ] || break; sleep 0.1; done
fi

for ((i = 1; i <= machines; i++)); do "$here/machine.sh" "$cluster/node-$i" start & started+=($!); done
for job in "${started[@]}"; do wait "$job"; done
echo "ready after $SECONDS s: $cluster/in kubectl get nodes"
