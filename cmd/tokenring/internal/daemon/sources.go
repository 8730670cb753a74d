package daemon

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"regexp"
	"strings"

	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"

	"github.com/tokenring/tokenring/input"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/transport/embedded"
)

const (
	// ConfigName is the flag that names the settings file.
	ConfigName = "config"
	envPrefix  = "TOKENRING_"
)

// The variables of the client commands. A node ignores them, since the node and the commands often run in one container.
const (
	TokenVariable = envPrefix + "TOKEN"
	CAVariable    = envPrefix + "CA"
)

// A given is the text of a setting, and where it was given. Errors begin with the origin.
type given struct {
	value  string
	origin string // a flag, a variable, or a field with its file and line
}

// values has the settings that were given, by name.
type values map[string]given

// Load reads all settings, and the files that they name. The value of a setting comes from its flag, or else
// from its variable, the settings file or the default, in this order.
func Load(flags *pflag.FlagSet, environ []string, hostname func() (string, error)) (Settings, error) {
	s, all, err := readSources(flags, environ)
	if err != nil {
		return Settings{}, err
	}
	return s.with(all, hostname)
}

// readSources returns the values that flags, variables and the settings file give, and the Settings to apply them to.
func readSources(flags *pflag.FlagSet, environ []string) (Settings, values, error) {
	all, err := collect(flags, environ)
	if err != nil {
		return Settings{}, nil, whyNotRead(err)
	}
	if err := all.fitCommand(flags); err != nil {
		return Settings{}, nil, err
	}
	merge, err := MergeDomains(environ)
	return Settings{withoutValue: withoutValue(flags, environ), MergeDomains: merge}, all, err
}

// CheckSettings returns the error with which serve would refuse a settings file, or one of the files that it names.
// Otherwise it returns the warnings about those files. Flags and environment variables are not considered, and neither
// ports nor the data directory are opened. path is for error messages, and for paths relative to the file.
func CheckSettings(path string, data []byte) (warnings []*limits.FileError, err error) {
	all, err := parseFile(path, data)
	if err != nil {
		return nil, err
	}
	// The node may run on another machine, so the local host name is irrelevant.
	s, err := Settings{}.with(all, func() (string, error) { return "host", nil })
	if err != nil {
		return nil, err
	}
	if err := s.checkLimitNames(); err != nil {
		return nil, err
	}
	for _, w := range s.Limits.Warnings() {
		warnings = append(warnings, &limits.FileError{File: s.LimitsFile, Faults: []limits.Fault{w}})
	}
	if s.rules != nil {
		warnings = append(warnings, s.rules.Warnings()...)
	}
	return append(warnings, s.unreadableByService(path)...), nil
}

// with returns the settings with the given values, and reads the files that they name.
func (s Settings) with(all values, hostname func() (string, error)) (Settings, error) {
	if err := s.loadSites(all); err != nil {
		return Settings{}, err
	}
	for _, set := range settings {
		g, ok := all[set.name]
		g.value = all.orDefault(set)
		var err error
		if set.name == "id" && !ok {
			err = setHostname(&s.ID, hostname)
		} else if err = set.set(&s, g.value); err != nil {
			err = fmt.Errorf("%s: %w", g.origin, err)
		}
		if err != nil {
			return Settings{}, err
		}
	}
	for _, step := range []func(values) error{
		s.refuseLoops, s.loadSecurity, s.loadTLS, s.loadTokens, s.validate, s.loadLimits, s.loadEnvoy,
	} {
		if err := step(all); err != nil {
			return Settings{}, err
		}
	}
	return s, nil
}

// collect returns the settings that flags, variables and the settings file give.
func collect(flags *pflag.FlagSet, environ []string) (values, error) {
	fromFlags := values{}
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Changed {
			fromFlags[f.Name] = given{f.Value.String(), "--" + f.Name}
		}
	})
	env, err := fromEnvironment(environ)
	if err != nil {
		return nil, err
	}
	maps.Copy(env, fromFlags)
	config := env[ConfigName]
	if config.value == "" {
		return env, nil
	}
	all, err := fromFile(config)
	if err != nil {
		return nil, err
	}
	maps.Copy(all, env)
	return all, nil
}

// unprefixed are variables that also work without envPrefix, with the names of their settings.
var unprefixed = map[string]string{"REDIS_URL": "redis-url", "TRUST_CLIENT_ID": "trust-client-id"}

