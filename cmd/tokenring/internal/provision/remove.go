package provision

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/tokenring/tokenring/input"
)

// removedDir keeps the directories of removed hosts, which may have the only copy of an edit.
const removedDir = caDir + "/removed"

// planRemoval takes a host out of the cluster, and puts the given hosts in its place. One of those may have its address.
func (c *cluster) planRemoval(name string, added, sans []host, protectUsage bool) (plan, error) {
	parsed, err := parseHosts([]string{name})
	if err != nil {
		return plan{}, fmt.Errorf("--remove: %w", err)
	}
	old := parsed[0]
	others := slices.DeleteFunc(slices.Clone(c.hosts), func(h host) bool { return h == old })
	switch at := slices.IndexFunc(added, func(h host) bool { return slices.Contains(others, h) }); {
	case len(others) == len(c.hosts) && exists(filepath.Join(c.dir, removedDir, string(old))):
		return plan{}, fmt.Errorf("--remove: %q is not a host of this cluster any more: the steps of its removal are below %s", old, c.path(removedDir))
	case len(others) == len(c.hosts):
		return plan{}, fmt.Errorf("--remove: %q is not a host of this cluster: expected one of %s", old, words(c.hosts))
	case len(others) == 0:
		return plan{}, fmt.Errorf("--remove: %q is the only host, so no node would keep its usage: add another host first", old)
	case at >= 0:
		return plan{}, fmt.Errorf("%q is already a host of this cluster: expected a new host in place of %s, or none", added[at], old)
	case slices.Contains(added, old) && exists(filepath.Join(c.dir, string(old), "data")):
		return plan{}, fmt.Errorf("%s has the data of a node that may still run: stop that node, and move the directory away", c.path(string(old), "data"))
	case len(added) == 0 && len(sans) > 0:
		return plan{}, errors.New("--san: no certificate is issued: expected a new host, or a separate run with --renew")
	}
	archive := c.unusedDir(filepath.Join(removedDir, string(old)))
	p := plan{moves: []move{{filepath.Join(hostsDir, string(old)), filepath.Join(archive, "entry")}}}
	// A node on this machine runs from its directory, and has yet to hand its buckets over.
	staysInUse := exists(filepath.Join(c.dir, string(old), "data"))
	if exists(filepath.Join(c.dir, string(old))) && !staysInUse {
		p.moves = append(p.moves, move{string(old), filepath.Join(archive, "files")})
	}
	c.removed = old
	if len(added) > 0 {
		p.files, _, err = c.addHosts(added, sans, protectUsage)
	}
	r := removal{c, old, others, added}
	p.steps = fmt.Sprintf("Removed %s from the cluster %s. The nodes are unchanged so far.\n", old, c.name) + r.steps()
	p.files = append(p.files, file{filepath.Join(archive, "steps.txt"), []byte(p.steps), publicMode})
	p.steps += fmt.Sprintf("\nThese steps are also in %s.\n", c.path(archive, "steps.txt"))
	return p, err
}

// staying returns the hosts that this run does not remove.
func (c *cluster) staying() []host {
	return slices.DeleteFunc(slices.Clone(c.hosts), func(h host) bool { return h == c.removed })
}

// A removal words the steps that retire or replace a host. Commands are indented by two spaces.
type removal struct {
	*cluster
	old           host
	others, added []host
}

func (r removal) steps() (text string) {
	callers := "your services, gateways, load balancers and\nPrometheus.\n"
	// The minimum is lowered while the old node runs, or the restarts would fall below it.
	const ifDead = "If the host is dead, first accept its gap: see tokenring gaps. If the next step\nthen waits for --min-nodes, add a host with init instead of taking that step.\n"
	steps := []string{"Remove " + string(r.old) + " from " + callers + ifDead, r.update(), r.stop(), r.check()}
	if len(r.added) > 0 {
		steps = []string{r.stop(), r.fetch(), r.startSteps(r.added), r.acceptGaps()}
		if !slices.Equal(r.added, []host{r.old}) {
			steps = append(steps, "Put "+words(r.added)+" in its place in "+callers, r.update())
		}
		steps = append(steps, r.check())
	}
	for i, step := range steps {
		text += fmt.Sprintf("\n%d. %s", i+1, step)
	}
	return text
}

const awaitStop = "while systemctl is-active -q tokenring && ! tokenring doctor --before-stop; do sleep 5; done"

// on returns a command that calls the node of a host.
func (r removal) on(h host, command string) string {
	if h.isLoopback() {
		return command + " --admin " + input.ShellWord(h.at(adminPort))
	}
	return "ssh " + string(h) + " " + command
}

const stopText = `Stop the old node, which hands its buckets over. Then erase its keys and data.
If the host is dead, keep it powered off, and skip this step.

  ssh -t %s '` + awaitStop + `; sudo systemctl disable --now tokenring' &&
  %s | grep -x 'No open gaps.' &&
  ssh -t %[1]s sudo rm -r /etc/tokenring /var/lib/tokenring

While "tokenring gaps" lists a gap, that erases nothing. If the gap names the
old node, start it again, and repeat this step.
`

func (r removal) stop() string {
	if r.old.isLoopback() {
		return "Stop the old node with SIGTERM, if it still runs. Its files are no longer needed\nonce \"tokenring gaps\" lists none.\n"
	}
	return fmt.Sprintf(stopText, r.old, r.on(r.others[0], "tokenring gaps"))
}

const fetchText = `Fetch the limits, access tokens and gossip keys from a running node. Go on only
if this succeeds:

  ssh -t %s 'umask 077; sudo tar -cf - -C /etc/tokenring limits.yaml tokens.yaml gossip.keys > current.tar' &&
%s  ssh %[1]s rm current.tar

`

func (r removal) fetch() string {
	const adapt = `Add any further settings of your nodes, such as trusted-proxies or zone, to the
new config.yaml. After a key rotation, put the key in use into its gossip.keys.
`
	if r.old.isLoopback() {
		return adapt
	}
	unpack := ""
	for _, h := range r.added {
		unpack += fmt.Sprintf("  ssh %s cat current.tar | tar -xf - -C %s &&\n", r.others[0], r.path(string(h)))
	}
	return fmt.Sprintf(fetchText, r.others[0], unpack) + adapt
}

func (r removal) acceptGaps() string {
	return `If the old host was dead, its last usage may be missing. List the gaps, and
accept each that names it, with "tokenring gaps accept ID --reason TEXT":

  ` + r.on(r.others[0], "tokenring gaps") + "\n"
}

const updateText = `Give the other nodes the new list of hosts, one at a time:

  (for host in %s; do
    ssh -t "$host" '` + awaitStop + ` &&
      sudo sed -i -e "/^min-nodes:/d" -e "s/^join:.*/%s/" /etc/tokenring/config.yaml &&
      sudo systemctl restart tokenring' || exit
  done)
`

func (r removal) update() string {
	settings := membership(sorted(r.others, r.added))
	if r.old.isLoopback() {
		return fmt.Sprintf("In config.yaml of %s, replace join and min-nodes with\nthis, and restart them one at a time:\n\n%s", words(r.others), settings)
	}
	return fmt.Sprintf(updateText, words(r.others), strings.NewReplacer(`"`, `\"`, "\n", `\n`).Replace(strings.TrimSpace(settings)))
}

func (r removal) check() string {
	return fmt.Sprintf("Check the cluster, and back up %s again:\n\n  %s\n", r.path(), r.on(r.others[0], "tokenring doctor"))
}
