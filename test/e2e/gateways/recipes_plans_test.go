//go:build linux

package gateways

import (
	"encoding/csv"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/harness"
)

// A terminal runs the commands of a recipe in one directory, against one node.
type terminal struct {
	node *harness.Node
	dir  string
	env  []string // further variables
}

// newTerminal starts a node and applies a limits file, as the recipes say.
func newTerminal(t *testing.T, limits string) terminal {
	term := terminal{node: harness.Start(t, harness.Config{Nodes: 1, Flags: []string{"--protect-usage"}}).Nodes()[0], dir: t.TempDir()}
	writeFile(t, term.dir, "limits.yaml", limits)
	term.run(t, "tokenring limits apply limits.yaml")
	return term
}

func (term terminal) run(t *testing.T, script string) []byte {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "bash", "-euc", `tokenring() { "$BINARY" "$@"; }`+"\n"+strings.ReplaceAll(script, "127.0.0.1:8080", term.node.HTTP))
	var stderr strings.Builder
	cmd.Dir, cmd.Stderr = term.dir, &stderr
	cmd.Env = append(os.Environ(), "BINARY="+harness.Binary(t), "TOKENRING_ADMIN="+term.node.Admin, "TOKENRING_HTTP="+term.node.HTTP)
	cmd.Env = append(cmd.Env, term.env...)
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s%s", script, err, out, &stderr)
	}
	return out
}

// save writes a file of a recipe, with the address of the node.
func (term terminal) save(t *testing.T, name, text string) (path string) {
	t.Helper()
	return writeFile(t, term.dir, name, strings.ReplaceAll(text, "127.0.0.1:8080", term.node.HTTP))
}

// readCSV returns the rows of a file, by the names of its columns.
func (term terminal) readCSV(t *testing.T, name string) (rows []map[string]string) {
	t.Helper()
	file, err := os.Open(filepath.Join(term.dir, name))
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	records, err := csv.NewReader(file).ReadAll()
	if err != nil || len(records) == 0 {
		t.Fatalf("%s has no header: %v", name, err)
	}
	for _, record := range records[1:] {
		row := map[string]string{}
		for i, column := range records[0] {
			row[column] = record[i]
		}
		rows = append(rows, row)
	}
	return rows
}

func TestRecipeSaaSPlans(t *testing.T) {
	server{program: "curl"}.need(t)
	exports, changes := examples(t, "Export the usage"), examples(t, "Change a plan")
	begin, export, reprice, boost := exports[0], exports[1], changes[0], changes[1]
	pro := examples(t, "Bill without a client library")[0]
	free := replaced(t, pro, `"plan":"pro",`, "")
	// The recipe's billing day may begin during the test, so a day that is two weeks away takes its place.
	end := time.Now().UTC().AddDate(0, 0, 14)
	term, used := newTerminal(t, examples(t, "Define the plans")[0]), int64(0)
	check := func(command string, perSecond, monthly int64) {
		t.Helper()
		out := term.run(t, strings.Replace(command, `"anchor_day":17`, fmt.Sprintf(`"anchor_day":%d`, end.Day()), 1))
		var a harness.Answer
		used++
		if err := json.Unmarshal(out, &a); err != nil || !a.Allowed || len(a.Results) != 2 ||
			a.Results[0].Burst != perSecond || a.Results[1].Burst != monthly || a.Results[1].Used != used {
			t.Fatalf("%s: %s, expected %d per second, and %d of %d used", command, out, perSecond, used, monthly)
		}
	}
	term.run(t, begin)
	check(free, 5, 1000)
	check(pro, 100, 100_000)
	check(free, 5, 1000)
	check(strings.Replace(pro, `"pro"`, `"unlimited"`, 1), 1000, -1)
	term.run(t, reprice)
	check(pro, 100, 200_000)
	term.run(t, boost)
	check(pro, 100, 500_000)
	var limit struct{ Overrides []struct{ Expires time.Time } }
	shown := term.node.Operate("GET", "/v1/limits/monthly", "")
	if err := json.Unmarshal([]byte(shown), &limit); err != nil || len(limit.Overrides) != 1 ||
		time.Until(limit.Overrides[0].Expires).Round(time.Hour) != 7*24*time.Hour {
		t.Errorf("after the boost: %s, %v, expected an override for a week", shown, err)
	}

	term.run(t, export)
	rows := term.readCSV(t, "current.csv")
	if len(rows) != 1 || rows[0]["key"] != "acme" || rows[0]["used"] != fmt.Sprint(used) || !strings.HasPrefix(rows[0]["period_end"], end.Format(time.DateOnly)) {
		t.Errorf("the current period has %v, expected %d for acme until %s", rows, used, end.Format(time.DateOnly))
	}
	if rows := term.readCSV(t, "previous.csv"); len(rows) > 0 {
		t.Errorf("the previous period has %v", rows)
	}
}
