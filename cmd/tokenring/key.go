package main

import (
	"fmt"
	"net/http"
	"net/url"

	"github.com/spf13/cobra"
)

func newKey() *cobra.Command {
	return newGroup(&cobra.Command{
		Use:   "key",
		Short: "Show how many tokens a key has left, or fill its bucket",
		Example: `  tokenring key show api user:123
  tokenring key reset api user:123`,
		SuggestFor: []string{"keys"},
	}, newKeyCommand("show", "Show how many tokens a key has left, and take none", http.MethodGet),
		newKeyCommand("reset", "Fill the bucket of a key, as if no token had been taken", http.MethodDelete))
}

func newKeyCommand(name, short, method string) *cobra.Command {
	return newAdminCommand(&cobra.Command{
		Use:               name + " LIMIT KEY",
		Short:             short,
		Example:           "  tokenring key " + name + " api user:123\n  tokenring key " + name + " default 203.0.113.7 -o json",
		Args:              exactArguments,
		ValidArgsFunction: offerLimit,
	}, func(c *cobra.Command, p *adminPort, args []string) error {
		return askKey(c, p, method, args[0], args[1])
	})
}

func askKey(c *cobra.Command, p *adminPort, method, limit, key string) error {
	if err := checkLimitName(limit); err != nil {
		return err
	}
	query, err := keyQuery(key)
	if err != nil {
		return err
	}
	var a checkAnswer
	answer, err := p.read(c.Context(), method, "/v1/keys/"+url.PathEscape(limit)+query, nil, &a, func() bool { return a.Allowed != nil })
	switch {
	case err != nil:
		return err
	case a.Degraded:
		return fmt.Errorf("the node that decides for %s cannot be asked: try again, or see tokenring members", shownKey(key, a.Key))
	}
	rule := "" // names the override for the key, if there is one
	if a.Override != "" {
		rule = ", by the override for " + printable(a.Override)
	}
	return show(c, p.format, answer, fmt.Sprintf("%s in %s%s: %s (node %s)\n", shownKey(key, a.Key), limit, rule, a.figures(), a.Node))
}
