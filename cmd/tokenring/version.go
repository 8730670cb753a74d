package main

import (
	"encoding/json"
	"fmt"
	"regexp"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// version can be set at link time, with -ldflags "-X main.version=v1.2.3".
var version string

// A build has the versions from which this binary was built.
type build struct {
	Version string   `json:"version"`
	Commit  string   `json:"commit"`
	Go      string   `json:"go"`
	Zones   zoneData `json:"tzdata"`
}

// buildInfo returns the versions from which this binary was built. If one is not known, it is "unknown".
func buildInfo() build {
	b := build{Version: version, Commit: "unknown", Go: runtime.Version(), Zones: findZoneData()}
	info, ok := debug.ReadBuildInfo()
	if ok && b.Version == "" && info.Main.Version != "" {
		b.Version = info.Main.Version
	}
	if b.Version == "" {
		b.Version = "unknown"
	}
	if !ok {
		return b
	}
	modified := false
	for _, s := range info.Settings {
		switch s.Key {
		case "vcs.revision":
			b.Commit = s.Value
		case "vcs.modified":
			modified = s.Value == "true"
		}
	}
	if modified {
		b.Commit += "-modified"
	}
	// A binary that was built by go install has no information about the repository. If its version is not a
	// release, the version ends with the commit.
	if found := pseudo.FindStringSubmatch(b.Version); found != nil && b.Commit == "unknown" {
		b.Commit = found[1]
	}
	return b
}

// pseudo matches the end of a pseudo-version, such as v0.0.0-20260102030405-0123456789ab.
var pseudo = regexp.MustCompile(`[0-9]{14}-([0-9a-f]{12})$`)

func (b build) String() string {
	return fmt.Sprintf("tokenring %s, commit %s, tzdata %s (%s), %s\n", b.Version, b.Commit, b.Zones.Version, b.Zones.Source, b.Go)
}

// addVersionFlag adds --version to the root command. Cobra's own flag can only be formatted with a template, which
// would enlarge the binary: see printUsage.
func addVersionFlag(root *cobra.Command) {
	asked := root.Flags().BoolP("version", "v", false, "version for "+root.Name())
	// With this annotation, shells offer nothing after the flag.
	root.Flags().Lookup("version").Annotations = map[string][]string{cobra.FlagSetByCobraAnnotation: {"true"}}
	checkArgs, help := root.Args, root.RunE
	root.Args = func(c *cobra.Command, args []string) error {
		if *asked {
			return nil
		}
		return checkArgs(c, args)
	}
	root.RunE = func(c *cobra.Command, args []string) error {
		if !*asked {
			return help(c, args)
		}
		_, err := fmt.Fprint(c.OutOrStdout(), buildInfo())
		return err
	}
}

// dropAfterVersionFlag makes "--version serve" print the version. Cobra would pass the flag to serve, which rejects it.
func dropAfterVersionFlag(args []string) []string {
	if len(args) > 1 && (args[0] == "--version" || args[0] == "-v") && !strings.HasPrefix(args[1], "-") {
		return slices.Concat(args[:1], args[2:])
	}
	return args
}

func newVersion() *cobra.Command {
	var format string
	c := &cobra.Command{
		Use:     "version",
		Short:   "Print the version, commit, Go version and time zone data",
		Example: `  tokenring version`,
		Args:    noArguments,
		RunE: func(c *cobra.Command, _ []string) error {
			b := buildInfo()
			answer, _ := json.Marshal(b) // cannot fail for this type
			return show(c, format, answer, b.String())
		},
	}
	addOutput(c, &format)
	return c
}
