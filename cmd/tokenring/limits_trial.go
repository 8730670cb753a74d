package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tokenring/tokenring/cmd/tokenring/internal/adminapi"
	"github.com/tokenring/tokenring/input"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/transport/admin"
)

// This file builds the advice of limits suggest to try new values in a trial limit: a second limit in shadow mode. Putting
// the original into shadow mode would stop its enforcement.

// trialAdvice returns the instructions for trying a candidate. If example is nil, they leave the values to the user.
func (p *adminPort) trialAdvice(c *cobra.Command, name string, example *adminapi.Candidate) (string, error) {
	if strings.HasPrefix(name, "envoy:") {
		return "To try a value, add an Envoy rule with shadow_mode: true.\n", nil
	}
	original, err := p.Definition(c.Context(), name)
	if err != nil {
		return "", err
	}
	if original == nil { // a name without a definition, such as "inline"
		original = &admin.Limit{Name: name}
	}
	trial := trialOf(original, example)
	trial.Name, err = p.trialName(c, name, trial)
	if err != nil {
		return "", err
	}
	advice := "To try one, name a second limit in shadow mode in your checks, such as:\n  "
	if example == nil {
		advice = "To try another value in shadow mode, put it into this command, and name both limits in your checks:\n  "
	}
	advice += p.Command(setCommand(trial)) + "\n"
	if original.Plans != nil {
		advice += "The trial limit has no plans, so it gives every key the same values.\n"
	}
	if example == nil && original.Quota != "" {
		advice += "To see what each key has used of its quota:\n  " + p.Command("usage "+name) + "\n"
	}
	return advice, nil
}

// trialOf returns an unnamed limit in shadow mode (counted but not enforced) that identifies and hashes keys as the original does.
// It has the parameters of example, or those of the original if example is nil.
func trialOf(original *admin.Limit, example *adminapi.Candidate) *admin.Limit {
	trial := &admin.Limit{Terms: original.Terms, Identify: original.Identify, Secret: original.Secret, Shadow: true}
	switch {
	case example == nil:
	case example.Quota != "":
		trial.Quota = example.Quota
	case example.Window != "":
		trial.Window = example.Window
	default:
		trial.Terms = admin.Terms{Rate: example.Rate, Burst: new(int64(example.Burst))}
	}
	return trial
}

// trialName returns an unused name, or that of an earlier trial limit, so that the suggested command overwrites no other
// limit.
func (p *adminPort) trialName(c *cobra.Command, original string, trial *admin.Limit) (string, error) {
	for n := 1; ; n++ {
		name := numberedTrial(original, n)
		existing, err := p.Definition(c.Context(), name)
		if err != nil || existing == nil || replaces(trial, existing) {
			return name, err
		}
	}
}

func numberedTrial(original string, n int) string {
	suffix := "trial"
	if n > 1 {
		suffix = fmt.Sprint("trial-", n)
	}
	if name := strings.TrimSuffix(original, "-trial") + "-" + suffix; limits.ValidName(name) {
		return name
	}
	return suffix
}

// replaces reports whether an existing limit is in shadow mode and differs from the trial limit only in its values, so
// that it is safe to overwrite.
func replaces(trial, existing *admin.Limit) bool {
	sameKeys := existing.Identify == trial.Identify && existing.Secret == trial.Secret
	return existing.Shadow && sameKeys && slices.Equal(givenFields(existing), givenFields(trial))
}

func givenFields(l *admin.Limit) (all []*limits.Field) {
	spec := specOf(l)
	for f := range limits.Fields(limits.InLimit) {
		if f.Of(&spec).Given() {
			all = append(all, f)
		}
	}
	return all
}

// setCommand returns the arguments that define a limit, quoted for a shell.
func setCommand(l *admin.Limit) string {
	spec, words := specOf(l), []string{"limits", "set", l.Name}
	for _, f := range givenFields(l) {
		words = append(words, "--"+f.Flag())
		if value := f.Of(&spec); value.Switch == nil {
			words = append(words, input.ShellWord(value.String()))
		}
	}
	return strings.Join(words, " ")
}
