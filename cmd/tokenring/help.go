package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/tokenring/tokenring/cmd/tokenring/internal/adminapi"
	"github.com/tokenring/tokenring/cmd/tokenring/internal/daemon"
	"github.com/tokenring/tokenring/input"
	"github.com/tokenring/tokenring/node/limits"
)

// columns is the width of the narrowest common terminals. All texts for people fit within this width.
const columns = 80

// exitCodes is the annotation that explains the exit codes of a command, if they are not the usual ones.
const exitCodes = "exit codes"

func exits(meaning string) map[string]string { return map[string]string{exitCodes: meaning} }

// environment is the annotation that explains the environment variables of a command.
const environment = "environment"

// documentVariables adds the variables with the token, the CA and the address to the help of a command that calls
// nodes.
func documentVariables(c *cobra.Command, addresses ...string) {
	if c.Annotations == nil {
		c.Annotations = map[string]string{}
	}
	const line = "\n  %-15s  %s"
	text := fmt.Sprintf(line+line, daemon.TokenVariable, "access token to send, if the node requires one",
		daemon.CAVariable, "CA certificate file; enables TLS")
	for _, name := range addresses {
		text += fmt.Sprintf(line, name, "address of the node, unless a flag gives one")
	}
	c.Annotations[environment] = text[1:]
}

// readVerbs are synonyms for reading. A command that is named by one of them has the others as aliases.
var readVerbs = []string{"get", "show", "list", "ls"}

func otherReadVerbs(name string) []string {
	return slices.DeleteFunc(slices.Clone(readVerbs), func(verb string) bool { return verb == name })
}

// addHelp makes the help of all commands fit a terminal, and adds variables and exit codes to it.
func addHelp(root *cobra.Command) {
	root.SetUsageFunc(printUsage)
	root.SetFlagErrorFunc(flagError)
	root.InitDefaultHelpCmd()
	help, _, _ := root.Find([]string{"help"}) // it has just been added
	help.Args, help.Example = knownTopic, "  tokenring help limits set"
}

// addCompletion adds cobra's "completion" command, and makes it reject an unknown shell. Call it after root.SetOut, because cobra
// captures the output writer when it creates the command.
func addCompletion(root *cobra.Command) {
	root.InitDefaultCompletionCmd()
	completion, _, _ := root.Find([]string{"completion"}) // it has just been added
	newGroup(completion)
}

// knownTopic checks the arguments of the help command, which would otherwise print the help of a group for a typo.
func knownTopic(help *cobra.Command, args []string) error {
	topic, rest, err := help.Root().Find(args)
	if err != nil || !topic.HasSubCommands() {
		return err
	}
	return knownCommand(topic, rest)
}

// execute runs the root command. It makes "tokenring TYPO --help" an error, where cobra would just print the general help.
func execute(ctx context.Context, root *cobra.Command) error {
	var unknown error
	help := root.HelpFunc()
	root.SetHelpFunc(func(c *cobra.Command, args []string) {
		if c.HasSubCommands() {
			unknown = knownTopic(c, append(strings.Fields(c.CommandPath())[1:], c.Flags().Args()...))
		}
		if unknown == nil {
			help(c, args)
		}
	})
	if err := root.ExecuteContext(ctx); err != nil {
		return err
	}
	return unknown
}

// printUsage prints the help that follows the description of a command. It is not a cobra template, because with
// text/template in use the linker keeps all exported methods of all packages, which adds 15 MB to the binary.
func printUsage(c *cobra.Command) error {
	var text strings.Builder
	section := func(title, body string) {
		if body != "" {
			fmt.Fprintf(&text, "\n%s:\n%s\n", title, body)
		}
	}

	local, inherited := flagList(c.LocalFlags()), flagList(c.InheritedFlags())
	group, line := isGroup(c), c.UseLine()
	if group {
		line = c.CommandPath() + " [command]"
	} else if c.HasAvailableSubCommands() {
		line += "\n  " + c.CommandPath() + " [command]"
	}
	fmt.Fprintf(&text, "Usage:\n  %s\n", line)
	if len(c.Aliases) > 0 {
		section("Aliases", "  "+c.NameAndAliases())
	}
	section("Examples", c.Example)
	for _, task := range c.Groups() {
		section(task.Title, commandList(c, task.ID))
	}
	if len(c.Groups()) > 0 {
		section("Other commands", commandList(c, ""))
	} else {
		section("Available Commands", commandList(c, ""))
	}
	section("Flags", local)
	section("Global Flags", inherited)
	if c.HasAvailableSubCommands() {
		fmt.Fprintf(&text, "\nUse \"%s [command] --help\" for more information about a command.\n", c.CommandPath())
	}
	section("Environment", c.Annotations[environment])
	if !group {
		section("Exit codes", "  "+cmp.Or(c.Annotations[exitCodes], "0 success, 1 error"))
	}
	_, err := fmt.Fprint(c.OutOrStderr(), text.String())
	return err
}

