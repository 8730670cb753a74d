package main

import (
	"cmp"
	"errors"

	"github.com/spf13/cobra"

	"github.com/tokenring/tokenring/cmd/tokenring/internal/provision"
)

func newInit() *cobra.Command {
	var r provision.Request
	var removed []string
	c := &cobra.Command{
		Use:   "init HOST...",
		Short: "Generate the settings, secrets and certificates of a cluster",
		Long: `Write everything that a secured cluster needs, and print the next commands. Each
HOST is the DNS name or IP address at which nodes and callers reach one node.
To try it on one machine, use 127.0.0.1, 127.0.0.2 and so on. The directory
--out receives:

  HOST/       settings, limits, secrets and certificates of each node
  callers/    CA certificate and access token for services that send checks
  operator/   CA certificate, admin-token for all commands, read-only token
  ca/         private keys of the CAs: keep them off the hosts, and back them up

No file is ever overwritten. To add a host, run the command again with the same
--cluster and --out. --remove retires a host, or replaces it with the given
ones, and prints what to do on which host.

Certificates are valid for a year. --renew writes new ones below renewed/, for
the given hosts or for all. Nodes load them without a restart.`,
		Example: `  tokenring init --cluster shop-eu --out shop-eu --protect-usage rl1 rl2 rl3
  tokenring init --cluster shop-eu --out shop-eu rl4
  tokenring init --cluster shop-eu --out shop-eu --remove rl3 rl5
  tokenring init --cluster shop-eu --out shop-eu --renew
  tokenring init --cluster shop-eu --out shop-eu --renew --san lb.example.com`,
		Annotations: exits("0 written, 1 error, and nothing was written"),
		Args:        func(c *cobra.Command, args []string) error { return misplacedValue(c.Flags(), args) },
		RunE: func(c *cobra.Command, args []string) error {
			r.Hosts, r.Remove = args, cmp.Or(removed...)
			if removed != nil && (len(removed) > 1 || r.Remove == "") {
				return errors.New("--remove: expected one host, and a separate run for each")
			}
			steps, err := provision.Run(c.Context(), r)
			if err != nil {
				return err
			}
			return show(c, formatText, nil, steps)
		},
	}
	c.Flags().StringVar(&r.Cluster, "cluster", "", "unique cluster `name`")
	c.Flags().StringVar(&r.Out, "out", "", "output `directory`")
	c.Flags().StringArrayVar(&removed, "remove", nil, "`host` to take out of the cluster; the arguments replace it")
	c.Flags().BoolVar(&r.Renew, "renew", false, "issue new certificates for existing hosts")
	c.Flags().BoolVar(&r.ProtectUsage, "protect-usage", false, "make these hosts, and hosts added later, refuse edits that would erase billed usage (recommended)")
	c.Flags().StringSliceVar(&r.SANs, "san", nil, "additional DNS `name` or IP address for these and all later certificates, such as a load balancer's")
	_ = c.MarkFlagDirname("out") // fails only if the flag does not exist
	return c
}
