//go:build linux

package gateways

import (
	"fmt"
	"net/http"
	"os"
	"regexp"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/repo"
)

// ingress-nginx makes this of the annotations in the manual, where snippets are off.
const ingress = `daemon off;
pid DIR/pid;
error_log stderr;
events {}
http {
    access_log off;
    client_body_temp_path DIR/own; proxy_temp_path DIR/own; fastcgi_temp_path DIR/own; uwsgi_temp_path DIR/own; scgi_temp_path DIR/own;
    server {
        listen LISTEN;
        satisfy any; # stands for an earlier value of the annotation
        location / {
            SATISFY
            deny 127.0.23.2;
            auth_request /_external-auth;
            proxy_pass http://APPLICATION;
        }
        location = /_external-auth {
            internal;
            proxy_pass_request_body off;
            proxy_set_header Content-Length "";
            proxy_set_header X-Real-IP $remote_addr;
            proxy_set_header X-Forwarded-For $remote_addr;
            HEADERS
            proxy_pass http://NODEURL;
        }
    }
}
`

func readDoc(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(repo.Path("docs", path))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// ingressHeaders returns the directives for the ConfigMap that the annotations on a page name, if they name one.
func ingressHeaders(t *testing.T, page string) (directives string) {
	t.Helper()
	named := regexp.MustCompile(`auth-proxy-set-headers: (\S+)`).FindStringSubmatch(page)
	if named == nil {
		return ""
	}
	var configMap struct {
		Metadata struct{ Name, Namespace string }
		Data     map[string]string
	}
	text := regexp.MustCompile("apiVersion: v1\nkind: ConfigMap\n[^`]*").FindString(page)
	if err := yaml.Unmarshal([]byte(text), &configMap); err != nil || configMap.Metadata.Namespace+"/"+configMap.Metadata.Name != named[1] {
		t.Fatalf("the manual has no ConfigMap %s: %v", named[1], err)
	}
	for name, value := range configMap.Data {
		directives += fmt.Sprintf("proxy_set_header '%s' '%s';\n", name, value)
	}
	return directives
}

// startIngress runs nginx as the controller would for the annotations on a page of the manual.
func startIngress(t *testing.T, path, node string) *gateway {
	t.Helper()
	s, page := servers[0], readDoc(t, path)
	s.need(t)
	url := regexp.MustCompile(`auth-url: http://[^/]*(/\S+)`).FindStringSubmatch(page)
	if url == nil {
		t.Fatalf("docs/%s has no annotation", path)
	}
	dir, g := t.TempDir(), &gateway{addr: harness.FreeAddr(t), app: startRecorder(t)}
	satisfy := ""
	if strings.Contains(page, "nginx.ingress.kubernetes.io/satisfy: all") {
		satisfy = "satisfy all;"
	}
	config := strings.NewReplacer(
		"SATISFY", satisfy,
		"DIR", dir, "LISTEN", g.addr, "APPLICATION", g.app.addr, "HEADERS", ingressHeaders(t, page), "NODE", node, "URL", url[1],
	).Replace(ingress)
	run(t, dir, s.path(), []string{"-c", writeFile(t, dir, "nginx.conf", config)})
	waitListening(t, s.program, g.addr)
	return g
}

func TestIngressNginx(t *testing.T) {
	g, c := startIngress(t, "ingress-nginx.md", startNodes(t)[0]), newClient(t, "127.0.23.1")
	if got := newClient(t, "127.0.23.2").get(g.url("/")); got.Status != http.StatusForbidden {
		t.Errorf("an address that the Ingress refuses got %d", got.Status)
	}
	for n := range burst + 2 {
		want := http.StatusOK
		if n >= burst {
			want = http.StatusForbidden
		}
		if got := c.get(g.url("/")); got.Status != want {
			t.Errorf("request %d got %d, want %d", n+1, got.Status, want)
		}
	}
}