// fromEnvironment returns the settings that environment variables give.
func fromEnvironment(environ []string) (values, error) {
	bare, prefixed := values{}, values{}
	for _, e := range environ {
		name, value, _ := strings.Cut(e, "=")
		flag, known := flagOf(name)
		set := find(flag)
		switch {
		case value == "" && known && set != nil && set.kind == switchKind:
			// ${NAME} in a compose file makes an empty variable if NAME is not set. It must not count as
			// false, since the operator may have meant true.
			return nil, fmt.Errorf("%s: is empty: expected true or false, or remove the variable", name)
		case value == "", name == TokenVariable, name == CAVariable: // not set, or only for commands that call nodes
		case unprefixed[name] != "":
			bare[unprefixed[name]] = given{value, name}
		case !strings.HasPrefix(name, envPrefix):
		case known:
			prefixed[flag] = given{value, name}
		case !setByKubernetes(name, value):
			return nil, fmt.Errorf("%s: unknown variable: expected %s and the name of a flag of serve in capitals, with _ for -",
				name, envPrefix)
		}
	}
	maps.Copy(bare, prefixed)
	return bare, nil
}

// withoutValue returns the flags and variables that were given but empty, usually because a shell variable was not set. It skips
// flags with a non-empty default, for which an empty value is the way to say "none".
func withoutValue(flags *pflag.FlagSet, environ []string) (names []string) {
	flags.Visit(func(f *pflag.Flag) {
		if f.Value.String() == "" && f.DefValue == "" {
			names = append(names, "--"+f.Name)
		}
	})
	for _, e := range environ {
		name, value, _ := strings.Cut(e, "=")
		if _, known := flagOf(name); value == "" && (known || unprefixed[name] != "") {
			names = append(names, name)
		}
	}
	return names
}

// flagOf returns the flag for a variable, and whether there is one.
func flagOf(name string) (flag string, known bool) {
	flag = strings.ReplaceAll(strings.ToLower(strings.TrimPrefix(name, envPrefix)), "_", "-")
	return flag, Variable(flag) == name && (flag == ConfigName || find(flag) != nil)
}

// Variable returns the name of the variable for a flag.
func Variable(flag string) string {
	return envPrefix + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}

// These match the environment variables that Kubernetes injects into a container for each Service in its namespace.
var (
	serviceVariable = regexp.MustCompile(`^[A-Z0-9_]+_(SERVICE_HOST|SERVICE_PORT(_[A-Z0-9_]+)?|PORT_[0-9]+_(TCP|UDP|SCTP)(_(PROTO|PORT|ADDR))?)$`)
	servicePort     = regexp.MustCompile(`^[A-Z0-9_]+_PORT=(tcp|udp|sctp)://`)
)

// setByKubernetes reports whether a variable is one that Kubernetes injects for a Service, such as TOKENRING_SERVICE_HOST.
// Such a variable is not a setting, despite its prefix.
func setByKubernetes(name, value string) bool {
	return serviceVariable.MatchString(name) || servicePort.MatchString(name+"="+value)
}

// fromFile returns the settings that the settings file gives.
func fromFile(config given) (values, error) {
	data, err := os.ReadFile(config.value)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", config.origin, err)
	}
	return parseFile(config.value, data)
}

// parseFile reads the contents of a settings file. Errors begin with its path.
func parseFile(path string, data []byte) (values, error) {
	root, err := input.Document(data)
	if wrong, ok := errors.AsType[*input.LineError](err); ok {
		return nil, fmt.Errorf("%s:%d: %s", path, wrong.Line, wrong.Message)
	} else if root == nil {
		return values{}, nil
	}
	return fromMapping(path, root)
}

// fromMapping returns the settings in the YAML mapping of a settings file.
func fromMapping(path string, root *yaml.Node) (values, error) {
	if root.Kind != yaml.MappingNode {
		return nil, fmt.Errorf("%s:%d: is not a mapping: expected flags of serve and their values", path, root.Line)
	}
	all := values{}
	for i := 0; i+1 < len(root.Content); i += 2 {
		key := root.Content[i]
		if key.Value == "$schema" { // only for editors
			continue
		}
		origin := fmt.Sprintf("%s:%d: %s", path, key.Line, key.Value)
		if flag := flagOfFile(key.Value, root.Content[i+1]); flag != "" {
			return nil, fmt.Errorf("%s: belongs in a file for --%s, not in a settings file: expected such a file in that flag, "+
				"or its path in the field %[2]s", origin, flag)
		}
		if key.Value == sitesField {
			if err := all.addSites(path, origin, root.Content[i+1]); err != nil {
				return nil, err
			}
			continue
		}
		set := findField(key.Value)
		if set == nil {
			return nil, fmt.Errorf("%s:%d: %q is not a field: %s", path, key.Line, key.Value, suggestField(key.Value))
		}
		if _, again := all[set.name]; again {
			return nil, fmt.Errorf("%s: is given twice", origin)
		}
		value, err := fromNode(root.Content[i+1], set.list)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", origin, err)
		}
		all[set.name] = given{value, origin}
	}
	if err := all.resolvePaths(path); err != nil {
		return nil, err
	}
	return all, nil
}

