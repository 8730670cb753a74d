package main

import (
	"crypto/rand"
	"encoding/base64"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/transport/admin"
)

func newKeyring() *cobra.Command {
	return newGroup(&cobra.Command{
		Use:   "keyring",
		Short: "Rotate the gossip encryption keys without downtime",
		Long: `Rotate the gossip encryption keys without downtime. Each step applies to all
nodes:

  1. "install" adds a new key, so that all nodes can decrypt with it.
  2. "use" makes it the key that all nodes encrypt with.
  3. "remove" deletes the old key.

Nodes save each step in --data, and use those keys until their --gossip-keys
file changes. A node without --data, and a new one, needs the key in that file.`,
		Example: `  tokenring keyring list
  tokenring keyring install
  tokenring keyring use 1f2e3d4c
  tokenring keyring remove 5b6a7988`,
	}, newAdminCommand(&cobra.Command{
		Use:     "list",
		Aliases: otherReadVerbs("list"),
		Short:   "List the installed gossip keys, and which one is in use",
		Example: "  tokenring keyring list\n  tokenring keyring list -o json",
		Args:    noArguments,
	}, func(c *cobra.Command, p *adminPort, _ []string) error {
		list, resp, err := p.Keyring(c.Context())
		if err != nil {
			return err
		}
		return show(c, p.format, resp.JSON, keyringTable(list))
	}),
		newKeyChange(members.InstallKey, "install [KEY]", "Install a gossip key on all nodes; by default a new random one"),
		newKeyChange(members.UseKey, "use NAME", "Make all nodes encrypt with an installed gossip key"),
		newKeyChange(members.RemoveKey, "remove NAME", "Remove an unused gossip key from all nodes"))
}

func newKeyChange(change members.KeyChange, use, short string) *cobra.Command {
	example := "  tokenring keyring " + string(change) + " 1f2e3d4c"
	if change == members.InstallKey {
		example = "  tokenring keyring install\n  tokenring keyring install MDEyMzQ1Njc4OWFiY2RlZg=="
	}
	return newAdminCommand(&cobra.Command{
		Use: use, Short: short, Example: example,
		Args: func(c *cobra.Command, args []string) error {
			if change == members.InstallKey && len(args) == 0 {
				return nil
			}
			return exactArguments(c, args)
		},
	}, func(c *cobra.Command, p *adminPort, args []string) error {
		isGenerated := len(args) == 0
		if isGenerated {
			key := make([]byte, 32)
			rand.Read(key) // cannot fail
			args = []string{base64.StdEncoding.EncodeToString(key)}
		}
		list, resp, err := p.ChangeKeyring(c.Context(), change, args[0])
		if err != nil {
			return err
		}
		if err := show(c, p.format, resp.JSON, keyringTable(list)); err != nil {
			return err
		}
		if change == members.RemoveKey {
			_, err = fmt.Fprintln(c.ErrOrStderr(), "Run tokenring doctor: it fails if a node needs the key in its --gossip-keys file.")
		} else if isGenerated {
			_, err = fmt.Fprintf(c.ErrOrStderr(), "Keep this key. Nodes without --data, and new ones, need it on the first line of\n--gossip-keys once it is in use:\n%s\n", args[0])
		}
		return err
	})
}

func keyringTable(list admin.KeyList) string {
	t := newTable("NAME", "IN USE")
	for _, k := range list.Keys {
		use := ""
		if k.InUse {
			use = "yes"
		}
		t.row(k.Name, use)
	}
	return t.String()
}
