package main

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/test/support/generated"
)

var (
	usageDefault = regexp.MustCompile(` \(default (.*)\)$`)
	codeInUsage  = regexp.MustCompile(`--[a-z-]+`)
)

// sentence turns the usage text of a flag into a cell of a table.
func sentence(usage string) string {
	usage = codeInUsage.ReplaceAllString(strings.ReplaceAll(usage, "`", ""), "`$0`")
	if strings.HasPrefix(usage, "gRPC") {
		return usage
	}
	return strings.ToUpper(usage[:1]) + usage[1:]
}

func TestGeneratedSettings(t *testing.T) {
	page := `# Settings

Each setting of ~tokenring serve~ can be a flag (~--max-keys~), an environment variable (~TOKENRING_MAX_KEYS~) or a field in the ~--config~ file
(~max-keys~), in that order of precedence. An empty variable is ignored, except that it is an error for a boolean setting. To set a list to empty, use a comma:
~TOKENRING_TRUSTED_CALLERS=,~. ~tokenring validate~ checks a settings file and the files that it names.
Relative paths begin at the working directory. If the settings file has ~paths-relative-to: file~, the paths in that file begin at its directory.
[Concepts](../concepts.md) explains terms such as bucket, owner and replica.

` + generated.Head("Flag", "Default", "Description")
	page = strings.ReplaceAll(page, "~", "`")
	serve := newServe().Flags()
	addRow := func(f *pflag.Flag) {
		usage, value := f.Usage, "`"+f.DefValue+"`"
		if found := usageDefault.FindStringSubmatch(usage); found != nil {
			usage, value = strings.TrimSuffix(usage, found[0]), found[1]
		}
		page += generated.Row("`--"+f.Name+"`", value, sentence(usage))
	}
	serve.VisitAll(addRow)
	page += "\n## Proxy\n\n[`tokenring proxy`](../proxy.md) takes all settings above, and adds or changes these:\n\n" + generated.Head("Flag", "Default", "Description")
	newProxy().Flags().VisitAll(func(f *pflag.Flag) {
		if other := serve.Lookup(f.Name); other == nil || other.DefValue != f.DefValue {
			addRow(f)
		}
	})
	generated.Keep(t, "../../docs/reference/settings.md", page+generated.Notice)
}

func TestGeneratedFields(t *testing.T) {
	page := `# Limit fields

A [limits file](../limits.md) is YAML or JSON with a list ~limits~. Each limit has a ~name~ of ` + limits.NamesAllowed + `, and
may have a list ~overrides~, each with a ~key~. The admin API takes the same fields, and ~tokenring limits set~ has a flag for each, with ~-~ for ~_~.
For completion in an editor, begin the file with ~# yaml-language-server: $schema=PATH/limits.schema.json~, naming [this schema](../limits.schema.json).

In the column "Valid in", an override holds the values for one key, and a [plan](../plans.md) holds those for a group of customers.
"check" means a request that defines its own limit instead of naming one.

` + generated.Head("Field", "Valid in", "Description")
	page = strings.ReplaceAll(page, "~", "`")
	for f := range limits.Fields(anyScope) {
		var in []string
		for i, name := range []string{"limit", "override", "check", "plan"} {
			if f.Scope&(1<<i) != 0 {
				in = append(in, name)
			}
		}
		page += generated.Row("`"+f.Name+"`", strings.Join(in, ", "), fieldDescription(f))
	}
	generated.Keep(t, "../../docs/reference/fields.md", page+"\nCounts, durations and times can be written in [several forms](../limits.md#spellings).\n"+generated.Notice)
}

// fieldDescription returns the usage text of a field's flag, without what applies only to the flag.
func fieldDescription(f *limits.Field) string {
	return sentence(strings.Replace(f.Usage, ", or "+f.Unset+" for each node's own setting", "", 1))
}