// flagOfFile recognizes a tokens, limits or Envoy file that was given as the settings file, by one top-level field. It returns the
// flag that takes such a file, or "" if the field suggests none of them.
func flagOfFile(field string, value *yaml.Node) string {
	switch {
	case field == "anonymous":
		return "tokens"
	case field == "domain", field == "descriptors":
		return "envoy-config"
	case (field == "limits" || field == "tokens") && value.Kind == yaml.SequenceNode:
		return field
	}
	return ""
}

// suggestField returns what was probably meant by an unknown field.
func suggestField(field string) string {
	flag := strings.Trim(strings.ReplaceAll(strings.ToLower(field), "_", "-"), "-")
	if findField(flag) != nil {
		return "did you mean " + flag + "?"
	}
	return "expected a flag of serve without its dashes"
}

// longestList is the size of the longest list in bytes. With YAML aliases, a file of some kilobytes could have a list of
// gigabytes.
const longestList = 1 << 20

// fromNode returns a value of the settings file as the text that a flag would have. list allows a sequence.
func fromNode(n *yaml.Node, list bool) (string, error) {
	if n.Kind == yaml.AliasNode {
		n = n.Alias
	}
	switch {
	case list && n.ShortTag() == "!!null": // a list whose entries are all commented out is null in YAML
		return "", nil
	case n.Kind == yaml.ScalarNode && n.ShortTag() == "!!null":
		return "", errors.New("has no value: leave the field out for the default")
	case n.Kind == yaml.ScalarNode:
		return n.Value, nil
	case !list:
		return "", errors.New("is not a single value")
	case n.Kind != yaml.SequenceNode:
		return "", errors.New("is not a list")
	}
	var parts []string
	size := 0
	for _, e := range n.Content {
		v, err := fromNode(e, false)
		if err != nil {
			return "", fmt.Errorf("an entry %w", err)
		}
		size += len(v) + 1
		if size > longestList {
			return "", fmt.Errorf("is too long: expected at most %d bytes", longestList)
		}
		parts = append(parts, v)
	}
	return strings.Join(parts, ","), nil
}

// setHostname sets the id of the node to the name of this machine.
func setHostname(to *string, hostname func() (string, error)) error {
	name, err := hostname()
	if err != nil {
		return fmt.Errorf("--id: read host name: %w: give the node a name with --id", err)
	}
	*to = name
	if (&embedded.Config{ID: name}).Validate() != nil {
		return fmt.Errorf("--id: the host name %q is not a valid node ID: set --id to %s", name, limits.NamesAllowed)
	}
	return nil
}

// loadLimits reads the limits file, if there is one.
func (s *Settings) loadLimits(all values) error {
	s.Limits = limits.Default(s.OnFailure)
	if s.rate != "" {
		return s.defineRate(all)
	}
	if s.LimitsFile == "" {
		return nil
	}
	data, err := readFile(s.LimitsFile)
	if s.sites != nil && errors.Is(err, fs.ErrNotExist) {
		err = fmt.Errorf("%w: expected a limits file. The name of a limit belongs in --limit, and a rate in --rate", err)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", all["limits"].origin, err)
	}
	s.limitsSum = sumOf(data)
	s.Limits, err = s.parseLimits(data)
	return err
}

// parseLimits reads the contents of the limits file. Errors have its name.
func (s *Settings) parseLimits(data []byte) (*limits.Set, error) {
	set, err := limits.ParseFor(data, s.OnFailure, s.CheckRule)
	return set, InFile(s.LimitsFile, err)
}

// InFile adds the name of the limits file to an error.
func InFile(file string, err error) error {
	if fe, ok := errors.AsType[*limits.FileError](err); ok {
		fe.File = file
	}
	return err
}
