package daemon

import (
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/node/limits"
)

func TestAFileThatIsCutWithinALine(t *testing.T) {
	const first, head = "limits:\n- {name: api, rate: 1/s}\n", "- name: plan\n  quota: 1000/"
	path := filepath.Join(t.TempDir(), "limits.yaml")
	if err := os.WriteFile(path, []byte(first+head+"month\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	var applied []string
	f := &limitsReader{
		path: path, reloads: newReloads(prometheus.NewRegistry()), log: slog.New(slog.DiscardHandler),
		parse: func(data []byte) (*limits.Set, error) { return limits.Parse(data, limits.Allow) },
		apply: func(set *limits.Set) error {
			if e := set.Find(limits.ID{Limit: "plan"}); e != nil {
				applied = append(applied, e.Quota)
			} else {
				applied = append(applied, "none")
			}
			return nil
		},
	}
	f.watch(sumOf([]byte(first + head + "month\n")))
	for _, file := range []string{first + head + "m", first + head + "month", first + head + "m\n", first} {
		f.reload([]byte(file))
	}
	if len(applied) != 3 || !slices.Equal([]string{applied[0], applied[2]}, []string{"1000/month", "none"}) {
		t.Errorf("applied %q, want all but the first file", applied)
	}
}
