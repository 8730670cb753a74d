package harness

import (
	"bytes"
	"context"
	"encoding/base64"
	binenc "encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Check is a check in the JSON that HTTP clients send.
type Check struct {
	Limit string `json:"limit,omitempty"`
	Key   string `json:"key,omitempty"`
	Cost  *int64 `json:"cost,omitempty"`
	Rate  string `json:"rate,omitempty"`
	Burst *int64 `json:"burst,omitempty"`

	Charge bool     `json:"charge,omitempty"`
	Period string   `json:"period,omitempty"`
	Limits []string `json:"limits,omitempty"`
	Keys   []string `json:"keys,omitempty"`
	Costs  []int64  `json:"costs,omitempty"`

	Plan      string `json:"plan,omitempty"`
	AnchorDay int    `json:"anchor_day,omitempty"`

	Window    string `json:"window,omitempty"`
	MaxWaitMS int64  `json:"max_wait_ms,omitempty"`
	DryRun    bool   `json:"dry_run,omitempty"`
	PauseMS   int64  `json:"pause_ms,omitempty"`
}

// Answer is the answer to a check.
type Answer struct {
	Allowed      bool   `json:"allowed"`
	Limit        string `json:"limit"`
	Key          string `json:"key"`
	Burst        int64  `json:"burst"`
	Remaining    int64  `json:"remaining"`
	RetryAfterMS int64  `json:"retry_after_ms"`
	ResetAfterMS int64  `json:"reset_after_ms"`
	Degraded     bool   `json:"degraded"`
	Node         string `json:"node"`
	Used         int64  `json:"used"`
	Period       string `json:"period"`
	Lease        string `json:"lease"`
	Plan         string `json:"plan"`
	WaitMS       int64  `json:"wait_ms"`
	PausedForMS  int64  `json:"paused_for_ms"`
	Locked       bool   `json:"locked"`
	Banned       bool   `json:"banned"`
	ShadowDenied bool   `json:"shadow_denied"`
	Error        *Error `json:"error"`

	Results []Answer `json:"results"` // one for each of Check.Limits
}

// Error is what an answer has if the check was refused.
type Error struct {
	Code    string `json:"code"`
	Message string `json:"message"`
}

// client keeps as many idle connections as a load test has callers. It closes them before a node does so with one that
// was never used, which would race with the next request. The admin port does so after 5 s.
var client = &http.Client{
	Timeout:   Slow,
	Transport: &http.Transport{DialContext: dial, MaxIdleConnsPerHost: 256, MaxIdleConns: 2048, IdleConnTimeout: 2 * time.Second},
}

// Reply is an HTTP reply, read whole.
type Reply struct {
	Status int
	Header http.Header
	Body   []byte
}

// Do sends a request and reads the reply.
func Do(ctx context.Context, method, url string, body []byte, header http.Header) (Reply, error) {
	req, err := http.NewRequestWithContext(ctx, method, url, bytes.NewReader(body))
	if err != nil {
		return Reply{}, err
	}
	if header != nil {
		req.Header = header
	}
	resp, err := client.Do(req)
	if err != nil {
		return Reply{}, err
	}
	defer resp.Body.Close()
	data, err := io.ReadAll(resp.Body)
	return Reply{Status: resp.StatusCode, Header: resp.Header, Body: data}, err
}

// Check sends a check to the node over HTTP. It returns an error if the connection fails, or for any status
// other than 200 and 429.
func (n *Node) Check(ctx context.Context, c Check) (Answer, error) {
	body, err := json.Marshal(c)
	if err != nil {
		return Answer{}, err
	}
	reply, err := Do(ctx, http.MethodPost, "http://"+n.HTTP+"/v1/check", body, nil)
	if err != nil {
		return Answer{}, err
	}
	var a Answer
	if err := json.Unmarshal(reply.Body, &a); err != nil {
		return Answer{}, fmt.Errorf("status %d with %q: %w", reply.Status, reply.Body, err)
	}
	if reply.Status != http.StatusOK && reply.Status != http.StatusTooManyRequests {
		return a, fmt.Errorf("status %d: %s", reply.Status, reply.Body)
	}
	return a, nil
}

// Release gives the places of a lease back, and reports whether the lease was there.
func (n *Node) Release(ctx context.Context, lease string) (bool, error) {
	reply, err := Do(ctx, http.MethodDelete, "http://"+n.HTTP+"/v1/leases/"+lease, nil, nil)
	if err == nil && reply.Status != http.StatusOK && reply.Status != http.StatusNotFound {
		err = fmt.Errorf("status %d: %s", reply.Status, reply.Body)
	}
	return reply.Status == http.StatusOK, err
}

// ForgedLease returns a lease text that no node has issued, for pairs of a limit and a key.
func ForgedLease(id [16]byte, limitsAndKeys ...string) string {
	b := binenc.AppendUvarint(id[:], uint64(len(limitsAndKeys)/2))
	for _, s := range limitsAndKeys {
		b = append(binenc.AppendUvarint(b, uint64(len(s))), s...)
	}
	return base64.RawURLEncoding.EncodeToString(b)
}

// Command runs a command of the program against the admin port of the node, and returns what it prints. The
// test fails if the exit code is not 0.
func (n *Node) Command(args ...string) string {
	n.tb.Helper()
	out, err := exec.Command(Binary(n.tb), append(args, "--admin", n.Admin)...).Output()
	if err != nil {
		said := ""
		if e, ok := errors.AsType[*exec.ExitError](err); ok {
			said = string(e.Stderr)
		}
		n.tb.Fatalf("tokenring %s: %v: %s", strings.Join(args, " "), err, said)
	}
	return string(out)
}

// Operate sends a request to the admin port, and fails the test if the answer is not 200.
func (n *Node) Operate(method, path, body string) string {
	n.tb.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), Slow)
	defer cancel()
	reply, err := Do(ctx, method, "http://"+n.Admin+path, []byte(body), nil)
	if err != nil || reply.Status != http.StatusOK {
		n.tb.Fatalf("%s %s at %s: status %d, %s, %v", method, path, n.ID, reply.Status, reply.Body, err)
	}
	return string(reply.Body)
}

