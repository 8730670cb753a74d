package provision

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"

	"github.com/tokenring/tokenring/cmd/tokenring/internal/daemon"
	"github.com/tokenring/tokenring/cmd/tokenring/internal/fixture"
	"github.com/tokenring/tokenring/test/support/golden"
	"github.com/tokenring/tokenring/transport/secure"
)

func request(hosts ...string) Request { return Request{Cluster: "shop", Out: "out", Hosts: hosts} }

func renewal(hosts ...string) Request {
	r := request(hosts...)
	r.Renew = true
	return r
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func run(t *testing.T, r Request) string {
	t.Helper()
	steps, err := Run(t.Context(), r)
	must(t, err)
	return steps
}

func read(t *testing.T, path string) []byte {
	t.Helper()
	data, err := os.ReadFile(path)
	must(t, err)
	return data
}

// tree returns the content of everything below the working directory. A directory has none.
func tree(t *testing.T) map[string]string {
	t.Helper()
	all := map[string]string{}
	must(t, filepath.WalkDir(".", func(path string, e fs.DirEntry, err error) error {
		all[path] = ""
		if err == nil && e.Type().IsRegular() {
			all[path] = string(read(t, path))
		}
		return err
	}))
	return all
}

// adds runs a request that must not change an existing file.
func adds(t *testing.T, r Request) string {
	t.Helper()
	before := tree(t)
	steps := run(t, r)
	after := tree(t)
	for path, content := range before {
		if now, ok := after[path]; !ok || now != content {
			t.Errorf("%s has changed", path)
		}
	}
	return steps
}

// refuses runs a request that must fail and write nothing.
func refuses(t *testing.T, r Request, want string) error {
	t.Helper()
	before := tree(t)
	_, err := Run(t.Context(), r)
	if !strings.Contains(fixture.Message(err), want) {
		t.Errorf("error %v, want one with %q", err, want)
	}
	if !maps.Equal(tree(t), before) {
		t.Errorf("files have changed, with the error %q", want)
	}
	return err
}

// load loads the settings in a host's directory as serve does.
func load(t *testing.T, dir string) daemon.Settings {
	t.Helper()
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	daemon.AddFlags(flags)
	s, err := daemon.Load(flags, []string{"TOKENRING_CONFIG=" + dir + "/config.yaml"}, os.Hostname)
	must(t, err)
	return s
}

// verify returns why a caller would refuse the certificate in a directory under a name.
func verify(t *testing.T, dir, name string) error {
	t.Helper()
	pair, err := tls.LoadX509KeyPair(dir+"/tls.crt", dir+"/tls.key")
	must(t, err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(read(t, "out/callers/ca.crt"))
	_, err = pair.Leaf.Verify(x509.VerifyOptions{Roots: roots, DNSName: name})
	return err
}

// join returns why the node in the directory other would refuse a certificate, which is given without .crt.
func join(t *testing.T, certificate, other string) error {
	t.Helper()
	_, err := secure.NewNode(read(t, certificate+".crt"), read(t, certificate+".key"), read(t, other+"/peer-ca.crt"))
	return err
}

func TestEveryKindOfHost(t *testing.T) {
	t.Chdir(t.TempDir())
	long := strings.Repeat("a", 63) + "."
	r := request("10.0.0.1", "fd00::1", "RL-1.example.com", "null", "_db", long+"one", long+"two")
	r.Cluster = "1e3"
	run(t, r)
	ids := map[string]bool{}
	for _, h := range r.Hosts {
		s := load(t, "out/"+h)
		ids[s.ID] = true
		if s.Cluster != "1e3" || s.Advertise != h || len(s.Join) != 7 || s.MinNodes != 4 || !s.RequireSecure || s.Tokens.Anonymous() {
			t.Errorf("%s has these settings:\n%s", h, read(t, "out/"+h+"/config.yaml"))
		}
		for _, name := range []string{h, "localhost", "127.0.0.1", "::1", "tokenring"} {
			must(t, verify(t, "out/"+h, name))
		}
		if verify(t, "out/"+h, "10.0.0.9") == nil {
			t.Errorf("the certificate of %s is valid for another host", h)
		}
		must(t, join(t, "out/"+h+"/peer", "out/10.0.0.1"))
		if join(t, "out/"+h+"/tls", "out/10.0.0.1") == nil {
			t.Errorf("%s can join with its certificate for clients", h)
		}
	}
	if len(ids) != len(r.Hosts) {
		t.Errorf("IDs: %v", ids)
	}
}

func TestMinNodes(t *testing.T) {
	t.Chdir(t.TempDir())
	for i, want := range []int{0, 0, 2, 3, 3} {
		h := fmt.Sprint("node-", i)
		run(t, request(h))
		if got := load(t, "out/"+h).MinNodes; got != want {
			t.Errorf("%d hosts: min-nodes %d, want %d", i+1, got, want)
		}
	}
}

func TestSecretsStayWhereTheyBelong(t *testing.T) {
	t.Chdir(t.TempDir())
	run(t, request("a", "b"))
	other := request("a")
	other.Out = "other"
	run(t, other)
	all := tree(t)
	for secret, want := range map[string]string{
		"ca/peer-ca.key": "ca/peer-ca.key",
		"ca/tls-ca.key":  "ca/tls-ca.key",
		"a/peer.key":     "a/peer.key",
		"a/tls.key":      "a/tls.key",
		"a/gossip.keys":  "a/gossip.keys b/gossip.keys ca/gossip.keys",
		"callers/token":  "a/tokens.yaml b/tokens.yaml ca/tokens.yaml callers/token",
		"operator/token": "a/tokens.yaml b/tokens.yaml ca/tokens.yaml operator/token",
	} {
		var in []string
		for _, path := range slices.Sorted(maps.Keys(all)) {
			if strings.Contains(all[path], strings.TrimSpace(all["out/"+secret])) {
				in = append(in, strings.TrimPrefix(path, "out/"))
			}
		}
		if got := strings.Join(in, " "); got != want {
			t.Errorf("%s is in %s, want %s", secret, got, want)
		}
	}
}

func TestBadArguments(t *testing.T) {
	t.Chdir(t.TempDir())
	for h, want := range map[string]string{
		"": "is empty", "a:7946": "has a port", "10.0.0.1:7946": "has a port", "[fd00::1]:7946": "has a port", "[fd00::1]": "has brackets",
		"a/b": "has a slash", "../a": "has a slash", "10.0.0.0/24": "has a slash", "https://a": "has a slash", "a,b": "argument of its own",
		"..": "not a host", ".": "not a host", "a..b": "not a host", "-a": "not a host", "a\n": "not a host", "$(a)": "not a host",
		"*.a": "not a host", "bücher": "not a host", "10.0.0.256": "not a host", "010.0.0.1": "not a host", "root@a": "not a host",
		strings.Repeat("a", 64): "not a host", strings.Repeat("a.", 127) + "a": "longer than 253",
		"0.0.0.0": "routable", "::": "routable", "224.0.0.1": "routable", "fe80::1%eth0": "routable", "::ffff:10.0.0.1": "IPv6 notation",
		"callers": "another directory", "Callers": "another directory", "ca": "another directory", "operator": "another directory",
		"good": "given twice", "GOOD": "same host", "127.0.0.1": "loopback",
	} {
		refuses(t, request("good", h), want)
	}
	refuses(t, request(), "no host")
	refuses(t, request("fd00::1", "fd00:0::1"), "same host")
	refuses(t, request("localhost", "127.0.0.1"), "same host")
	refuses(t, request(make([]string, maxHosts+1)...), "257 hosts: expected at most 256")
	refuses(t, renewal(), "has no cluster")
	hosts := []string{"a"}
	refuses(t, Request{Out: "out", Hosts: hosts}, "--cluster is missing")
	refuses(t, Request{Cluster: "shop eu", Out: "out", Hosts: hosts}, "is not a name")
	refuses(t, Request{Cluster: "shop", Hosts: hosts}, "--out is missing")
	refuses(t, Request{Cluster: "shop", Out: "out", Hosts: hosts, SANs: []string{"../a"}}, "--san: ")
}

func TestBadDirectories(t *testing.T) {
	t.Chdir(t.TempDir())
	fixture.File(t, "out", "notes")
	refuses(t, request("a"), "not a directory")
	must(t, os.Remove("out"))
	fixture.Link(t, "nowhere", "out")
	refuses(t, request("a"), "nothing was written")
	must(t, os.Remove("out"))

	fixture.Directory(t, "out")
	run(t, request("a"))
	refuses(t, request("a"), "already has these hosts")
	refuses(t, request("A"), "same host")
	golden.Error(t, "renewal of an unknown host", refuses(t, renewal("b"), `"b"`))
	refuses(t, Request{Cluster: "other", Out: "out", Hosts: []string{"b"}}, `belongs to the cluster "shop"`)
	for path, want := range map[string]string{
		"ca": "is not empty", "ca/peer-ca.key": "incomplete", "ca/tls-ca.crt": "incomplete", "ca/gossip.keys": "incomplete", "ca/hosts": "incomplete",
	} {
		must(t, os.Rename("out/"+path, "away"))
		refuses(t, request("b"), want)
		must(t, os.Rename("away", "out/"+path))
	}
	fixture.Directory(t, "out/c")
	golden.Error(t, "unfinished host", refuses(t, request("b", "c"), "out/c"))
	fixture.File(t, "out/a/gossip.keys", "")
	refuses(t, request("b"), "out/a/gossip.keys, which is invalid")
}

func TestFailureLeavesNothing(t *testing.T) {
	t.Chdir(t.TempDir())
	r := request("a", "b")
	r.Out = "new/out"
	p, err := r.plan(time.Now())
	must(t, err)
	if err := writeAll(t.Context(), r.Out, append(p.files, p.files[0])); !errors.Is(err, fs.ErrExist) || exists("new") {
		t.Errorf("a file that exists: %v, and these are left: %v", err, slices.Collect(maps.Keys(tree(t))))
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := Run(ctx, r); !errors.Is(err, context.Canceled) || exists("new") {
		t.Errorf("an interrupted run: %v", err)
	}
}

func TestAddHosts(t *testing.T) {
	t.Chdir(t.TempDir())
	first := request("a", "b", "c")
	first.SANs = []string{"lb.example"}
	run(t, first)
	must(t, os.Rename("out/a", "moved"))
	const edited = "limits: [{name: edited, rate: 1/s}]\n"
	fixture.File(t, "out/c/limits.yaml", edited)

	steps := adds(t, request("a", "d"))
	const settings = `join: ["a:7946", "b:7946", "c:7946", "d:7946"]` + "\nmin-nodes: 3\n"
	for _, want := range []string{settings, "other hosts (a b c)", "for host in d;", "out/c/limits.yaml"} {
		if !strings.Contains(steps, want) {
			t.Errorf("the output lacks %q:\n%s", want, steps)
		}
	}
	all := tree(t)
	if !strings.Contains(all["out/d/config.yaml"], settings) || all["out/d/limits.yaml"] != edited {
		t.Errorf("the new host has:\n%s%s", all["out/d/config.yaml"], all["out/d/limits.yaml"])
	}
	for _, name := range []string{gossipKeysName, tokensName} {
		if all["out/d/"+name] != all["moved/"+name] {
			t.Errorf("the new host has another %s", name)
		}
	}
	must(t, join(t, "out/d/peer", "moved"))
	must(t, verify(t, "out/d", "lb.example"))
	if got := load(t, "moved").LimitsFile; got != "moved/limits.yaml" {
		t.Errorf("the moved host reads %s", got)
	}
}

func TestAddHostAfterARename(t *testing.T) {
	t.Chdir(t.TempDir())
	run(t, request("a"))
	r := request("b")
	r.Cluster = "renamed"
	golden.Error(t, "", refuses(t, r, "out/ca/cluster"))
	fixture.File(t, "out/ca/cluster", "\ufeffrenamed\r\n")
	adds(t, r)
	if got := load(t, "out/b").Cluster; got != r.Cluster {
		t.Errorf("the new host is in the cluster %s", got)
	}
}

func TestPrintedLoopEndsWithItsFirstFailure(t *testing.T) {
	t.Chdir(t.TempDir())
	const programs = `scp() { mkdir tokenring-init; }; sudo() { return 3; }; ssh() { echo "$2"; (eval "$3"); }` + "\n"
	cmd := exec.Command("sh", "-c", programs+installLoop("out", []host{"a", "b"}, ""))
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() != 3 || string(out) != "a\n" || exists("tokenring-init") {
		t.Errorf("%v, keys are left: %t\n%s", err, exists("tokenring-init"), out)
	}
}

func TestRenew(t *testing.T) {
	t.Chdir(t.TempDir())
	p, err := request("a", "b").plan(time.Now().Add(-certLife - day))
	must(t, err)
	must(t, writeAll(t.Context(), "out", p.files))
	if verify(t, "out/a", "a") == nil {
		t.Fatal("the certificate has not expired")
	}
	adds(t, renewal())
	adds(t, renewal("b"))
	dirs, err := filepath.Glob("out/renewed/*/*")
	if err != nil || len(dirs) != 3 {
		t.Fatalf("renewed: %q, %v", dirs, err)
	}
	for _, dir := range dirs {
		must(t, verify(t, dir, filepath.Base(dir)))
		must(t, join(t, dir+"/peer", "out/a"))
	}
}

func TestCertificatesEndWithTheirCA(t *testing.T) {
	t.Chdir(t.TempDir())
	run(t, request("a"))
	end := time.Now().Add(authorityLife)
	c, err := openCluster("shop", "out", end.Add(-100*day))
	must(t, err)
	if got := c.peers.expiry(c.now); got.After(end) {
		t.Errorf("a certificate expires on %v, after its CA", got)
	}
	if _, err := renewal().plan(end.Add(-day)); !strings.Contains(fixture.Message(err), "valid only until") {
		t.Errorf("a day before the CA expires: %v", err)
	}
}

// A shell runs the printed commands with functions that accept only the right arguments.
func TestPrintedCommandsAreQuoted(t *testing.T) {
	const programs = `set -e
		scp() { test -f "$2/tls.crt"; case $2 in ./*) ;; *) exit 1; esac; test "$3" = '[fd00::1]:tokenring-init' && echo copied; }
		ssh() { test "$2" = fd00::1; }
		curl() { test -f "$3"; test "$5" = "Authorization: Bearer $(cat "./$0/callers/token")"; }
		tokenring() { if [ "$1" = serve ]; then test -f "$3" && echo copied; else test -f "$TOKENRING_CA"; fi; }
	`
	for _, h := range []string{"fd00::1", "::1"} {
		t.Chdir(t.TempDir())
		r := request(h)
		r.Out = `-it's: $(exit 1) "a" *`
		script := programs
		for line := range strings.Lines(run(t, r)) {
			if strings.HasPrefix(line, "  ") {
				script += line
			}
		}
		if out, err := exec.Command("sh", "-c", script+"wait", r.Out).CombinedOutput(); err != nil || string(out) != "copied\n" {
			t.Errorf("%v: %s\n%s", err, out, script)
		}
	}
}

func TestProtectUsage(t *testing.T) {
	protecting := func(r Request) Request {
		r.ProtectUsage = true
		return r
	}
	add := func(r Request, want bool) (steps string) {
		t.Helper()
		steps = adds(t, r)
		dir := "out/" + r.Hosts[0]
		if got := load(t, dir).ProtectUsage; got != want || strings.Contains(steps, "Without --protect-usage") == want {
			t.Errorf("%s has protect-usage: %t, want %t, and a recommendation only without it:\n%s", dir, got, want, steps)
		}
		must(t, os.RemoveAll(dir)) // as if it was moved to its host
		return steps
	}
	t.Chdir(t.TempDir())
	add(protecting(request("127.0.0.1")), true)
	add(request("127.0.0.2"), true)
	add(protecting(request("127.0.0.3")), true)
	adds(t, protecting(renewal()))

	t.Chdir(t.TempDir())
	add(request("a"), false)
	add(request("b"), false)
	refuses(t, protecting(request("a", "b")), "no host is new")
	refuses(t, protecting(renewal()), "no host is new")
	if steps := add(protecting(request("c")), true); !strings.HasSuffix(steps, "\nprotect-usage: true\n") {
		t.Errorf("the other hosts do not get the setting:\n%s", steps)
	}
	add(request("d"), true)
}

func TestRemovalMistakes(t *testing.T) {
	t.Chdir(t.TempDir())
	removal := func(old string, hosts ...string) Request {
		r := request(hosts...)
		r.Remove = old
		return r
	}
	run(t, request("a", "b"))
	refuses(t, removal("c"), "expected one of a b")
	refuses(t, removal("a", "b"), "already a host")
	key := read(t, "out/a/peer.key")
	run(t, removal("a"))
	if !slices.Contains(slices.Collect(maps.Values(tree(t))), string(key)) {
		t.Error("the files of the removed host are gone")
	}
	refuses(t, removal("a"), "not a host")
	refuses(t, removal("b"), "only host")
}
