package main

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/tokenring/tokenring/cmd/tokenring/internal/adminapi"
)

// A filter is the limit and the key that a listing is about. Each is an argument or a flag, and "" if it is not given.
type filter struct{ limit, key string }

func (f *filter) addTo(c *cobra.Command, keyUsage string) {
	(*limitFlag)(&f.limit).addTo(c, "`name` of the limit, in place of LIMIT")
	c.Flags().StringVar(&f.key, "key", "", keyUsage)
	c.Args = f.read
}

// read fills in the limit and the key from the positional arguments, and validates them. If --limit is given, a single argument is
// the key, as for tokenring key show.
func (f *filter) read(c *cobra.Command, args []string) error {
	if err := misplacedValue(c.Flags(), args); err != nil {
		return err
	}
	if err := refuseEmpty(c, "limit", "key"); err != nil {
		return err
	}
	switch {
	case len(args) > 2:
		return fmt.Errorf("wrong number of arguments, %d: expected %s", len(args), c.UseLine())
	case len(args) == 2 && f.limit != "":
		return errors.New("the limit is given twice: expected LIMIT or --limit")
	}
	hasLimit, hasKey := f.limit != "", f.key != ""
	if !hasLimit && len(args) > 0 {
		f.limit, hasLimit = args[0], true
		args = args[1:]
	}
	if len(args) > 0 {
		if hasKey {
			return errors.New("the key is given twice: expected KEY or --key")
		}
		f.key, hasKey = args[0], true
	}
	if hasKey {
		if err := adminapi.CheckKey(f.key); err != nil {
			return err
		}
	}
	if hasLimit {
		return adminapi.CheckLimitName(f.limit)
	}
	return nil
}

// refuseEmpty returns an error if one of these flags is given without a value, as when a variable of the shell is not set.
func refuseEmpty(c *cobra.Command, flags ...string) error {
	for _, name := range flags {
		flag := c.Flags().Lookup(name)
		value := flag.Value.String()
		if list, ok := flag.Value.(pflag.SliceValue); ok {
			value = strings.Join(list.GetSlice(), ",")
		}
		if flag.Changed && value == "" {
			return fmt.Errorf("--%s is empty: give it a value, or omit the flag", name)
		}
	}
	return nil
}
