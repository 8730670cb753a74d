package main

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"os"
	"path/filepath"
	"strings"

	descriptor "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	ratelimit "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/tokenring/tokenring/transport/loadgen"
)

// The rules that both servers read. No run uses up the limit of a user under any of userKeys and smallKeys, and exactBurst calls a
// day are allowed for each value of exactKey.
const (
	envoyDomain = "bench"
	exactKey    = "twenty"
	envoyRules  = `domain: bench
descriptors:
  - {key: twenty, rate_limit: {unit: day, requests_per_unit: 20}}
`
	userRule  = "  - {key: %s, rate_limit: {unit: day, requests_per_unit: 30000000}}\n"
	smallRule = "  - {key: %s, rate_limit: {unit: minute, requests_per_unit: 600}}\n" // too small to be presumed unused
)

var userKeys = []string{"user", "tenant", "path", "method", "plan", "region", "client", "model"}

var smallKeys = []string{"user2", "tenant2", "path2", "method2", "plan2", "region2", "client2", "model2"}

// How Envoy asks: each of its threads has a connection of its own, with many calls at once.
const (
	envoyUsers   = 5000
	envoyCallers = 900
	envoyConns   = 12
)

// benchDomain returns the rules file of envoyDomain, by its domain.
func benchDomain() map[string]string {
	rules := envoyRules
	for i := range userKeys {
		rules += fmt.Sprintf(userRule, userKeys[i]) + fmt.Sprintf(smallRule, smallKeys[i])
	}
	return map[string]string{envoyDomain: rules}
}

// An envoyServer is a system with the rules of benchDomain, and the connections of an Envoy to it.
type envoyServer struct {
	system *system
	conns  []*lightConn
}

// contestant asks with a descriptor for each of the keys.
func (s envoyServer) contestant(name string, keys []string) contestant {
	values := users(envoyUsers)
	return contestant{name, s.system, openEnvoy(s.conns, values, keys...), loadgen.KeysOf(values)}
}

// withEnvoys runs three nodes and the reference server while it calls do.
func (l *lab) withEnvoys(ctx context.Context, name string, do func(ours, theirs envoyServer) error) error {
	ours, theirs, err := l.besideReference(ctx, name, benchDomain())
	if err != nil {
		return err
	}
	defer theirs.stop()
	defer ours.stop()
	var d dials
	defer d.close()
	ourConns, theirConns := d.dialEnvoy(ours.grpc), d.dialEnvoy(theirs.grpc)
	if d.err != nil {
		return d.err
	}
	return do(envoyServer{ours, ourConns}, envoyServer{theirs, theirConns})
}

// behindEnvoy is F20: three nodes beside the reference server of Envoy's rate limit service, which counts in Redis.
func (r *run) behindEnvoy(ctx context.Context) error {
	return r.lab.withEnvoys(ctx, "envoy", func(ours, theirs envoyServer) error {
		if err := r.envoyRates(ctx, ours, theirs); err != nil {
			return err
		}
		return r.envoyCounts(ctx, ours, theirs)
	})
}

func (r *run) envoyRates(ctx context.Context, ours, theirs envoyServer) error {
	for _, goal := range []struct {
		name       string
		keys       []string
		rate, tail float64
	}{{"1", userKeys[:1], 2.5, 0.5}, {"4", userKeys[:4], 2.5, 0}, {"8", userKeys, 2.3, 0}, {"8 with small limits", smallKeys, 2, 0}} {
		name, keys := "Envoy's calls, descriptors: "+goal.name, goal.keys
		s, err := r.contest(ctx, contest{name: name, callers: envoyCallers, batch: 1, of: []contestant{
			ours.contestant("tokenring", keys), theirs.contestant("reference", keys),
		}})
		if err != nil {
			return err
		}
		r.atLeast("F20", name+", 3 nodes, 900 callers: rate to the reference server with Redis", s.ratio("tokenring", "reference", rate), goal.rate)
		r.ratioAtMost("F20", "the same: p99 to the reference server", s.ratio("tokenring", "reference", p99), goal.tail)
		r.note("F20", "the same: server CPU per check, with that of Redis", s.ratio("tokenring", "reference", cpu))
	}
	return nil
}

