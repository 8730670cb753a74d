#!/usr/bin/env bash
# Runs a command beside a Kubernetes of one machine: etcd, the control plane, containerd, a kubelet, kube-proxy and CoreDNS.
#
#	cluster.sh COMMAND...
#
# The cluster has its own namespaces for the network, mounts and processes, so it reaches nothing outside and ends with the command.
# The command gets KUBECONFIG, and CLUSTER_DIR with the logs. It can load an image with image.sh.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)

remove_cgroups() { find /sys/fs/cgroup -depth -type d -path "*/$CGROUP*" -delete; }

if [ $$ != 1 ]; then
	unshare --net --mount true 2>/dev/null || { echo "cluster.sh: needs root with the capabilities SYS_ADMIN and NET_ADMIN" >&2 && exit 1; }
	PATH=$("$here/../../scripts/programs.sh" kubernetes):$PATH:/usr/sbin
	export CLUSTER_DIR CGROUP=tokenring-test-$$
	CLUSTER_DIR=$(mktemp -d)
	trap 'remove_cgroups; rm -rf --one-file-system "$CLUSTER_DIR"' EXIT
	CGO_ENABLED=0 go build -C "$here" -o "$CLUSTER_DIR/pause/pause" ./pause
	unshare --net --mount --uts --ipc --pid --fork --kill-child --mount-proc "$0" "$@"
	exit
fi

node=192.0.2.1 dns=192.0.2.53
export KUBECONFIG=$CLUSTER_DIR/kubeconfig HELM_CACHE_HOME=$CLUSTER_DIR/helm KUBECACHEDIR=$CLUSTER_DIR/kubectl
unset {HTTP,HTTPS,ALL}_PROXY {http,https,all}_proxy

start() { # program, arguments
	{ "$@" >"$CLUSTER_DIR/$1.log" 2>&1 || echo "$1" >>"$CLUSTER_DIR/ended"; } &
}

await() { # command
	for _ in $(seq 600); do
		"$@" >/dev/null 2>&1 && return
		[ ! -e "$CLUSTER_DIR/ended" ] || break
		sleep 0.3
	done
	tail -n 5 "$CLUSTER_DIR"/*.log
	echo "cluster.sh: a program has ended, or this has failed for three minutes: $*" >&2
	exit 1
}

isolate() {
	hostname node
	for dir in /run /var/log /opt; do mount -t tmpfs tmpfs $dir; done
	mkdir var && mount -t tmpfs tmpfs var && mkdir var/{upper,work}
	mount -t overlay overlay -o "lowerdir=/var/lib,upperdir=$PWD/var/upper,workdir=$PWD/var/work" /var/lib
	# The kubelet would set these for the whole machine.
	for setting in vm/{overcommit_memory,panic_on_oom} kernel/{panic,panic_on_oops,keys/root_maxkeys,keys/root_maxbytes}; do
		cat /proc/sys/$setting >"${setting//\//-}" && mount --bind "${setting//\//-}" /proc/sys/$setting
	done
	if [ -e /sys/fs/cgroup/cgroup.controllers ]; then
		mkdir "/sys/fs/cgroup/$CGROUP"
	else
		for controller in /sys/fs/cgroup/*/; do mkdir -p "$controller$CGROUP"; done
	fi
	ip -batch - <<-END
		link set lo up
		link add eth0 type veth peer name eth0end
		addr add $node/24 dev eth0
		addr add $dns/24 dev eth0
		link set eth0end up
		link set eth0 up
		route add default dev eth0
	END
	printf 'search default.svc.cluster.local\nnameserver %s\n' $dns >resolv.conf
	mount --bind resolv.conf /etc/resolv.conf
}

control_plane() {
	local token
	token=$(openssl rand -hex 16)
	echo "$token,admin,admin,system:masters" >tokens.csv
	openssl genrsa -out accounts.key 2>/dev/null
	start etcd --data-dir /run/etcd --logger zap
	start kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir certs --advertise-address $node --token-auth-file tokens.csv \
		--authorization-mode RBAC --service-cluster-ip-range 10.96.0.0/16 --service-account-issuer https://kubernetes.default.svc \
		--service-account-key-file accounts.key --service-account-signing-key-file accounts.key --kubelet-preferred-address-types InternalIP
	await test -s certs/apiserver.crt
	{
		kubectl config set-cluster test --server https://$node:6443 --certificate-authority certs/apiserver.crt --embed-certs
		kubectl config set-credentials admin --token "$token"
		kubectl config set-context test --cluster test --user admin
		kubectl config use-context test
	} >/dev/null
	await kubectl get --raw /readyz
	start kube-controller-manager --kubeconfig "$KUBECONFIG" --leader-elect=false --service-account-private-key-file accounts.key \
		--root-ca-file certs/apiserver.crt --flex-volume-plugin-dir "$PWD/flex"
	start kube-scheduler --kubeconfig "$KUBECONFIG" --leader-elect=false
}

worker() {
	mkdir cni
	cat >cni/10-pods.conflist <<-END
		{"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "bridge", "bridge": "cni0", "isGateway": true, "hairpinMode": true,
		  "ipam": {"type": "host-local", "subnet": "10.244.0.0/16", "routes": [{"dst": "0.0.0.0/0"}]}}]}
	END
	cat >containerd.toml <<-END
		version = 2
		root = "/run/images"
		[plugins."io.containerd.grpc.v1.cri"]
		sandbox_image = "example.test/pause:1"
		disable_apparmor = true
		restrict_oom_score_adj = true
		cni = {conf_dir = "$PWD/cni", bin_dir = "$(dirname "$(command -v kubelet)")/../debian/usr/lib/cni"}
	END
	start containerd --config containerd.toml
	await ctr version
	"$here/image.sh" example.test/pause:1 pause '{"User": "65535", "Entrypoint": ["/pause"]}'
	cat >kubelet.yaml <<-END
		kind: KubeletConfiguration
		apiVersion: kubelet.config.k8s.io/v1beta1
		authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
		authorization: {mode: AlwaysAllow}
		cgroupDriver: cgroupfs
		cgroupRoot: /$CGROUP
		failSwapOn: false
		oomScoreAdj: 0
		evictionHard: {memory.available: 100Mi}
		imageGCHighThresholdPercent: 100
		volumePluginDir: $PWD/flex
		syncFrequency: 5s
		clusterDNS: [$dns]
		clusterDomain: cluster.local
		resolvConf: ""
	END
	start kubelet --kubeconfig "$KUBECONFIG" --config kubelet.yaml --node-ip $node --root-dir /run/kubelet --cert-dir certs
	start kube-proxy --kubeconfig "$KUBECONFIG" --cluster-cidr 10.244.0.0/16 --oom-score-adj 0 --conntrack-max-per-core 0 \
		--conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0
	# The cache is that of kubeadm.
	printf '. {\nbind %s\nkubernetes cluster.local {\nkubeconfig %s test\nttl 30\n}\ncache 30\n}\n' $dns "$KUBECONFIG" >Corefile
	start coredns
	await kubectl wait --for condition=Ready node/node --timeout 0
	await kubectl get serviceaccount default
}

pushd "$CLUSTER_DIR" >/dev/null
isolate
control_plane
worker
popd >/dev/null
"$@"
