# Gives the shell that runs a page four empty hosts, 10.0.0.1 to 10.0.0.4, and stands in for ssh and scp. The shell has its own
# network, mount and PID namespaces, so all of this ends with it. Each host has a network namespace, and a copy of this machine's
# file system in memory, with the programs of the directory stand-ins in /usr/local/bin.
mount --make-rprivate /
mount -t proc proc /proc
mount -t tmpfs tmpfs /run
ip link add bridge type bridge
ip address add 10.0.0.100/24 dev bridge
ip link set bridge up

for n in 1 2 3 4; do
	address=10.0.0.$n
	ip netns add $address
	ip link add port$n type veth peer name eth0 netns $address
	ip link set port$n master bridge up
	ip -n $address address add $address/24 dev eth0
	ip -n $address link set eth0 up
	ip -n $address link set lo up

	root=/run/$address/root
	mkdir -p /run/$address/{changes,work,root}
	mount -t overlay overlay -o lowerdir=/,upperdir=/run/$address/changes,workdir=/run/$address/work $root
	mount --rbind /dev $root/dev
	mount --bind /proc $root/proc
	mount -t tmpfs tmpfs $root/run
	mkdir -p $root/home/operator
	install -t $root/usr/local/bin stand-ins/*
done

ssh() { # [-t] host command...
	[[ $1 != -t ]] || shift
	ip netns exec "$1" chroot "/run/$1/root" env -i -C /home/operator PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin sh -c "${*:2}"
}

scp() { # -r source... host:[path]
	local target=${*: -1}
	cp "${@:1:$#-1}" "/run/${target%%:*}/root/home/operator/${target#*:}"
}

at_once() { # command: runs it on the first three hosts, side by side
	local host pid pids=()
	for host in 10.0.0.{1,2,3}; do
		ssh $host "set -e; $1" &
		pids+=($!)
	done
	for pid in "${pids[@]}"; do wait "$pid" || return; done
}

eventually() { for _ in $(seq 600); do "$@" >/dev/null 2>&1 && return; sleep 0.1; done; "$@"; }
status() { curl -s -o /dev/null -w '%{http_code}' --cacert shop-eu/callers/ca.crt "$@"; }
