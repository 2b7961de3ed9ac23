#!/bin/bash
# shellcheck disable=SC1091,SC2034 # place.sh is beside this, and uses what is set here
# node.sh MACHINE: a machine's first process. machine.sh runs it in namespaces of its own; it is not meant to be run by hand.
set -euo pipefail
place=$1 name=${1##*/} ip=172.30.0.${1##*-} cluster=${1%/*} outside=${1%/*}/in
# A cable to the switch, which is where process 1 is, as long as /proc is the control plane's.
ip link add eth0 type veth peer name "$name" netns /proc/1/ns/net
nsenter --net=/proc/1/ns/net ip link set "$name" master eth0 up
. "${0%/*}/place.sh"
ip route add 10.96.0.0/16 dev eth0 # services: kube-proxy changes the address once there is a way
sysctl -qw net.ipv4.ip_forward=1

cgroup_version=1; [ ! -e /sys/fs/cgroup/cgroup.controllers ] || cgroup_version=2
umount -lR /sys; mount -t sysfs sysfs /sys
if [ "$cgroup_version" = 2 ]; then
	# In this cgroup namespace, the machine's cgroup is the root. It must be empty to delegate its controllers to the Pods.
	mount -t cgroup2 cgroup2 /sys/fs/cgroup
	mkdir /sys/fs/cgroup/system; echo $$ > /sys/fs/cgroup/system/cgroup.procs
	read -ra controllers < /sys/fs/cgroup/cgroup.controllers
	echo "${controllers[@]/#/+}" > /sys/fs/cgroup/cgroup.subtree_control
else
	mount -t tmpfs tmpfs /sys/fs/cgroup
	sed -n 's/.*:\([a-z]\+\):.*/\1/p' /proc/self/cgroup | while read -r c; do
		mkdir "/sys/fs/cgroup/$c"; mount -t cgroup -o "$c" "$c" "/sys/fs/cgroup/$c"
	done
fi
# The kubelet wants three of these kernel settings, and would change them for everybody: let it find them. By the fourth it
# knows one start of the machine from the next.
for s in vm/overcommit_memory=1 kernel/panic=10 kernel/panic_on_oops=1 "kernel/random/boot_id=$(cat /proc/sys/kernel/random/uuid)"; do
	f=/run/$(basename "${s%=*}"); echo "${s#*=}" > "$f"; mount --bind "$f" "/proc/sys/${s%=*}"
done

mkdir -p /etc/{kubernetes,cni/net.d,containerd} /var/lib/kubelet; cd /etc/kubernetes
cat > kubelet.yaml <<-Y
	apiVersion: kubelet.config.k8s.io/v1beta1
	kind: KubeletConfiguration
	authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
	authorization: {mode: AlwaysAllow}
	cgroupDriver: cgroupfs
	failCgroupV1: false
	clusterDomain: cluster.local
	clusterDNS: [172.30.0.10]
	containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
	enforceNodeAllocatable: []
	imageGCHighThresholdPercent: 100
	featureGates: {KubeletEnsureSecretPulledImages: true} # as by default from 1.35 on
	imagePullCredentialsVerificationPolicy: NeverVerify # or a loaded image is refused once the same is pulled by another name
	evictionHard: {nodefs.available: 1%, imagefs.available: 1%}
	failSwapOn: false
	oomScoreAdj: 0
	nodeLeaseDurationSeconds: 8
	nodeStatusUpdateFrequency: 2s
	nodeStatusReportFrequency: 1m
Y
cat > proxy.yaml <<-Y
	apiVersion: kubeproxy.config.k8s.io/v1alpha1
	kind: KubeProxyConfiguration
	mode: iptables
	clientConnection: {kubeconfig: "$KUBECONFIG"}
	clusterCIDR: 10.244.0.0/16
	conntrack: {maxPerCore: 0, min: 0}
	oomScoreAdj: 0
Y
cat > /etc/cni/net.d/10-pods.conflist <<-Y
	{"cniVersion": "0.4.0", "name": "pods", "plugins": [
	  {"type": "bridge", "bridge": "cni0", "isDefaultGateway": true, "hairpinMode": true,
	   "ipam": {"type": "host-local", "ranges": [[{"subnet": "10.244.${name##*-}.0/24"}]]}},
	  {"type": "portmap", "capabilities": {"portMappings": true}}]}
Y
cat > /etc/containerd/config.toml <<-Y
	version = 2
	[plugins."io.containerd.grpc.v1.cri"]
	  sandbox_image = "busybox:local"
	  restrict_oom_score_adj = true
	  [plugins."io.containerd.grpc.v1.cri".cni]
	    bin_dir = "/usr/lib/cni"
	  [plugins."io.containerd.grpc.v1.cri".registry]
	    config_path = "/etc/containerd/certs.d"
Y

start containerd
await ctr version
for image in "$cluster"/images/*; do [ /var/imported -nt "$image" ] || ctr -n k8s.io images import "$image"; done
touch /var/imported
await api
# After a cut, connections that lead nowhere are given up soon.
export HTTP2_READ_IDLE_TIMEOUT_SECONDS=5 HTTP2_PING_TIMEOUT_SECONDS=5
start kube-proxy --config=proxy.yaml --hostname-override="$name"
touch kubelet.flags; mapfile -t flags < kubelet.flags
start kubelet --kubeconfig="$KUBECONFIG" --config=kubelet.yaml --node-ip="$ip" --hostname-override="$name" "${flags[@]}"
mkdir -p "$place/pv"/{1..32}
kubectl get pv "$name-32" > /dev/null 2>&1 || volumes "$name" local kubernetes.io/hostname "$name" | kubectl create -f - > /dev/null

ready() { kubectl get node "$name" -o jsonpath='{.status.nodeInfo.bootID} {.status.conditions[?(@.type=="Ready")].status}' | grep -x "$(cat /run/boot_id) True"; }
await ready
await kubectl get --raw /readyz
touch "$place/ready"
wait
