package main

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/tokenring/tokenring/cmd/tokenring/internal/daemon"
	"github.com/tokenring/tokenring/cmd/tokenring/internal/localcluster"
)

const (
	mostNodes = 100
	portStep  = 10 // each node's port numbers are this much above those of the previous node
)

func newCluster() *cobra.Command {
	var nodes, basePort, gossipBase int
	var data string
	c := &cobra.Command{
		Use:   "cluster [flags] [-- serve flags]",
		Short: "Run a local cluster for development and tests",
		Long: `Run a cluster on this machine, with one process per node. --log-level,
--log-format and all flags after -- are passed to every node. With --resp, each
node listens 10 ports above the previous one.

The logs of all nodes are written to stderr. Text lines are prefixed with the
node ID; JSON lines have it in the field "id". The first Ctrl-C stops all nodes
gracefully, and a second one kills them.`,
		Example: `  tokenring cluster
  tokenring cluster --nodes 5 --base-port 18080 --gossip-base-port 17946
  tokenring cluster -- --limits limits.yaml --on-failure deny
  tokenring cluster --data data -- --limits limits.yaml --protect-usage`,
		RunE: func(c *cobra.Command, args []string) error {
			extra, err := extraFlags(c.Flags().ArgsLenAtDash(), args)
			if err != nil {
				return err
			}
			for _, name := range logFlags {
				if f := c.Flags().Lookup(name); f.Changed {
					extra = slices.Concat([]string{"--" + name, f.Value.String()}, extra)
				}
			}
			local, err := planCluster(nodes, basePort, gossipBase, extra)
			if err != nil {
				return err
			}
			if data != "" {
				for i := range local {
					local[i].Args = append(local[i].Args, "--data", filepath.Join(data, local[i].ID))
				}
			}
			exe, err := os.Executable()
			if err != nil {
				return fmt.Errorf("find own executable: %w", err)
			}
			cl := localcluster.Cluster{Exe: exe, Nodes: local, Ready: ready, Stdout: c.OutOrStdout(), Stderr: c.ErrOrStderr()}
			cl.Reloads = hangups()
			if writesToTerminal(cl.Stdout) {
				cl.HungUp = func() bool {
					_, err := cl.Stdout.Write(nil) // fails once the terminal is closed
					return err != nil
				}
			}
			flags := serveFlags()
			_ = flags.Parse(extra) // cannot fail, since planCluster has parsed the same flags
			cl.Log = daemon.JSONLogger(flags, os.Environ(), cl.Stderr)
			return daemon.LogExit(cl.Log, cl.Run(c.Context()))
		},
	}
	c.SetFlagErrorFunc(clusterFlagError)
	addNumber(c.Flags(), &nodes, "nodes", 3, "`number` of nodes")
	addNumber(c.Flags(), &basePort, "base-port", 8080,
		"HTTP `port` of the first node; its gRPC and admin ports are the next two, and each further node adds 10")
	addNumber(c.Flags(), &gossipBase, "gossip-base-port", 7946, "gossip `port` of the first node; its peer port is the next one")
	c.Flags().StringVar(&data, "data", "", "`directory` for persistent state, with one subdirectory per node")
	_ = c.MarkFlagDirname("data") // fails only for flags that do not exist
	ofServe := serveFlags()
	for _, name := range logFlags {
		c.Flags().AddFlag(ofServe.Lookup(name))
	}
	completeLogFlags(c)
	return c
}

// logFlags are the flags of serve that cluster also accepts before --.
var logFlags = []string{daemon.LogLevelName, daemon.LogFormatName}

// clusterFlagError is flagError for the command cluster. If the flag belongs to serve, it says where to put
// it.
func clusterFlagError(c *cobra.Command, err error) error {
	if unknown, ok := errors.AsType[*pflag.NotExistError](err); ok && serveFlags().Lookup(unknown.GetSpecifiedName()) != nil {
		name := unknown.GetSpecifiedName()
		value := " VALUE"
		if serveFlags().Lookup(name).NoOptDefVal != "" {
			value = ""
		}
		return fmt.Errorf("--%s is a flag of the nodes: expected it after --, as in tokenring cluster -- --%[1]s%s", name, value)
	}
	return flagError(c, err)
}

// perNode are the flags of serve that differ between nodes. tokenring cluster sets them, so the user must not.
var perNode = []string{"id", "http", "grpc", "admin", "gossip", "peer", "join", "data"}

func serveFlags() *pflag.FlagSet {
	flags := pflag.NewFlagSet("serve", pflag.ContinueOnError)
	flags.Usage = func() {}
	daemon.AddFlags(flags)
	return flags
}

