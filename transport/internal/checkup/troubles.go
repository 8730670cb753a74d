package checkup

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/tokenring/tokenring/node/report"
)

// problemKinds maps each kind of problem that nodes count in report.Report.Troubles to its description and its remedy.
// Advice is shown in this order.
var problemKinds = []struct{ check, name, text, do string }{
	{
		Capacity, report.Dropped, "Buckets were evicted for lack of capacity, so their keys lost usage",
		"Raise --max-keys or --max-memory on these nodes, or add nodes.",
	},
	{
		Capacity, report.Refused, "Client connections were refused at the connection limit",
		"The log has their addresses. List load balancers in --trusted-proxies and Envoys in --envoy-callers, or raise --max-conns.",
	},
	{
		Callers, report.Unidentified, "A proxy does not forward client addresses, so its clients share one bucket and are denied too early",
		"The log names the proxy. Configure it to send the client's address.",
	},
	{
		Callers, report.UnknownLimit, "Checks failed because they name an undefined limit",
		"Define the limit, or correct its name in the caller. Callers that fail open are not limited until then.",
	},
	{
		Files, report.FileRefused, "The changed limits file is invalid, so the previous limits stay in force",
		"Correct the errors listed in the log. A node that has no earlier limits cannot start with this file.",
	},
	{
		Files, report.EnvoyRefused, "The changed Envoy rules are invalid, so the previous rules stay in force",
		"Correct the errors listed in the log. A node that restarts cannot load these rules.",
	},
	{
		Files, report.FlagRefused + "config", "The changed settings file is refused, so the node would not start again",
		"Correct the error in the log before the node restarts.",
	},
	{
		Files, report.FlagRefused + "tokens", "The changed tokens file is refused, so the previous tokens stay in force", fixSecretFile,
	},
	{
		Files, report.FlagRefused + "gossip-keys", "The changed gossip keys are refused, so the previous keys stay in use", fixSecretFile,
	},
	{
		Files, report.FlagRefused + "peer-cert",
		"The changed files of --peer-cert, --peer-key or --peer-ca are refused, so the previous certificates stay in use", fixSecretFile,
	},
	{
		Files, report.FlagRefused + "tls-cert",
		"The changed files of --tls-cert, --tls-key or --tls-client-ca are refused, so the previous certificates stay in use", fixSecretFile,
	},
	{
		Data, report.NotKept, "Writes to --data failed, so a full cluster restart would lose state",
		"Check the log for the cause, which is usually a full disk. This clears five minutes after the last failure.",
	},
}

// onProblems adds a warning for each of the problemKinds that some node has counted.
func (found *Findings) onProblems(all []Report) {
	for _, kind := range problemKinds {
		count := 0
		nodes := []string{}
		for _, t := range all {
			if kind.name == report.EnvoyRefused && t.EnvoyRules != "" {
				continue // the node has no previous rules that could stay in force: onEnvoyRules reports that
			}
			if n := t.Troubles[kind.name]; n > 0 {
				count += n
				nodes = append(nodes, t.Node)
			}
		}
		if count == 0 {
			continue
		}
		where := "on " + strings.Join(nodes, ", ")
		if kind.check != Files { // an invalid file is a lasting state, so the message does not say how often it occurred
			where = fmt.Sprintf("%d in the last five minutes, %s", count, where)
		}
		text := kind.text
		if names := limitsWithLosses(all); kind.name == report.Dropped && names != "" {
			where += "; limits: " + names
		}
		if checks := undefinedLimits(all); kind.name == report.UnknownLimit && len(checks) > 0 {
			text += ": " + listHighest(checks)
		}
		found.add(kind.check, Fault, kind.do, "%s (%s).", text, where)
	}
}

// undefinedLimits counts the checks of each undefined limit. Clients choose these names, so they are quoted.
func undefinedLimits(all []Report) map[string]int {
	checks := map[string]int{}
	for _, t := range all {
		for name, n := range t.Undefined {
			checks[strconv.Quote(name)] += n
		}
	}
	return checks
}

// limitsWithLosses lists the limits that have lost the most buckets with usage to eviction.
func limitsWithLosses(all []Report) string { return listHighest(problemsByLimit(all, report.Lost)) }

// problemsByLimit sums the counters in report.Report.Troubles whose key is prefix followed by a limit's name. It
// returns the sums by that name.
func problemsByLimit(all []Report, prefix string) map[string]int {
	counts := map[string]int{}
	for _, t := range all {
		for kind, n := range t.Troubles {
			if name, ok := strings.CutPrefix(kind, prefix); ok {
				counts[name] += n
			}
		}
	}
	return counts
}

// listHighest lists the names with the highest counts.
func listHighest(counts map[string]int) string {
	const most = 5
	names := slices.SortedFunc(maps.Keys(counts), func(a, b string) int { return cmp.Or(counts[b]-counts[a], cmp.Compare(a, b)) })
	if len(names) > most {
		names = append(names[:most], "and others")
	}
	return strings.Join(names, ", ")
}

func total(counts map[string]int) (sum int) {
	for _, n := range counts {
		sum += n
	}
	return sum
}
