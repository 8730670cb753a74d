package daemon

import (
	"context"
	"log/slog"
	"maps"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/cmd/tokenring/internal/fixture"
	"github.com/tokenring/tokenring/test/support/generated"
	"github.com/tokenring/tokenring/test/support/testneed"
	"github.com/tokenring/tokenring/transport/embedded"
)

// described returns the descriptions of all metrics of a node that has every feature. Unlike a scrape, it includes those without a value yet.
func described(t *testing.T) (all []string) {
	t.Chdir(t.TempDir())
	fixture.IssueInto(t, "tls")
	fixture.File(t, "limits.yaml", "limits: []\n")
	fixture.File(t, "rules.yaml", fixture.DomainFile("shop", "5"))
	s, err := loadFrom(t, strings.Fields("--http :0 --grpc :0 --resp :0 --admin 127.0.0.1:0 --peer :0 --gossip :0 --data data --limits limits.yaml "+
		"--envoy-config rules.yaml --tls-cert tls/tls.crt --tls-key tls/tls.key --redis-url redis://"+unusedAddr(t)), nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := s.loadSites(values{"to": {value: "http://" + unusedAddr(t)}, "from": {value: "127.0.0.1:0"}}); err != nil {
		t.Fatal(err)
	}
	log := slog.New(slog.DiscardHandler)
	c, err := s.config(log)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Data.Close()
	n, err := embedded.New(c)
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close(context.Background())
	s.watchers(n.Limits(), c.Registry, log)
	s.useRules(n.Envoy(), nil, c.Registry, log)
	descriptions := make(chan *prometheus.Desc, 1000)
	c.Registry.Describe(descriptions)
	for len(descriptions) > 0 {
		all = append(all, (<-descriptions).String())
	}
	return all
}

func TestGeneratedMetrics(t *testing.T) {
	description := regexp.MustCompile(`fqName: "(tokenring_\w+)", help: (".*?[^\\]"), .*constLabels: \{(.*)\}, variableLabels: \{(.*?)\}`)
	rows := map[string]string{}
	ok := t.Run("describe", func(t *testing.T) { // in a directory of its own
		for _, text := range described(t) {
			found := description.FindStringSubmatch(text)
			if found == nil {
				continue
			}
			help, _ := strconv.Unquote(found[2])
			labels := strings.Trim(regexp.MustCompile(`="[^"]*"`).ReplaceAllString(found[3], "")+","+found[4], ",")
			if labels != "" {
				labels = "{" + labels + "}"
			}
			rows[found[1]] = generated.Row("`"+found[1]+labels+"`", help)
		}
	})
	if !ok {
		return
	}
	testneed.Source(t, "../../../..")
	inSource, err := exec.Command("grep", "-rhoE", "--include=*.go", "--exclude=*_test.go", "--exclude-dir=test", `"tokenring_[a-z_]+"`, "../../../..").Output()
	if err != nil {
		t.Fatal(err)
	}
	for name := range strings.FieldsSeq(strings.ReplaceAll(string(inSource), `"`, "")) {
		if rows[name] == "" {
			t.Errorf("the node of this test lacks %s", name)
		}
	}
	page := "# Metrics\n\nNodes serve these at `GET /metrics`, beside those of the Go runtime. [Monitoring](../monitoring/README.md) has the setup and the alerts.\n\n" +
		generated.Head("Metric", "Description")
	for _, name := range slices.Sorted(maps.Keys(rows)) {
		page += rows[name]
	}
	generated.Keep(t, "../../../../docs/reference/metrics.md", page+generated.Notice)
}
