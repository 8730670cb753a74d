//go:build linux

package clients

import "testing"

func TestEachLanguage(t *testing.T) {
	n, p := startNode(t), project(t, "fastapi", "httpx", "flask", "django")
	p.Env = append(p.Env, "NODE=http://"+n.HTTP)
	for program, file := range map[string]string{p.Python: "python_test.py", p.Node: "nodejs_test.mjs"} {
		if out, err := p.Command(t, program, file).CombinedOutput(); err != nil {
			t.Errorf("%s: %v\n%s", file, err, out)
		}
	}
}
