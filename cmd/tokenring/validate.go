package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"regexp"

	"github.com/spf13/cobra"
	"go.yaml.in/yaml/v3"

	"github.com/tokenring/tokenring/cmd/tokenring/internal/daemon"
	"github.com/tokenring/tokenring/input"
	"github.com/tokenring/tokenring/node/limits"
)

func newValidate() *cobra.Command {
	var format string
	c := &cobra.Command{
		Use:   "validate PATH",
		Short: "Validate a limits, settings or tokens file, or Envoy rules",
		Long: `Validate a file without starting a node. Use - to read standard input. Errors
and warnings name the line and the field. A warning marks a setting that is
valid but probably has no effect, and does not change the exit code.

The format is detected from the content:

  limits file     has a list of limits. Errors that depend on a node's settings,
                  such as "on_failure: redis" without Redis, are found only
                  through the settings file that names it.
  settings file   has flags of serve, as for --config. The files that it names
                  must be readable, and are validated too. Environment
                  variables are ignored, and ports and the data directory are
                  not opened.
  tokens file     has a list of access tokens, as for --tokens.
  Envoy rules     have a domain, in the format of envoyproxy/ratelimit.

A directory is searched recursively for Envoy rules. Names that start with a dot
are skipped.`,
		Example: `  tokenring validate limits.yaml
  tokenring validate /etc/tokenring/config.yaml
  tokenring validate tokens.yaml
  tokenring validate /data/ratelimit/config
  tokenring limits get -o yaml | tokenring validate -`,
		Annotations:       exits("0 valid, 1 invalid or an error"),
		Args:              exactArguments,
		ValidArgsFunction: limitsFiles,
		RunE:              func(c *cobra.Command, args []string) error { return validate(c, format, args[0]) },
	}
	addOutput(c, &format)
	return c
}

// A verdict is the result in JSON.
type verdict struct {
	Valid     bool           `json:"valid"`
	Limits    int            `json:"limits"`
	Overrides int            `json:"overrides"`
	Faults    []limits.Fault `json:"faults,omitempty"`
	Warnings  []limits.Fault `json:"warnings,omitempty"` // about settings that are valid, but probably a mistake
}

const eitherWanted = "expected limits, or domain and descriptors"

// formatField finds the fields by which formatOf tells the formats apart, in a text that cannot be parsed.
var formatField = regexp.MustCompile(`(?m)^(?:\{[ \t]*)?["']?(limits|domain|descriptors)["']?[ \t]*:`)

// formatOf returns the line number of a field that marks a limits file, and of one that marks Envoy rules. A number is 0
// if there is no such field.
func formatOf(data []byte) (ofLimits, ofEnvoy int) {
	note := func(field string, line int) {
		switch field {
		case "limits":
			ofLimits = line
		case "domain", "descriptors":
			ofEnvoy = line
		}
	}
	root, err := input.Document(data)
	if err != nil { // not a single YAML document, which is valid for Envoy rules, so search the raw text
		text, _ := input.Text(data)
		for _, at := range formatField.FindAllSubmatchIndex(text, -1) {
			note(string(text[at[2]:at[3]]), 1+bytes.Count(text[:at[2]], []byte("\n")))
		}
	} else if root != nil && root.Kind == yaml.MappingNode {
		for i := 0; i < len(root.Content); i += 2 {
			note(root.Content[i].Value, max(1, root.Content[i].Line))
		}
	}
	return ofLimits, ofEnvoy
}

// isEmptyDocument reports whether a file has nothing but comments and white space, so that its kind is unknown.
func isEmptyDocument(data []byte) bool {
	root, err := input.Document(data)
	return err == nil && root == nil
}

func validate(c *cobra.Command, format, path string) error {
	if info, err := os.Stat(path); err == nil && info.IsDir() {
		return validateDirectory(c, format, path)
	}
	data, set, err := readLimits(c, path)
	wrong, _ := errors.AsType[*limits.FileError](err)
	switch ofLimits, ofEnvoy := formatOf(data); {
	case ofLimits == 0 && ofEnvoy == 0 && isTokensFile(data):
		return validateTokens(c, format, nameOf(path), data)
	case ofLimits > 0 && ofEnvoy > 0:
		return refuse(c, format, &limits.FileError{File: nameOf(path), Faults: []limits.Fault{{
			Line: max(ofLimits, ofEnvoy), Message: "has fields of a limits file and of a file for Envoy: " + eitherWanted,
		}}})
	case ofEnvoy > 0:
		return validateRules(c, format, path, []string{nameOf(path)}, [][]byte{data})
	case isSettingsFile(data):
		return validateSettings(c, format, nameOf(path), data)
	case wrong != nil && isEmptyDocument(data):
		wrong.Faults[0].Message += " in a limits file, tokens in a tokens file, flag names of serve in a settings file, or domain in Envoy rules"
	case ofLimits == 0 && wrong != nil:
		for i := range wrong.Faults {
			if wrong.Faults[i].Field == "limits" {
				wrong.Faults[i].Message = "is missing, and so is domain: " + eitherWanted + ", or tokens, or settings of serve"
			}
		}
	}
	if wrong != nil {
		return refuse(c, format, wrong)
	} else if err != nil {
		return err
	}
	v := verdict{Valid: true}
	for e := range set.Entries() {
		switch {
		case e.Key != "":
			v.Overrides++
		case e.Origin != limits.FromNobody:
			v.Limits++
		}
	}
	v.Warnings = set.Warnings()
	if format != formatJSON {
		printWarnings(c, path, v.Warnings)
	}
	answer, _ := json.Marshal(v) // cannot fail for this type
	return show(c, format, answer, fmt.Sprintf("valid: %s, %s\n", count(v.Limits, "limit"), count(v.Overrides, "override")))
}

