package main

import (
	"encoding/json"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/tokenring/tokenring/cmd/tokenring/internal/adminapi"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/transport/admin"
)

func (e *edit) putOverride(c *cobra.Command, p *adminPort, of *admin.Limit, read adminapi.Response) error {
	key := adminapi.KeyToSend(of, e.key)
	old, unchanged, err := p.Override(c.Context(), of, read, e.key)
	if err != nil {
		return err
	}
	base, was := admin.Terms{}, ""
	if old != nil {
		base, was = e.inherited(&old.Terms), describeOverride(old)
	}
	wanted, err := specOf(&admin.Limit{Terms: base}).Amend(e.changes(), func(s limits.Spec) (limits.Spec, error) {
		var l admin.Limit
		text, _ := json.Marshal(s) // converts via JSON, which cannot fail: both types have the fields of the admin API
		_ = json.Unmarshal(text, &l)
		return e.edited(&l)
	})
	switch {
	case err != nil:
		return err
	case wanted == limits.Spec{} && old == nil:
		return errors.New("the override would change nothing: expected --plan, --anchor-day, or a parameter such as --rate")
	case wanted == limits.Spec{}:
		return fmt.Errorf("the override would change nothing: delete it with %s", p.Command("limits rm "+of.Name+" --key KEY"))
	}
	now, resp, err := p.PutOverride(c.Context(), of.Name, key, wanted, unchanged)
	if err != nil {
		return err
	}
	// The command computes these warnings itself: an older node does not send them, and a node sees only the digest of a
	// secret key.
	limit := specOf(of)
	said := wanted.Warnings(&limit)
	warnOfFields(c, said)
	if doubt := limit.KeyWarning(e.key); doubt != "" {
		warn(c, "--key %s", doubt)
		said = append(said, limits.Fault{Field: "key", Message: doubt})
	}
	p.passOnWarnings(c, now.Warnings, said)
	if doubt := e.expiryWarning(&now.Override); doubt != "" {
		warn(c, "%s", doubt)
	}
	return show(c, p.format, resp.JSON, compare(of.Name+" for "+printable(key), was, describeOverride(&now.Override))+"\n"+droppedLines(now.Dropped))
}

// removeTemporary ends the temporary overrides of a key, and leaves its permanent one.
func removeTemporary(c *cobra.Command, p *adminPort, name, typed string) error {
	of, read, err := p.Limit(c.Context(), name)
	if err != nil {
		return err
	}
	key := adminapi.KeyToSend(&of, typed)
	old, unchanged, err := p.Override(c.Context(), &of, read, typed)
	switch {
	case err != nil:
		return err
	case old == nil || old.Expires == "":
		return fmt.Errorf("limit %q has no temporary override for this key: %s shows its overrides", name, p.Command("limits get "+name))
	case old.Then == nil:
		return removeLimit(c, p, name, key, unchanged)
	}
	now, resp, err := p.PutOverride(c.Context(), name, key, specOf(&admin.Limit{Terms: following(&old.Terms)}), unchanged)
	if err != nil {
		return err
	}
	return show(c, p.format, resp.JSON, compare(name+" for "+printable(key), describeOverride(old), describeOverride(&now.Override))+"\n")
}