// flagList returns the help of flags, without the "[=true|false]" that pflag appends to each boolean.
func flagList(set *pflag.FlagSet) string {
	const optionalValue = "[=true|false]"
	text := strings.ReplaceAll(set.FlagUsagesWrapped(columns), optionalValue, strings.Repeat(" ", len(optionalValue)))
	return strings.TrimRight(text, " \n")
}

// commandList returns a line for each subcommand of a task. The task "" has those that addTask has not added.
func commandList(c *cobra.Command, task string) string {
	var lines []string
	for _, sub := range c.Commands() {
		isListed := sub.IsAvailableCommand() || sub.Name() == "help"
		if isListed && sub.GroupID == task {
			lines = append(lines, fmt.Sprintf("  %-*s %s", sub.NamePadding(), sub.Name(), sub.Short))
		}
	}
	return strings.Join(lines, "\n")
}

// addTask adds commands that the help lists under one title.
func addTask(root *cobra.Command, title string, commands ...*cobra.Command) {
	root.AddGroup(&cobra.Group{ID: title, Title: title})
	for _, c := range commands {
		c.GroupID = title
	}
	root.AddCommand(commands...)
}

// newGroup makes c the parent of the given subcommands. Run without a subcommand, c prints its help.
func newGroup(c *cobra.Command, commands ...*cobra.Command) *cobra.Command {
	c.Args = knownCommand
	c.RunE = func(c *cobra.Command, _ []string) error { return c.Help() }
	c.SuggestionsMinimumDistance = 2
	c.AddCommand(commands...)
	return c
}

// isGroup reports whether a command only holds subcommands. A parent that has the flag --admin, such as "tokenring gaps", calls a
// node itself, and so is no group.
func isGroup(c *cobra.Command) bool {
	return c.HasAvailableSubCommands() && c.Flags().Lookup("admin") == nil
}

// knownCommand rejects an unknown subcommand. Cobra passes arguments to a parent command only if the first names no
// subcommand.
func knownCommand(c *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	return fmt.Errorf("unknown command %q for %q: %s", args[0], c.CommandPath(), suggest(c, c.CommandPath(), "", args[0]))
}

// suggest returns a "did you mean" hint for a mistyped command or flag, or else a pointer to --help.
func suggest(among *cobra.Command, path, dashes, typed string) string {
	near := slices.Concat(nestedCommands(among, typed), slices.Compact(among.SuggestionsFor(typed)))
	if len(near) > 0 && typed != "" {
		return "did you mean " + dashes + strings.Join(near, " or "+dashes) + "?"
	}
	return "see " + path + " --help"
}

// nestedCommands returns the commands of this name one level further down, such as "limits apply" for "apply".
func nestedCommands(c *cobra.Command, name string) (paths []string) {
	for _, group := range c.Commands() {
		for _, sub := range group.Commands() {
			if sub.Name() == name || sub.HasAlias(name) {
				paths = append(paths, group.Name()+" "+name)
			}
		}
	}
	return paths
}

// flagError adds to an error about an unknown flag which one was probably meant.
func flagError(c *cobra.Command, err error) error {
	if c.HasSubCommands() && c.Flags().NArg() > 0 {
		return knownCommand(c, c.Flags().Args()) // the flag belongs to a subcommand that does not exist
	}
	unknown, ok := errors.AsType[*pflag.NotExistError](err)
	if !ok {
		return err
	}
	if len(unknown.GetSpecifiedShortnames()) > 1 { // the rest may be a credential, as in curl's -uNAME:PASSWORD
		err = fmt.Errorf("unknown shorthand flag: '%s'", unknown.GetSpecifiedName())
	}
	// Cobra only suggests commands, so each flag is made into one.
	flags := &cobra.Command{SuggestionsMinimumDistance: 2}
	c.Flags().VisitAll(func(f *pflag.Flag) {
		flags.AddCommand(&cobra.Command{Use: f.Name, Run: func(*cobra.Command, []string) {}})
	})
	return fmt.Errorf("%w: %s", err, suggest(flags, c.CommandPath(), "--", unknown.GetSpecifiedName()))
}

// noArguments checks the arguments of a command that only has flags. c may be nil.
func noArguments(c *cobra.Command, args []string) error {
	if c != nil {
		if err := misplacedValue(c.Flags(), args); err != nil {
			return err
		}
	}
	if len(args) > 0 {
		return fmt.Errorf("unexpected argument %q: expected only flags", args[0])
	}
	return nil
}

