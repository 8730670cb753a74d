package admin

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/node/report"
	"github.com/tokenring/tokenring/test/support/golden"
	"github.com/tokenring/tokenring/transport/internal/checkup"
	"github.com/tokenring/tokenring/transport/internal/survey"
)

// A patient is a healthy cluster of the nodes a and b, of which a test changes b.
type patient struct {
	cluster
	state        members.State
	disconnected bool
	report       report.Report
	err          error          // of the inquiry
	setup        *checkup.Setup // nil if it does not respond
}

func healthyReport() report.Report {
	return report.Report{Version: "v1", Up: 3600, Partitions: 10, Copied: 10, TLS: &report.TLS{}}
}

func (p *patient) View() members.View {
	return members.View{{ID: "a", State: members.Active, Self: true}, {ID: "b", State: p.state}}
}
func (p *patient) Connected(uint64) bool       { return !p.disconnected }
func (p *patient) Report(string) report.Report { return healthyReport() }

func (p *patient) Inquire(context.Context, members.Member, string) (report.Report, error) {
	if p.err != nil {
		return report.Report{}, p.err
	}
	return p.report, nil
}

func (p *patient) Setups(context.Context) (all survey.Result[checkup.Setup]) {
	all.Replies = []survey.Replied[checkup.Setup]{{Node: "a", Reply: checkup.Setup{Data: true}}}
	if p.setup != nil {
		all.Replies = append(all.Replies, survey.Replied[checkup.Setup]{Node: "b", Reply: *p.setup})
	}
	return all
}

func newPatient(t *testing.T) (*patient, http.Handler) {
	set, err := limits.Parse([]byte("limits: []"), limits.Allow)
	if err != nil {
		t.Fatal(err)
	}
	p := &patient{state: members.Active, report: healthyReport(), setup: &checkup.Setup{Data: true}}
	return p, Handler(Config{
		Metrics: prometheus.NewRegistry(), Cluster: p, Ring: p, Connections: p, Reports: p,
		Limits: limits.NewRegistry(limits.RegistryConfig{Read: set}),
	})
}

// checksWith returns the names of the checks that have a status.
func (d diagnosis) checksWith(status checkStatus) (names []string) {
	for _, c := range d.Checks {
		if c.Status == status {
			names = append(names, c.Name)
		}
	}
	return names
}

