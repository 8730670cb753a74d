package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"

	"github.com/spf13/cobra"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/transport/admin"
)

// override reads the override of a limit for a key in any spelling, or nil, and expects it to stay unchanged. It also returns the
// key to send, which is a digest for a secret limit.
func (p *adminPort) override(c *cobra.Command, of *admin.Limit, typed string) (old *admin.Override, key string, err error) {
	key, digest := typed, digestIn(of, typed)
	if of.Secret {
		key = digest
	}
	if p.etag == "" { // an older node finds only one spelling
		for i, o := range of.Overrides {
			if digestIn(of, o.Key) == digest {
				old = &of.Overrides[i]
			}
		}
		return old, key, nil
	}
	path, err := limitPath(of.Name, key)
	if err != nil {
		return nil, "", err
	}
	old = new(admin.Override)
	if _, err = p.read(c.Context(), http.MethodGet, path, nil, old, func() bool { return old.Origin != "" }); refusedWith(err, "not_found") {
		old, err = nil, nil
	}
	p.expectUnchanged(old != nil)
	return old, key, err
}

func (e *edit) putOverride(c *cobra.Command, p *adminPort, of *admin.Limit) error {
	older := p.etag == ""
	old, key, err := p.override(c, of, e.key)
	if err != nil {
		return err
	}
	base, was := admin.Terms{}, ""
	if old != nil {
		base, was = e.inherited(&old.Terms), describeOverride(old)
	}
	wanted, err := specOf(&admin.Limit{Terms: base}).Amend(e.changes(), func(s limits.Spec) (limits.Spec, error) {
		var l admin.Limit
		text, _ := json.Marshal(s) // neither can fail, since both types have the fields of the admin API
		_ = json.Unmarshal(text, &l)
		return e.edited(&l)
	})
	switch {
	case err != nil:
		return err
	case wanted == limits.Spec{} && old == nil:
		return errors.New("the override would change nothing: expected --plan, --anchor-day, or a parameter such as --rate")
	case wanted == limits.Spec{}:
		return fmt.Errorf("the override would change nothing: delete it with %s", p.command("limits rm "+of.Name+" --key KEY"))
	case older && wanted.Then != nil && *wanted.Then == "null":
		wanted.Then = nil
	}
	var now struct {
		admin.Override
		editNotes
	}
	answer, err := p.put(c, of.Name, key, wanted, &now, func() bool { return now.Origin != "" })
	if err != nil {
		return err
	}
	// The node may be too old for these warnings, and gets only the digest of a secret key.
	limit := specOf(of)
	said := wanted.Warnings(&limit)
	warnOfFields(c, said)
	if doubt := limit.KeyWarning(e.key); doubt != "" {
		warn(c, "--key %s", doubt)
		said = append(said, limits.Fault{Field: "key", Message: doubt})
	}
	p.passOnWarnings(c, now.editNotes, said)
	if doubt := e.expiryWarning(&now.Override); doubt != "" {
		warn(c, "%s", doubt)
	}
	return show(c, p.format, answer, compare(of.Name+" for "+printable(key), was, describeOverride(&now.Override))+"\n"+now.droppedLines())
}

// removeTemporary ends the temporary overrides of a key, and leaves its permanent one.
func removeTemporary(c *cobra.Command, p *adminPort, name, typed string) error {
	of, _, err := p.limit(c, name)
	if err != nil {
		return err
	}
	old, key, err := p.override(c, &of, typed)
	switch {
	case err != nil:
		return err
	case old == nil || old.Expires == "":
		return fmt.Errorf("limit %q has no temporary override for this key: %s shows its overrides", name, p.command("limits get "+name))
	case old.Then == nil:
		return removeLimit(c, p, name, key)
	}
	var now admin.Override
	answer, err := p.put(c, name, key, specOf(&admin.Limit{Terms: following(&old.Terms)}), &now, func() bool { return now.Origin != "" })
	if err != nil {
		return err
	}
	return show(c, p.format, answer, compare(name+" for "+printable(key), describeOverride(old), describeOverride(&now))+"\n")
}
