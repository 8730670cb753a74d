package main

import (
	"encoding/json"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"go.yaml.in/yaml/v3"

	"github.com/tokenring/tokenring/cmd/tokenring/internal/daemon"
	"github.com/tokenring/tokenring/input"
	"github.com/tokenring/tokenring/node/limits"
)

// isSettingsFile reports whether a file has settings of serve. Both formats have the field limits: a list in a limits
// file, and a path in a settings file.
func isSettingsFile(data []byte) bool {
	root, err := input.Document(data)
	if err != nil || root == nil || root.Kind != yaml.MappingNode {
		return false
	}
	found := false
	for i := 0; i+1 < len(root.Content); i += 2 {
		name, value := root.Content[i].Value, root.Content[i+1]
		if name == "limits" && value.ShortTag() != "!!str" {
			return false
		}
		// A misspelling such as log_level counts too, so that the settings parser gets the file and suggests log-level.
		found = found || daemon.IsSetting(strings.ReplaceAll(name, "_", "-"))
	}
	return found
}

// A settingsVerdict is the result in JSON for a settings file.
type settingsVerdict struct {
	Valid    bool           `json:"valid"`
	Faults   []limits.Fault `json:"faults,omitempty"` // at most one, since serve stops at the first
	Warnings []fileFault    `json:"warnings,omitempty"`
}

func validateSettings(c *cobra.Command, format, name string, data []byte) error {
	warnings, wrong := daemon.CheckSettings(name, data)
	v := settingsVerdict{Valid: wrong == nil, Warnings: reportWarnings(c, format, warnings)}
	if wrong != nil && format != formatJSON {
		fmt.Fprintln(c.ErrOrStderr(), wrong)
		return fmt.Errorf("%s is not valid", name)
	} else if wrong != nil {
		v.Faults = []limits.Fault{faultIn(name, wrong.Error())}
	}
	answer, _ := json.Marshal(v) // cannot fail for this type
	if err := show(c, format, answer, "valid: settings file\n"); err != nil || v.Valid {
		return err
	}
	return &exitError{code: 1}
}

// faultIn splits the line off a message that begins with "name:line: ". A message about another file stays whole.
func faultIn(name, message string) limits.Fault {
	rest, own := strings.CutPrefix(message, name+":")
	number, text, _ := strings.Cut(rest, ": ")
	if line, err := strconv.Atoi(number); own && err == nil {
		return limits.Fault{Line: line, Message: text}
	}
	return limits.Fault{Message: message}
}