func TestDoctor(t *testing.T) {
	certificate := func(flag string, expired bool) func(*patient) {
		return func(p *patient) {
			p.report.TLS.Certificates = []report.Certificate{{Flag: flag, Expires: time.Unix(0, 0), Ending: true, Expired: expired}}
		}
	}
	handshakes := func(cause string, count int) func(*patient) {
		return func(p *patient) {
			p.report.TLS.Failures = []report.Handshakes{{Port: "grpc", Cause: cause, Count: count, From: "192.0.2.7"}}
		}
	}
	for _, c := range []struct {
		what    string
		fault   func(*patient)
		failed  string
		data    string // a figure, name or flag that the findings must contain
		unknown bool   // other checks cannot be decided
	}{
		{"silent for a moment", func(p *patient) { p.err, p.setup = errors.New("no answer"), nil }, "members", "", true},
		{"no settings", func(p *patient) { p.setup = nil }, "members", "", true},
		{"joining", func(p *patient) { p.state = members.Joining }, "members", "", false},
		{"leaving", func(p *patient) { p.state = members.Leaving }, "members", "", false},
		{"suspect", func(p *patient) { p.disconnected = true }, "members", "", false},
		{"dead", func(p *patient) { p.state, p.setup = members.Dead, nil }, "dead-members", "", false},
		{"another version", func(p *patient) { p.report.Version = "v2" }, "versions", "v1 on a; v2 on b", false},
		{"old", func(p *patient) { p.report.TLS, p.setup = nil, nil }, "versions", "", true},
		{"very old", func(p *patient) { p.err, p.setup = report.ErrTooOld, nil }, "versions", "", true},
		{"very old and joining", func(p *patient) { p.err, p.setup, p.state = report.ErrTooOld, nil, members.Joining },
			"members,versions", "", true},
		{"replicas are filling", func(p *patient) { p.report.Copied = 0 }, "replication", "50%", false},
		{"slow link", func(p *patient) {
			link := report.BrokenLink{From: "b", To: "a", Port: report.PeerPort, Slow: true}
			p.report.BrokenLinks, p.report.Warning = []report.BrokenLink{link}, link.String()
		}, "links", "", false},
		{"slow member", func(p *patient) { p.report.SlowMembers = []string{"a"} }, "links", "", false},
		{"briefly degraded", func(p *patient) { p.report.Total.Degraded = history(3) }, "", "", false},
		{"open ports", func(p *patient) { p.setup.OpenToStrangers = true }, "peer-security", "tokenring init", false},
		{"plain ports", func(p *patient) { p.setup.PlainPorts = []string{"--http"} }, "client-tls", "--http", false},
		{"any proxy", func(p *patient) { p.setup.AnyProxy = true }, "callers", "on b", false},
		{"failover Redis is down", func(p *patient) { p.setup.RedisError = "refused" }, "redis", "on b", false},
		{"failover Redis evicts", func(p *patient) { p.setup.RedisEvicts = true }, "redis", "noeviction", false},
		{"no data", func(p *patient) { p.setup.Data = false }, "data", "--data", false},
		{"ending CA", certificate("peer-ca", false), "certificates", "1970-01-01", false},
		{"expired", certificate("tls-cert", true), "certificates", "--tls-cert", false},
		{"stray connections", handshakes("closed", 3), "", "", false},
		{"closing caller", handshakes("closed", 4), "handshakes", "192.0.2.7", false},
		{"failing caller", handshakes("untrusted", 1), "handshakes", "", false},
		{"stray TLS", handshakes("unexpected_tls", 3), "", "", false},
		{"caller with TLS", handshakes("unexpected_tls", 4), "handshakes", "192.0.2.7", false},
		{"Envoy of an older node", func(p *patient) { p.report.Troubles = map[string]int{report.EnvoyCalls: 1} }, "callers", "--envoy-callers", false},
		{"mistyped limit", func(p *patient) {
			p.report.Troubles, p.report.Undefined = map[string]int{report.UnknownLimit: 1}, map[string]int{"lgin": 1}
		}, "callers", "lgin", false},
		{"wrong clock", func(p *patient) { p.report.ClockAhead = -11 * time.Second }, "clock", "11s", false},
		{"other tokens", func(p *patient) { p.setup.Tokens = 7 }, "files", "", false},
		{"unprotected quota", func(p *patient) { p.setup.Bills = true }, "", "--protect-usage", false},
		{"protected next to an older release", func(p *patient) { p.setup.ProtectUsage = new(true) }, "", "--protect-usage", false},
		{"pinned limit", func(p *patient) { p.report.UsageRefusal = "api: quota" }, "files", "api: quota", false},
		{"wrong file", func(p *patient) { p.report.UsageAtRisk = map[string]string{"g1": "api"} }, "files", "g1", false},
		{"nameless certificate", func(p *patient) { p.setup.NamelessCert = true }, "certificates", "on b", false},
		{"certificate of a client", func(p *patient) { p.setup.NonServerCert = true }, "certificates", "on b", false},
	} {
		t.Run(c.what, func(t *testing.T) {
			p, h := newPatient(t)
			var healthy, sick, excused diagnosis
			if read(t, h, "/v1/doctor", &healthy); !healthy.OK {
				t.Fatalf("without the fault: %+v", healthy)
			}
			c.fault(p) // the overview is cached now, and must not be used
			read(t, h, "/v1/doctor", &sick)
			failed := sick.checksWith(statusFailed)
			findings := slices.DeleteFunc(sick.allFindings(), func(a Advice) bool { return slices.Contains(healthy.allFindings(), a) })
			wording := wordingOf(findings)
			if len(findings) == 0 || !strings.Contains(wording, c.data) {
				t.Errorf("the new findings are %+v, want one with %q", findings, c.data)
			}
			golden.Text(t, "", wording)
			if strings.Join(failed, ",") != c.failed || sick.OK != (c.failed == "") {
				t.Errorf("%q have failed, want %q: %+v", failed, c.failed, sick)
			}
			if unknown := sick.checksWith(statusUnknown); slices.Contains(unknown, checkup.Certificates) != c.unknown {
				t.Errorf("%q are unknown", unknown)
			}
			read(t, h, "/v1/doctor?ignore="+c.failed, &excused)
			if !excused.OK || !slices.Equal(excused.checksWith(statusIgnored), failed) {
				t.Errorf("with ignore: %+v", excused)
			}
		})
	}
}

func (d diagnosis) allFindings() (all []Advice) {
	for _, c := range d.Checks {
		all = append(all, c.Findings...)
	}
	return all
}

func TestDeadNodeWhoseAddressIsTaken(t *testing.T) {
	for addr, want := range map[string]bool{"10.0.0.1:7947": false, "10.0.0.2:7947": true} {
		var dead, living NodeFigures
		dead.ID, dead.Addr, dead.State = "old", addr, members.Dead.String()
		living.ID, living.Addr, living.State = "new", "10.0.0.1:7947", members.Active.String()
		advice := advise([]nodeReport{{"new", healthyReport(), nil}}, []NodeFigures{dead, living}, false)
		if strings.Contains(fmt.Sprint(advice), "Dead nodes: old") != want {
			t.Errorf("with a dead node at %s: %+v", addr, advice)
		}
	}
}

// Scripts name the checks, so none may go.
func TestDoctorNamesItsChecks(t *testing.T) {
	_, h := newPatient(t)
	const names = "members, dead-members, cluster-size, min-nodes, versions, replication, zones, links, clock, degraded, redis, capacity, " +
		"data, gaps, protect-usage, files, peer-security, client-tls, certificates, handshakes, callers"
	w := ask(h, http.MethodGet, "/v1/doctor?ignore=data,tls")
	if w.Code != http.StatusBadRequest || !strings.Contains(w.Body.String(), names) {
		t.Errorf("%d %s", w.Code, w.Body)
	}
	golden.Text(t, "", w.Body.String(), names, "NAMES")
}

// Beside other nodes, none of the replicas of a new owner may be complete yet.
func TestAdviceWithoutAnyReplica(t *testing.T) {
	for noReplicas, want := range map[bool]int{false: 1, true: 0} {
		r := healthyReport()
		r.Copied, r.NoReplicas = 0, noReplicas
		if a := advise([]nodeReport{{"a", r, nil}, {"b", r, nil}}, nil, false); len(a) != want {
			t.Errorf("with --replicas 0 %t: %+v", noReplicas, a)
		}
	}
}
