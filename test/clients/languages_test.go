//go:build linux

package clients

import (
	"fmt"
	"testing"

	"github.com/tokenring/tokenring/test/harness"
	"github.com/tokenring/tokenring/test/speed"
)

func TestEachLanguage(t *testing.T) {
	n, p := harness.Start(t, harness.Config{Nodes: 1, Limits: limits}).Nodes()[0], project(t)
	p.Env = append(p.Env, "NODE=http://"+n.HTTP)
	for program, file := range map[string]string{p.Python: "python_test.py", p.Node: "nodejs_test.mjs"} {
		if out, err := p.Command(t, program, file).CombinedOutput(); err != nil {
			t.Errorf("%s: %v\n%s", file, err, out)
		}
	}
}

func TestOverheadOfAClient(t *testing.T) {
	speed.Only(t)
	n, p := harness.Start(t, harness.Config{Nodes: 1, Limits: "limits: [{name: large, rate: 1000000/s}]"}).Nodes()[0], project(t)
	for _, name := range overHTTP {
		program, file := p.Python, "bench.py"
		if name == "nodejs" {
			program, file = p.Node, "bench.mjs"
		}
		out, err := p.Command(t, program, file, name, "http://"+n.HTTP, "41").CombinedOutput()
		var bare, check float64
		if _, scanErr := fmt.Sscan(string(out), &bare, &check); err != nil || scanErr != nil {
			t.Fatalf("%s: %v\n%s", name, err, out)
		}
		if t.Logf("%s: a bare request takes %.0f µs and a check %.0f µs: %.2f times", name, bare, check, check/bare); check > 1.3*bare {
			t.Error("expected at most 1.3 times")
		}
	}
}