func (r *run) envoyCounts(ctx context.Context, ours, theirs envoyServer) error {
	exact := append([]string{exactKey}, userKeys[1:]...)
	allowed, err := furthest(ctx, openEnvoy(ours.conns, exactNames(), exact...))
	if err != nil {
		return fmt.Errorf("tokenring: %w", err)
	}
	r.exactly("F20", "100 of Envoy's calls at once, 8 descriptors, one with 20 a day: allowed", allowed, exactBurst)
	if allowed, err = furthest(ctx, openEnvoy(theirs.conns, exactNames(), exact...)); err != nil {
		return fmt.Errorf("reference server: %w", err)
	}
	r.note("F20", "the same: allowed by the reference server", allowed)
	return nil
}

// furthest makes exactChecks calls at once for each of exactKeys keys. Of the numbers that were allowed, it returns
// the one that is furthest from exactBurst: an average would hide a key with too many behind one with too few.
func furthest(ctx context.Context, open func(int) (loadgen.Asker, error)) (float64, error) {
	askers, err := openAll(ctx, open, exactChecks)
	if err != nil {
		return 0, err
	}
	worst := int64(exactBurst)
	for _, name := range exactNames() {
		t := atOnce(ctx, askers, name)
		if t.Errors > 0 {
			return 0, fmt.Errorf("%d of %d calls at once have failed", t.Errors, exactChecks)
		}
		if max(t.Allowed-exactBurst, exactBurst-t.Allowed) > max(worst-exactBurst, exactBurst-worst) {
			worst = t.Allowed
		}
	}
	return float64(worst), nil
}

func exactNames() (names []string) {
	for i := range exactKeys {
		names = append(names, fmt.Sprint("key-", i))
	}
	return names
}

// besideReference starts three nodes and the reference server with the same rules: a file for each domain.
func (l *lab) besideReference(ctx context.Context, name string, domains map[string]string) (ours, theirs *system, err error) {
	root := filepath.Join(l.dir, name)
	config, err := writeRules(root, domains)
	if err != nil {
		return nil, nil, err
	}
	if theirs, err = l.reference(ctx, root); err != nil {
		return nil, nil, err
	}
	if ours, err = l.cluster(ctx, name, 3, "--envoy-config", config); err != nil {
		theirs.stop()
		return nil, nil, err
	}
	return ours, theirs, nil
}

// writeRules writes a file for each domain below root, where the reference server looks, and returns their directory.
func writeRules(root string, domains map[string]string) (string, error) {
	config := filepath.Join(root, "ratelimit", "config")
	err := errors.Join(os.RemoveAll(root), os.MkdirAll(config, 0o755))
	for domain, rules := range domains {
		err = errors.Join(err, os.WriteFile(filepath.Join(config, domain+".yaml"), []byte(rules), 0o644))
	}
	if err != nil {
		return "", fmt.Errorf("write rules: %w", err)
	}
	return config, nil
}

// reference starts the reference server of Envoy's rate limit service, with a Redis of its own.
func (l *lab) reference(ctx context.Context, root string) (*system, error) {
	store, err := l.redis(ctx)
	if err != nil {
		return nil, err
	}
	first := l.ports(3)
	env := []string{
		"HOST=127.0.0.1", fmt.Sprint("PORT=", first), "GRPC_HOST=127.0.0.1", fmt.Sprint("GRPC_PORT=", first+1),
		"DEBUG_HOST=127.0.0.1", fmt.Sprint("DEBUG_PORT=", first+2),
		"BACKEND_TYPE=redis", "REDIS_SOCKET_TYPE=tcp", "REDIS_URL=" + strings.TrimPrefix(l.redisURL, "redis://"),
		"RUNTIME_ROOT=" + root, "RUNTIME_SUBDIRECTORY=ratelimit", "RUNTIME_WATCH_ROOT=false", "RUNTIME_IGNOREDOTFILES=true",
		"HEALTHY_WITH_AT_LEAST_ONE_CONFIG_LOADED=true", "LOG_LEVEL=error",
		"USE_STATSD=false", "DISABLE_STATS=true", // without a place to send them to, it would log its statistics
	}
	p, err := start(l.dir, "reference", env, filepath.Join(l.dir, "ratelimit"))
	if err != nil {
		store.stop()
		return nil, err
	}
	at := func(port int) []string { return []string{fmt.Sprintf("127.0.0.1:%d", first+port)} }
	s := &system{procs: append([]*process{p}, store.procs...), http: at(0), grpc: at(1)}
	if err := await(ctx, p, answers("http://"+s.http[0]+"/healthcheck")); err != nil {
		s.stop()
		return nil, err
	}
	return s, nil
}

