package main

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tokenring/tokenring/cmd/tokenring/internal/adminapi"
)

func newDoctor() *cobra.Command {
	var ignored []string
	var beforeStop bool
	c := newAdminCommand(&cobra.Command{
		Use:        "doctor",
		SuggestFor: []string{"status"},
		Short:      "Check whether the cluster needs action, and say which",
		Long: `Check all nodes against the admin page's advice and the checklist for
production. Each finding comes with its remedy. If only replication is behind,
as after a start, the command waits up to 10 s for it.

With --before-stop, check only whether the node that is called may be stopped
now, without lost usage or failed checks. The exit code is 0 if so, and else 2.`,
		Example:     "  tokenring doctor\n  tokenring doctor --ignore versions,client-tls\n  tokenring doctor --before-stop",
		Annotations: exits("0 no action is needed, 2 action is needed, 1 error"),
		Args:        noArguments,
	}, func(c *cobra.Command, p *adminPort, _ []string) error { return diagnose(c, p, ignored, beforeStop) })
	c.Flags().StringSliceVar(&ignored, "ignore", nil, "`checks` to ignore in the exit code, by the names that doctor prints")
	c.Flags().BoolVar(&beforeStop, "before-stop", false, "check only whether this node may be stopped now")
	return c
}

func diagnose(c *cobra.Command, p *adminPort, ignored []string, beforeStop bool) error {
	var resp adminapi.Response
	d, err := awaitReplication(c.Context(), func() (d adminapi.Diagnosis, err error) {
		d, resp, err = p.Doctor(c.Context(), ignored, beforeStop)
		return d, err
	})
	if err != nil && strings.Contains(err.Error(), `"before_stop"`) {
		return fmt.Errorf("the node at %s is too old for --before-stop: ask one that is upgraded, or run tokenring doctor", p.Addr)
	}
	if adminapi.LacksRoute(err) {
		return fmt.Errorf("%w. Until then, see %s and the admin page", err, p.Command("members"))
	}
	if err != nil {
		return err
	}
	if err := show(c, p.format, resp.JSON, describeDiagnosis(d, beforeStop)); err != nil || d.OK {
		return err
	}
	return &exitError{code: 2}
}

// describeDiagnosis formats the results of the health checks. Those with findings come last, so that they stay on screen.
func describeDiagnosis(d adminapi.Diagnosis, beforeStop bool) string {
	var plain, found strings.Builder
	var failed []string
	for _, check := range d.Checks {
		name, status := printable(check.Name), printable(check.Status)
		if check.Status == "failed" {
			failed, status = append(failed, name), "FAILED"
		}
		if len(check.Findings) == 0 {
			plain.WriteString(paragraph(fmt.Sprintf("%-8s %-14s ", status, name), check.Summary))
			continue
		}
		fmt.Fprintf(&found, "\n%-8s %s\n", status, name)
		for _, f := range check.Findings {
			found.WriteString(paragraph("  ", f.Text) + paragraph("  Action: ", f.Do))
		}
	}
	verdict := "No action is needed.\n"
	switch {
	case beforeStop && d.OK:
		verdict = "This node may be stopped now.\n"
	case beforeStop:
		verdict = paragraph("Do not stop this node yet: ", strings.Join(failed, ", ")+".")
	case !d.OK:
		verdict = paragraph("Action is needed: ", strings.Join(failed, ", ")+".") + "To excuse a check that fails on purpose, name it in --ignore.\n"
	}
	return plain.String() + found.String() + "\n" + verdict
}

// paragraph wraps a text to the width of a terminal, with its lines aligned after a label.
func paragraph(label, text string) string {
	var lines strings.Builder
	line := label
	for i, word := range strings.Fields(text) {
		if strings.ContainsFunc(word, controlsTerminal) {
			word = printable(word)
		}
		switch {
		case i == 0:
			line += word
		case len(line)+1+len(word) > columns:
			lines.WriteString(line + "\n")
			line = strings.Repeat(" ", len(label)) + word
		default:
			line += " " + word
		}
	}
	return lines.String() + line + "\n"
}
