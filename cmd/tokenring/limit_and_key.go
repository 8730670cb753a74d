package main

import (
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/tokenring/tokenring/cmd/tokenring/internal/adminapi"
)

// A limitFlag is the value of --limit in the commands that take LIMIT KEY or KEY --limit LIMIT.
type limitFlag string

func (l *limitFlag) addTo(c *cobra.Command, usage string) {
	c.Flags().StringVar((*string)(l), "limit", "", usage)
	_ = c.RegisterFlagCompletionFunc("limit", limitNames) // fails only if the flag does not exist
}

// with returns the limit and the key of a command line that has LIMIT KEY or KEY --limit LIMIT. The limit is "" if none is
// given.
func (l *limitFlag) with(c *cobra.Command, args []string) (limit, key string, err error) {
	given := c.Flags().Changed("limit")
	switch {
	case len(args) == 1:
		return string(*l), args[0], nil
	case len(args) > 2 || len(args) == 0:
		return "", "", formError(c, args)
	}
	if err := misplacedValue(c.Flags(), args[1:]); err != nil {
		return "", "", err
	}
	if given {
		return "", "", fmt.Errorf("the limit is given twice: expected %[1]s LIMIT KEY or %[1]s KEY --limit LIMIT", c.CommandPath())
	}
	if !namesLimits(args[0]) && namesLimits(args[1]) {
		return "", "", fmt.Errorf("%.64q is not the name of a limit: expected the limit before the key, as in %s %s KEY",
			args[0], c.CommandPath(), args[1])
	}
	return args[0], args[1], nil
}

// explainOrder adds to an error about an unknown limit that LIMIT and KEY may be swapped.
func explainOrder(err error, args []string) error {
	if len(args) == 2 && namesLimits(args[1]) && adminapi.HasCode(err, "unknown_limit") {
		return fmt.Errorf("%w. The limit comes before the key", err)
	}
	return err
}

// namesLimits reports whether an argument can be the name of a limit, or a list of them.
func namesLimits(arg string) bool {
	return !slices.ContainsFunc(adminapi.SplitLimits(arg), func(name string) bool { return name != "" && adminapi.CheckLimitName(name) != nil })
}

func formError(c *cobra.Command, args []string) error {
	if err := misplacedValue(c.Flags(), args); err != nil {
		return err
	}
	err := fmt.Errorf("wrong number of arguments, %d: expected %[2]s LIMIT KEY or %[2]s KEY --limit LIMIT", len(args), c.CommandPath())
	if c.Flags().Lookup("all-limits") != nil {
		return fmt.Errorf("%w. To search every limit, run %s KEY --all-limits", err, c.CommandPath())
	}
	return err
}
