package main

import (
	"cmp"
	_ "embed"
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

// developmentVersion is the version of a build which is not a release. It sorts after the last release and before the
// next.
//
//go:embed version.txt
var developmentVersion string

// A build has the versions from which this binary was built.
type build struct {
	Version string   `json:"version"`
	Commit  string   `json:"commit"` // or "unknown"
	Go      string   `json:"go"`
	Zones   zoneData `json:"tzdata"`
}

func buildInfo() build {
	b := build{Go: runtime.Version(), Zones: findZoneData()}
	info, _ := debug.ReadBuildInfo()
	b.Version, b.Commit = versionOf(version, cmp.Or(info, &debug.BuildInfo{}))
	return b
}

// pseudo matches the end of a pseudo-version, such as v0.0.0-20260102030405-0123456789ab.
var pseudo = regexp.MustCompile(`[0-9]{14}-([0-9a-f]{12})(\+dirty)?$`)

// versionOf returns the version and the commit of a build. Go's pseudo-versions are not used, since they sort before all releases in a
// clone without tags.
func versionOf(linked string, info *debug.BuildInfo) (version, commit string) {
	version, development := cmp.Or(linked, info.Main.Version), strings.TrimSpace(developmentVersion)
	if found := pseudo.FindStringSubmatch(version); found != nil {
		version, commit = development, found[1] // after go install, only the pseudo-version has the commit
	} else if version == "" || version == "(devel)" {
		version = development
	}
	modified := ""
	for _, s := range info.Settings {
		switch {
		case s.Key == "vcs.revision":
			commit = s.Value
		case s.Key == "vcs.modified" && s.Value == "true":
			modified = "-modified"
		}
	}
	if version == development && commit != "" {
		version += fmt.Sprintf("+%.7s", commit) // so that the admin page and the metrics tell such builds apart
	}
	return version, cmp.Or(commit, "unknown") + modified
}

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