// Metric returns the value of a metric of the node. The name contains the labels as /metrics shows them.
func (n *Node) Metric(name string) float64 {
	n.tb.Helper()
	v, ok := n.LookupMetric(name)
	if !ok {
		n.tb.Errorf("%s has no metric %s", n.ID, name)
	}
	return v
}

// LookupMetric is Metric for a series that is absent until it has counted something.
func (n *Node) LookupMetric(name string) (value float64, ok bool) {
	n.tb.Helper()
	for line := range strings.Lines(n.Operate(http.MethodGet, "/metrics", "")) {
		if value, ok := strings.CutPrefix(strings.TrimSpace(line), name+" "); ok {
			v, err := strconv.ParseFloat(value, 64)
			if err != nil {
				n.tb.Errorf("read metric %s: %v", name, err)
			}
			return v, true
		}
	}
	return 0, false
}

// Ready reports whether the node says that it is ready.
func (n *Node) Ready() bool {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	reply, err := Do(ctx, http.MethodGet, "http://"+n.HTTP+"/readyz", nil, nil)
	return err == nil && reply.Status == http.StatusOK
}

// Member is one line of the list of members.
type Member struct {
	ID         string `json:"id"`
	State      string `json:"state"`
	Addr       string `json:"addr"`
	Partitions int    `json:"partitions"`
	Self       bool   `json:"self"`
}

// Members returns the members as the node lists them, nil if it does not answer.
func (n *Node) Members() []Member {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	reply, err := Do(ctx, http.MethodGet, "http://"+n.Admin+"/v1/members", nil, nil)
	if err != nil || reply.Status != http.StatusOK {
		return nil
	}
	var list struct{ Members []Member }
	if json.Unmarshal(reply.Body, &list) != nil {
		return nil
	}
	return list.Members
}

// Active returns the sorted ids that the node lists as active.
func (n *Node) Active() []string {
	var ids []string
	for _, m := range n.Members() {
		if m.State == "active" {
			ids = append(ids, m.ID)
		}
	}
	slices.Sort(ids)
	return ids
}

// State returns the state in which the node lists an id, "" if it does not.
func (n *Node) State(id string) string {
	for _, m := range n.Members() {
		if m.ID == id {
			return m.State
		}
	}
	return ""
}

// Checks sends checks to the HTTP port at an address, in batches.
func Checks(ctx context.Context, addr string, checks []Check) (answers []Answer, err error) {
	for batch := range slices.Chunk(checks, 500) {
		body, err := json.Marshal(map[string][]Check{"checks": batch})
		if err != nil {
			return nil, err
		}
		reply, err := Do(ctx, http.MethodPost, "http://"+addr+"/v1/checks", body, nil)
		if err != nil {
			return nil, err
		}
		var got struct{ Results []Answer }
		if err := json.Unmarshal(reply.Body, &got); err != nil || len(got.Results) != len(batch) {
			return nil, fmt.Errorf("read the response to a batch: status %d, %.200s", reply.Status, reply.Body)
		}
		answers = append(answers, got.Results...)
	}
	return answers, nil
}

// Keys returns a check for each of some keys, which are the prefix and a number.
func Keys(limit, prefix string, first, count int, cost int64) []Check {
	checks := make([]Check, count)
	for i := range checks {
		checks[i] = Check{Limit: limit, Key: prefix + strconv.Itoa(first+i), Cost: &cost}
	}
	return checks
}