// extraFlags returns the arguments after --, for serve. It returns an error if serve would refuse them.
func extraFlags(dash int, args []string) ([]string, error) {
	if dash < 0 {
		dash = len(args)
	}
	if dash > 0 {
		return nil, noArguments(nil, args[:dash])
	}
	flags := serveFlags()
	if err := flags.Parse(args); errors.Is(err, pflag.ErrHelp) {
		return nil, errors.New("--help after --: expected settings, which tokenring serve --help lists")
	} else if err != nil {
		return nil, fmt.Errorf("after --: %w", err)
	}
	if flags.NArg() > 0 {
		return nil, fmt.Errorf("after --: %w", cmp.Or(misplacedValue(flags, flags.Args()), noArguments(nil, flags.Args())))
	}
	for _, name := range perNode {
		if flags.Changed(name) {
			return nil, fmt.Errorf("--%s after --: remove it, since the command gives each node its own value", name)
		}
	}
	if !flags.Changed("drain") {
		// No load balancer needs time to notice that these nodes leave.
		args = append([]string{"--drain", "0s"}, args...)
	}
	return args, nil
}

// planCluster chooses the ports and the arguments of all nodes. It returns an error if the ports do not fit.
func planCluster(nodes, basePort, gossipBase int, extra []string) ([]localcluster.Node, error) {
	if nodes < 1 || nodes > mostNodes {
		return nil, fmt.Errorf("--nodes: %d is out of range: expected 1 to %d", nodes, mostNodes)
	}
	above := portStep * (nodes - 1)
	if most := 65535 - 2 - above; basePort < 1 || basePort > most {
		return nil, fmt.Errorf("--base-port: %d is out of range: expected 1 to %d for %d nodes", basePort, most, nodes)
	}
	if most := 65535 - 1 - above; gossipBase < 1 || gossipBase > most {
		return nil, fmt.Errorf("--gossip-base-port: %d is out of range: expected 1 to %d for %d nodes", gossipBase, most, nodes)
	}
	local := make([]localcluster.Node, nodes)
	users := map[string]string{} // ids of nodes, by address
	for i := range local {
		n := &local[i]
		n.ID = fmt.Sprintf("node-%d", i+1)
		n.HTTP = loopback(basePort, i)
		n.GRPC = loopback(basePort+1, i)
		n.Admin = loopback(basePort+2, i)
		n.Gossip, n.Peer = loopback(gossipBase, i), loopback(gossipBase+1, i)
		for _, addr := range []string{n.HTTP, n.GRPC, n.Admin, n.Gossip, n.Peer} {
			if other, taken := users[addr]; taken {
				return nil, fmt.Errorf("--gossip-base-port: %s would be used by %s and %s: expected a port further from --base-port",
					addr, other, n.ID)
			}
			users[addr] = n.ID
		}
	}
	for i := range local {
		local[i].Args = serveArgs(local, i, extra)
	}
	return local, spreadRESP(local, extra)
}

// spreadRESP gives each node its own port for Redis clients, if the flags for all nodes name one.
func spreadRESP(local []localcluster.Node, extra []string) error {
	flags := serveFlags()
	if err := flags.Parse(extra); err != nil {
		return fmt.Errorf("after --: %w", err)
	}
	first := flags.Lookup("resp").Value.String()
	if first == "" {
		return nil
	}
	host, port, _ := net.SplitHostPort(first) // after an error the port is empty
	base, err := strconv.Atoi(port)
	if most := 65535 - portStep*(len(local)-1); err != nil || base < 1 || base > most {
		return fmt.Errorf("--resp: %q is not a valid first address for %d nodes: expected host:port or :port, port 1 to %d", first, len(local), most)
	}
	for i := range local {
		n := &local[i]
		n.RESP = net.JoinHostPort(cmp.Or(host, "127.0.0.1"), strconv.Itoa(base+portStep*i))
		n.Args = append(n.Args, "--resp", n.RESP) // overrides the user's --resp, which comes earlier in Args
	}
	return nil
}

// loopback returns the loopback address of node i. base is the corresponding port of node 0.
func loopback(base, i int) string {
	return net.JoinHostPort("127.0.0.1", strconv.Itoa(base+portStep*i))
}

// serveArgs returns the command line of node i, which has all other nodes as seeds.
func serveArgs(local []localcluster.Node, i int, extra []string) []string {
	n := local[i]
	args := []string{
		"serve", "--id", n.ID, "--http", n.HTTP, "--grpc", n.GRPC, "--admin", n.Admin, "--gossip", n.Gossip, "--peer", n.Peer,
	}
	var seeds []string
	for _, other := range slices.Concat(local[:i], local[i+1:]) {
		seeds = append(seeds, other.Gossip)
	}
	if len(seeds) > 0 {
		args = append(args, "--join", strings.Join(seeds, ","))
	}
	return append(args, extra...)
}
