package limits

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
)

// A changed file that has lost limits is reported at each node that had them. A command that deletes a limit
// is meant to.
func TestDeletedLimitsAreReported(t *testing.T) {
	const all = "limits: [{name: api, rate: 1/s}, {name: web, rate: 1/s}, {name: old, rate: 1/s}]"
	var log, otherLog, lateLog bytes.Buffer
	n, other, late := newNode(t, "a", all), newNode(t, "b", all), newNode(t, "c", "limits: []")
	for out, node := range map[*bytes.Buffer]*testNode{&log: n, &otherLog: other, &lateLog: late} {
		node.config.Logger = slog.New(slog.NewTextHandler(out, nil))
	}
	must(t, n.Delete("", ID{Limit: "old"}))
	if strings.Contains(log.String(), "WARN") {
		t.Errorf("a command is warned of:\n%s", &log)
	}
	n.Reload(parse(t, "limits: []"))
	other.hear(t, n)
	late.hear(t, n)
	for name, out := range map[string]*bytes.Buffer{"the node": &log, "another node": &otherLog} {
		if !strings.Contains(out.String(), "level=WARN") || !strings.Contains(out.String(), "deleted=api,web\n") {
			t.Errorf("%s does not name the deleted limits:\n%s", name, out)
		}
	}
	if strings.Contains(lateLog.String(), "WARN") {
		t.Errorf("a node that never had the limits warns:\n%s", &lateLog)
	}
}

func TestEditInTheSecondOfTheStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // the clock stands still
		author := newNode(t, "a", oneLimit)
		must(t, author.PutLimit("", "api", []byte(`{"rate":"5/m"}`)))
		var log strings.Builder
		_, err := NewRegistry(RegistryConfig{Read: parse(t, oneLimit), Logger: slog.New(slog.NewTextHandler(&log, nil))}).Merge(author.told[0])
		if err != nil || !strings.Contains(log.String(), "edits count more than the limits file") {
			t.Errorf("%v, logged %s", err, &log)
		}
	})
}