func printWarnings(c *cobra.Command, path string, warnings []limits.Fault) {
	for _, w := range warnings {
		fmt.Fprintf(c.ErrOrStderr(), "warning: %v\n", &limits.FileError{File: nameOf(path), Faults: []limits.Fault{w}})
	}
}

// A rulesVerdict is the result in JSON for files in the format of envoyproxy/ratelimit.
type rulesVerdict struct {
	Valid    bool        `json:"valid"`
	Domains  int         `json:"domains"`
	Limits   int         `json:"limits"`
	Faults   []fileFault `json:"faults,omitempty"`
	Warnings []fileFault `json:"warnings,omitempty"`
}

type fileFault struct {
	File string `json:"file"`
	limits.Fault
}

// reportWarnings prints warnings unless the format is JSON, and returns them for the JSON output.
func reportWarnings(c *cobra.Command, format string, warnings []*limits.FileError) (all []fileFault) {
	for _, w := range warnings {
		all = append(all, fileFault{w.File, w.Faults[0]})
		if format != formatJSON {
			fmt.Fprintf(c.ErrOrStderr(), "warning: %v\n", w)
		}
	}
	return all
}

func validateDirectory(c *cobra.Command, format, path string) error {
	paths, err := daemon.RulesFiles(path)
	if err != nil {
		return fmt.Errorf("find files: %w", err)
	}
	if len(paths) == 0 {
		return fmt.Errorf("%s has no files", path)
	}
	data, err := daemon.ReadAll(paths)
	if err != nil {
		return fmt.Errorf("read files: %w", err)
	}
	return validateRules(c, format, path, paths, data)
}

func validateRules(c *cobra.Command, format, path string, paths []string, data [][]byte) error {
	merge, err := daemon.MergeDomains(os.Environ())
	if err != nil {
		return err
	}
	set, err := daemon.ParseRules(paths, data, merge)
	var v rulesVerdict
	for _, wrong := range fileErrors(err) {
		for _, f := range wrong.Faults {
			v.Faults = append(v.Faults, fileFault{wrong.File, f})
			if format != formatJSON {
				fmt.Fprintln(c.ErrOrStderr(), &limits.FileError{File: wrong.File, Faults: []limits.Fault{f}})
			}
		}
	}
	if err == nil {
		v.Valid = true
		v.Domains = set.Domains()
		v.Warnings = reportWarnings(c, format, set.Warnings())
		for range set.Rules() {
			v.Limits++
		}
	}
	answer, _ := json.Marshal(v) // cannot fail for this type
	switch {
	case err == nil:
		return show(c, format, answer, fmt.Sprintf("valid: %s, %s\n", count(v.Domains, "domain"), count(v.Limits, "limit")))
	case format != formatJSON:
		return fmt.Errorf("%s is not valid", nameOf(path))
	}
	if err := show(c, format, answer, ""); err != nil {
		return err
	}
	return &exitError{code: 1}
}

// fileErrors returns the errors about files that an error consists of.
func fileErrors(err error) (all []*limits.FileError) {
	if several, ok := err.(interface{ Unwrap() []error }); ok {
		for _, one := range several.Unwrap() {
			all = append(all, fileErrors(one)...)
		}
	} else if one, ok := errors.AsType[*limits.FileError](err); ok {
		all = append(all, one)
	}
	return all
}

// refuse prints all errors of a file. Each line begins with file:line, which editors can jump to.
func refuse(c *cobra.Command, format string, wrong *limits.FileError) error {
	if format == formatJSON {
		answer, _ := json.Marshal(verdict{Faults: wrong.Faults})
		if err := show(c, format, answer, ""); err != nil {
			return err
		}
		return &exitError{code: 1}
	}
	for _, f := range wrong.Faults {
		fmt.Fprintln(c.ErrOrStderr(), &limits.FileError{File: wrong.File, Faults: []limits.Fault{f}})
	}
	return fmt.Errorf("%s is not valid", wrong.File)
}

func count(n int, what string) string {
	if n != 1 {
		what += "s"
	}
	return fmt.Sprintf("%d %s", n, what)
}
