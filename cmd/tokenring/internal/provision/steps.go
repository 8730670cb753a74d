package provision

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/tokenring/tokenring/input"
)

// This file has what init prints. Commands are indented by two spaces, and can be pasted into a shell.

const firstStepsText = `Wrote the cluster %s to %s:

HOST/       settings, limits, secrets and certificates of each node
callers/    CA certificate and access token for services that send checks
operator/   CA certificate, admin-token for all commands, read-only token
ca/         private keys of the CAs: keep them off the hosts, and back them up
%s
%s
Send a billed request, export the usage, and check the cluster:

  curl -f --cacert %s -H "Authorization: Bearer $(cat %s)" %s
  export TOKENRING_CA=%s TOKENRING_TOKEN="$(cat %s)"
%s  tokenring usage api%s
  tokenring doctor%[11]s

The certificates expire on %[12]s. Renew them with --renew.
`

func (c *cluster) firstSteps(hosts []host) string {
	first := hosts[0]
	admin := input.ShellWord(first.at(adminPort))
	export, flag := "  export TOKENRING_ADMIN="+admin+"\n", ""
	if first.isLoopback() { // a later serve on this machine would take the variable as its listen address
		export, flag = "", " --admin "+admin
	}
	url := "https://" + first.at(httpPort) + "/v1/check?limit=api&key=test"
	return fmt.Sprintf(firstStepsText, c.name, c.path(), sizeNote(len(hosts))+c.protectionNote(), c.startSteps(hosts),
		c.path(callersDir, "ca.crt"), c.path(callersDir, "token"), input.ShellWord(url),
		c.path(operatorDir, "ca.crt"), c.path(operatorDir, adminTokenName), export, flag, c.expiry())
}

func sizeNote(size int) string {
	switch size {
	case 1:
		return "\nA single node has no failover. Three are recommended.\n"
	case 2:
		return "\nWith two nodes, min-nodes is not set, so each allows the full limit during a\nnetwork partition. Three are recommended.\n"
	}
	return ""
}

func (c *cluster) protectionNote() string {
	if c.protectsUsage {
		return ""
	}
	return "\nWithout --protect-usage, a wrong limits file can erase billed usage. If you\nbill, set \"" + protectSetting + "\" in config.yaml of every host.\n"
}

const additionStepsText = `Added to the cluster %s in %s: %s

These files were copied. If the running nodes have newer ones, use those:
%s

%s
Then set this in config.yaml of the other hosts (%s),
and restart them one at a time:

%s`

func (c *cluster) additionSteps(added []host, hasNewSANs bool) string {
	text := fmt.Sprintf(additionStepsText, c.name, c.path(), words(added), lines(c.sources), c.startSteps(added),
		words(c.hosts), membership(sorted(c.hosts, added)))
	if c.protectsUsage {
		text += protectSetting + "\n"
	}
	if hasNewSANs {
		text += "\nTheir certificates lack the new --san names until you use --renew.\n"
	}
	return text + c.protectionNote()
}

const renewalStepsText = `Wrote new certificates to %s. They expire on %s.
Nodes load them without a restart. %s`

func (c *cluster) renewalSteps(dir string, hosts []host) string {
	how := "On hosts with the package:\n\n" + installLoop(c.path(dir), hosts, "") +
		"\nWithout the package, copy each host's files into the directory of its\nconfig.yaml.\n"
	if hosts[0].isLoopback() {
		how = "Copy them:\n\n"
		for _, h := range hosts {
			how += fmt.Sprintf("  cp %s/* %s\n", c.path(dir, string(h)), c.path(string(h)))
		}
	}
	return fmt.Sprintf(renewalStepsText, c.path(dir), c.expiry(), how)
}

func (c *cluster) startSteps(hosts []host) string {
	if !hosts[0].isLoopback() {
		return "Install the package on each new host. Then replace its settings and limits, and\nstart the node:\n\n" +
			installLoop(c.path(), hosts, " && sudo systemctl enable --now tokenring") +
			"\nWithout the package, copy each directory to its host, and run\n\"tokenring serve --config HOST/config.yaml\" there.\n"
	}
	text := "Start the nodes on this machine:\n\n"
	for _, h := range hosts {
		text += fmt.Sprintf("  tokenring serve --config %s &\n", c.path(string(h), "config.yaml"))
	}
	return text
}

// installLoopText is a shell loop that copies each host's files to it, readable only by root and the service's group. It exits
// with the status of the first failure, and leaves no keys in the remote home directory.
const installLoopText = `  (for host in %s; do
    scp -r %s/"$host" "%s:tokenring-init" &&
    ssh -t "$host" 'trap "rm -r tokenring-init" EXIT; sudo install -g tokenring -m 640 -t /etc/tokenring tokenring-init/*%s' || exit
  done)
`

// installLoop returns the commands that install each host's subdirectory of dir on that host. dir must be shell-quoted.
func installLoop(dir string, hosts []host, then string) string {
	target := "${host}"
	if slices.ContainsFunc(hosts, host.isIPv6) {
		target = "[${host}]"
	}
	return fmt.Sprintf(installLoopText, words(hosts), dir, target, then)
}

func (c *cluster) expiry() string { return c.peers.expiry(c.now).Format(time.DateOnly) }

// path returns a path in the output directory as a shell word, which no command takes for a flag or a remote path.
func (c *cluster) path(elements ...string) string {
	path := filepath.Join(c.dir, filepath.Join(elements...))
	isAmbiguous := strings.HasPrefix(c.dir, "-") || strings.Contains(c.dir, ":")
	if isAmbiguous && !filepath.IsAbs(path) {
		path = "./" + path
	}
	return input.ShellWord(path)
}

// words returns hosts as shell words. A valid host needs no quotes.
func words(hosts []host) string {
	var all []string
	for _, h := range hosts {
		all = append(all, string(h))
	}
	return strings.Join(all, " ")
}

func lines(paths []string) string {
	var all []string
	for _, path := range paths {
		all = append(all, input.ShellWord(path))
	}
	return strings.Join(all, "\n")
}
