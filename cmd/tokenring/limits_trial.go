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

// This file says how to try numbers beside a limit. Shadow mode on the limit itself would lift it.

// trialAdvice returns the text for a candidate, or with nil for numbers that the user has to choose.
func (p *adminPort) trialAdvice(c *cobra.Command, name string, example *adminapi.Candidate) (string, error) {
	if strings.HasPrefix(name, "envoy:") {
		return "To try a value, add an Envoy rule with shadow_mode: true.\n", nil
	}
	original, err := p.Definition(c.Context(), name)
	if err != nil {
		return "", err
	}
	if original == nil { // such as inline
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

// trialOf returns a limit in shadow mode, without a name, that counts and shows the same keys as the original. It has the
// parameters of the example, or with nil those of the original.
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

// trialName returns a name that is free, or that an earlier trial has. Any other limit would be changed by the command.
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

// replaces reports whether the command for a trial turns an existing limit into exactly that, and changes only its numbers.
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