// openEnvoy opens callers that ask as Envoy does, with a descriptor for each of the keys. The requests for these values
// are encoded beforehand.
func openEnvoy(conns []*lightConn, values []string, keys ...string) func(int) (loadgen.Asker, error) {
	requests := map[string][]byte{}
	for _, value := range values {
		r := &ratelimit.RateLimitRequest{Domain: envoyDomain}
		for _, key := range keys {
			r.Descriptors = append(r.Descriptors, &descriptor.RateLimitDescriptor{
				Entries: []*descriptor.RateLimitDescriptor_Entry{{Key: key, Value: value}},
			})
		}
		requests[value], _ = proto.Marshal(r) // cannot fail: all texts are valid UTF-8
	}
	return func(caller int) (loadgen.Asker, error) {
		return &envoyAsker{conn: conns[caller%len(conns)], call: newLightCall(), requests: requests}, nil
	}
}

type envoyAsker struct {
	conn     *lightConn
	call     *lightCall
	requests map[string][]byte // by value
}

func (a *envoyAsker) Ask(ctx context.Context, keys []string, t *loadgen.Tally) error {
	if err := a.conn.call(ctx, a.requests[keys[0]], a.call); err != nil {
		return fmt.Errorf("ask as Envoy: %w", err)
	}
	code, limited, err := readAnswer(a.call.answer)
	if err != nil {
		return fmt.Errorf("read answer: %w", err)
	}
	// A server without a rule for the key allows the call and counts nothing.
	if !limited {
		return errors.New("ask as Envoy: the answer has no status with a limit")
	}
	t.Count(code == ratelimit.RateLimitResponse_OK, false)
	return nil
}

// readAnswer returns the overall code of an answer, and whether it has a status with a limit. It reads no more, since
// decoding the whole message would take a tenth of the time that a call takes.
func readAnswer(m []byte) (code ratelimit.RateLimitResponse_Code, limited bool, err error) {
	const overallCode, statuses, currentLimit = 1, 2, 2
	for number, value := range fields(m, &err) {
		switch number {
		case overallCode:
			n, _ := protowire.ConsumeVarint(value)
			code = ratelimit.RateLimitResponse_Code(n)
		case statuses:
			status, _ := protowire.ConsumeBytes(value)
			for number := range fields(status, &err) {
				limited = limited || number == currentLimit
			}
		}
	}
	return code, limited, err
}

// fields returns the encoded fields of a message with their numbers.
func fields(m []byte, err *error) iter.Seq2[protowire.Number, []byte] {
	return func(yield func(protowire.Number, []byte) bool) {
		for len(m) > 0 {
			number, kind, tag := protowire.ConsumeTag(m)
			if tag < 0 {
				*err = protowire.ParseError(tag)
				return
			}
			n := protowire.ConsumeFieldValue(number, kind, m[tag:])
			if n < 0 {
				*err = protowire.ParseError(n)
				return
			}
			if !yield(number, m[tag:tag+n]) {
				return
			}
			m = m[tag+n:]
		}
	}
}

// dialEnvoy opens connections to the given addresses by turns, as the workers of an Envoy do.
func (d *dials) dialEnvoy(addrs []string) []*lightConn {
	var conns []*lightConn
	for i := range envoyConns {
		c, err := dialLight(addrs[i%len(addrs)], ratelimit.RateLimitService_ShouldRateLimit_FullMethodName)
		if err != nil {
			d.err = err
			return nil
		}
		d.light = append(d.light, c)
		conns = append(conns, c)
	}
	return conns
}