func TestGeneratedCommands(t *testing.T) {
	page := strings.ReplaceAll(`# Commands

~tokenring COMMAND --help~ has examples and exit codes. Scripts should use ~-o json~.

A command takes the node's address from a flag, or else from an environment variable, or else uses the default:

| Commands | Flag | Variable | Default |
|---|---|---|---|
| ~check~, ~health~, and ~bench~ over HTTP | ~--addr~ | ~TOKENRING_HTTP~ | ~127.0.0.1:8080~ |
| ~bench~ with another ~--protocol~ | ~--addr~ | ~TOKENRING_GRPC~ | ~127.0.0.1:8081~ |
| All others that call a node | ~--admin~ | ~TOKENRING_ADMIN~ | ~127.0.0.1:8082~ |

If the node requires an [access token](../security.md#tokens), set ~TOKENRING_TOKEN~ to the token itself. If the node uses TLS, set
~TOKENRING_CA~ to the path of its CA certificate. To turn off a flag that takes no value, add ~=false~, as in ~--shadow=false~.

`, "~", "`") + generated.Head("Command", "Purpose")
	var flags string
	var visit func(*cobra.Command)
	visit = func(c *cobra.Command) {
		for _, sub := range c.Commands() {
			visit(sub)
		}
		if isGroup(c) || !c.IsAvailableCommand() {
			return
		}
		name := strings.TrimPrefix(c.CommandPath(), "tokenring ")
		purpose := c.Short + map[string]string{"serve": ", with [settings](settings.md)", "proxy": ", with [settings](settings.md#proxy)",
			"limits set": ", with a flag for each [field](fields.md)"}[name]
		page += generated.Row("`"+strings.TrimSuffix(c.UseLine(), " [flags]")+"`", purpose)
		if rows := ownFlags(c); rows != "" && name != "serve" && name != "proxy" {
			flags += fmt.Sprintf("\n## %s\n\n%s", name, rows)
		}
	}
	root := newRoot()
	visit(root)
	page += generated.Row("`tokenring completion SHELL`", "Print completions for bash, zsh, fish or PowerShell")
	generated.Keep(t, "../../docs/reference/commands.md", page+flags+generated.Notice)
}

// ownFlags lists the flags of a command, except those that the page explains once for all.
func ownFlags(c *cobra.Command) (list string) {
	shared := []string{"admin", "addr"}
	if c.CommandPath() == "tokenring limits set" {
		shared = append(shared, slices.DeleteFunc(flagNames(anyScope), func(name string) bool { return name == "plan" })...)
	} else if c.Parent().Name() == "key" {
		shared = append(shared, "limit") // in place of the argument
	}
	c.Flags().VisitAll(func(f *pflag.Flag) {
		if slices.Contains(shared, f.Name) || f.Name == "output" && strings.HasSuffix(f.Usage, formatJSON) {
			return
		}
		usage := sentence(f.Usage)
		if !slices.Contains([]string{"0", "false", "[]"}, cmp.Or(f.DefValue, "0")) && !usageDefault.MatchString(usage) {
			usage += " (default " + f.DefValue + ")"
		}
		list += fmt.Sprintf("- `--%s`: %s\n", f.Name, usage)
	})
	return list
}

// Commands in the running text of the manual exist, and accept their flags.
func TestCommandsInText(t *testing.T) {
	inText, seen := regexp.MustCompile("`(tokenring [a-z][^`]*)`"), 0
	for _, pattern := range []string{"../../docs/*.md", "../../docs/*/*.md"} {
		for _, path := range succeeds(filepath.Glob(pattern)) {
			for _, found := range inText.FindAllStringSubmatch(string(succeeds(os.ReadFile(path))), -1) {
				root := newRoot()
				root.InitDefaultCompletionCmd()
				c, args, err := root.Find(strings.Fields(found[1])[1:])
				if seen++; err == nil && !strings.Contains(path, "reference/commands") {
					err = c.ParseFlags(args)
				}
				if err != nil || isGroup(c) && c.Name() != "completion" {
					t.Errorf("%s: %s is not a command: %v", path, found[1], err)
				}
			}
		}
	}
	if seen < 30 {
		t.Errorf("found %d commands", seen)
	}
}