// misplacedValue returns an error for "--flag true" or "--flag false". A boolean flag takes its value only after "=".
func misplacedValue(flags *pflag.FlagSet, args []string) (err error) {
	for _, arg := range args {
		if arg != "true" && arg != "false" {
			continue
		}
		flags.Visit(func(f *pflag.Flag) {
			if f.NoOptDefVal != "" && err == nil {
				err = fmt.Errorf("unexpected argument %q: expected --%s=%s", arg, f.Name, arg)
			}
		})
	}
	return err
}

// A number is the value of a flag with a whole number in decimal. The flags of pflag would read 010 as 8.
type number[T int | int64] struct{ to *T }

func addNumber[T int | int64](flags *pflag.FlagSet, to *T, name string, value T, usage string) {
	*to = value
	flags.Var(number[T]{to}, name, usage)
}

func (n number[T]) String() string { return fmt.Sprint(*n.to) }
func (n number[T]) Type() string   { return fmt.Sprintf("%T", *n.to) }

func (n number[T]) Set(s string) error {
	v, err := input.Int(s)
	if err == nil {
		*n.to = T(v)
	}
	return err
}

// exactArguments checks that a command has as many arguments as its usage line.
func exactArguments(c *cobra.Command, args []string) error {
	if wanted := len(strings.Fields(c.Use)) - 1; len(args) != wanted {
		if err := misplacedValue(c.Flags(), args); err != nil {
			return err
		}
		return fmt.Errorf("wrong number of arguments, %d: expected %s; %s --help has examples",
			len(args), c.UseLine(), c.CommandPath())
	}
	return nil
}

// addChoice adds a flag that takes one of a few words. The default is the present value of to.
func addChoice(c *cobra.Command, to *string, name, short, usage string, words ...string) {
	c.Flags().VarP(&choice{to, words}, name, short, usage)
	complete(c, name, words...)
}

type choice struct {
	to    *string
	words []string
}

func (c *choice) String() string { return *c.to }
func (c *choice) Type() string   { return "word" }

func (c *choice) Set(s string) error {
	s = strings.ToLower(s)
	if !slices.Contains(c.words, s) {
		return fmt.Errorf("expected %s or %s", strings.Join(c.words[:len(c.words)-1], ", "), c.words[len(c.words)-1])
	}
	*c.to = s
	return nil
}

// The values of --output.
const (
	formatText = "text"
	formatJSON = "json"
	formatYAML = "yaml"
	formatCSV  = "csv"
)

func addOutput(c *cobra.Command, to *string, more ...string) {
	*to = formatText
	formats := append([]string{formatText, formatJSON}, more...)
	addChoice(c, to, "output", "o", "output `format`: "+strings.Join(formats, ", "), formats...)
}

// policies returns the names of the failure policies.
func policies() []string {
	return []string{limits.Allow.String(), limits.Deny.String(), limits.Local.String(), limits.Redis.String()}
}

// complete makes shells offer values for a flag.
func complete(c *cobra.Command, flag string, values ...string) {
	// This fails only if the flag does not exist, or already has a completion function.
	_ = c.RegisterFlagCompletionFunc(flag, cobra.FixedCompletions(values, cobra.ShellCompDirectiveNoFileComp))
}

// plainUsages removes the backquotes from the usage texts of all flags, since shells would show them.
func plainUsages(c *cobra.Command) {
	c.Flags().VisitAll(func(f *pflag.Flag) { _, f.Usage = pflag.UnquoteUsage(f) })
	for _, sub := range c.Commands() {
		plainUsages(sub)
	}
}

// limitsFiles makes shells offer files that may be limits files, for the first argument.
func limitsFiles(_ *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
	if len(args) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return []string{"yaml", "yml", "json"}, cobra.ShellCompDirectiveFilterFileExt
}

// offerLimit makes shells offer the names of limits, for the first argument.
func offerLimit(c *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
	if len(args) > 0 || c.Flags().Changed("limit") {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return limitNames(c, args, typed)
}

// completionTimeout is how long a shell waits for a node's response after the user has pressed Tab.
const completionTimeout = 500 * time.Millisecond

// limitNames makes shells offer the names of the limits of a running node.
func limitNames(c *cobra.Command, _ []string, _ string) ([]string, cobra.ShellCompDirective) {
	api, err := clientFor(c, adminapi.Admin)
	if err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	ctx, cancel := context.WithTimeout(c.Context(), completionTimeout)
	defer cancel()
	// If the node does not respond, the shell offers nothing. It cannot show an error.
	all, _, _ := api.Limits(ctx)
	var names []string
	for _, l := range all.Limits {
		names = append(names, l.Name)
	}
	return names, cobra.ShellCompDirectiveNoFileComp
}
