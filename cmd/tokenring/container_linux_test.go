package main

import (
	"bytes"
	"context"
	"net"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	ratelimitv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	rlsv3 "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/tokenring/tokenring/test/support/testneed"
	"github.com/tokenring/tokenring/test/support/wait"
)

// patience is how long a busy machine may take for what must happen.
const patience = 30 * time.Second

// inContainer runs a subtest in a process with a network namespace of its own, so that a node can have its default
// ports, and callers any address. The namespace has only loopback, with these further addresses. The working
// directory has the rules of the domain shop in config/, which deny everything.
func inContainer(t *testing.T, name string, addrs []string, test func(t *testing.T)) {
	const inside = "TEST_IN_CONTAINER"
	t.Run(name, func(t *testing.T) {
		if os.Getenv(inside) != "" {
			ip(t, "link", "set", "lo", "up")
			addAddresses(t, addrs...)
			t.Chdir(t.TempDir())
			directory(t, "config")
			file(t, "config/shop.yaml", domainFile("shop", "0"))
			test(t)
			return
		}
		t.Parallel()
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.v", "-test.timeout=2m",
			"-test.run=^"+strings.ReplaceAll(t.Name(), "/", "$/^")+"$")
		cmd.Env = []string{inside + "=1", "PATH=" + os.Getenv("PATH"), "TMPDIR=" + os.TempDir()}
		cmd.SysProcAttr = &syscall.SysProcAttr{
			Cloneflags:  syscall.CLONE_NEWUSER | syscall.CLONE_NEWNET,
			UidMappings: []syscall.SysProcIDMap{{HostID: os.Getuid(), Size: 1}},
			GidMappings: []syscall.SysProcIDMap{{HostID: os.Getgid(), Size: 1}},
		}
		// Some systems refuse the namespaces, and others grant them without the right to configure them.
		probe := exec.CommandContext(t.Context(), testneed.Program(t, "ip"), "link", "set", "lo", "up")
		probe.SysProcAttr = cmd.SysProcAttr
		if out, err := probe.CombinedOutput(); err != nil {
			t.Logf("%v: %s", err, out)
			testneed.Missing(t, "user namespaces")
		}
		out, err := cmd.CombinedOutput()
		if err != nil || !bytes.Contains(out, []byte("--- PASS: "+t.Name()+" ")) {
			t.Errorf("%v\n%s", err, out)
		}
	})
}

func ip(t *testing.T, args ...string) {
	t.Helper()
	if out, err := exec.Command(testneed.Program(t, "ip"), args...).CombinedOutput(); err != nil {
		t.Fatalf("ip %s: %v\n%s", args, err, out)
	}
}

func addAddresses(t *testing.T, addrs ...string) {
	t.Helper()
	for _, a := range addrs {
		ip(t, "addr", "add", a, "dev", "lo", "nodad")
	}
}

// runNode runs a command line with these variables until the test ends, and returns its log once it has started.
func runNode(t *testing.T, line string, environ ...string) *buffer {
	t.Helper()
	for _, e := range append(environ, "TOKENRING_ID=a", "TOKENRING_DRAIN=0s", "TOKENRING_ADVERTISE=127.0.0.1", "LOG_LEVEL=info") {
		name, value, _ := strings.Cut(e, "=")
		t.Setenv(name, value)
	}
	log, ended := &buffer{}, make(chan int, 1)
	go func() { ended <- run(t.Context(), strings.Fields(line), log, log) }()
	t.Cleanup(func() {
		if code := <-ended; code != 0 || t.Failed() {
			t.Errorf("exit code %d, log:\n%s", code, log)
		}
	})
	wait.For(t, patience, "the start", func() bool { return len(ended) > 0 || strings.Contains(log.String(), "msg=started") })
	return log
}

// healthCheck runs the health check of the image.
func healthCheck(t *testing.T, args ...string) (healthy bool, output string) {
	var out bytes.Buffer
	code := run(t.Context(), append([]string{"health"}, args...), &out, &out)
	return code == 0, out.String()
}

func awaitHealthy(t *testing.T) {
	t.Helper()
	wait.For(t, patience, "the health check to pass", func() bool {
		healthy, _ := healthCheck(t)
		return healthy
	})
}

// A worker is a thread of Envoy, which has a connection of its own.
type worker struct{ *grpc.ClientConn }

// newWorker returns a worker that connects with its first call: from an IP address to the gRPC port on loopback, or
// to the Unix socket at a path.
func newWorker(t *testing.T, from string, options ...grpc.DialOption) worker {
	t.Helper()
	dial := func(ctx context.Context, _ string) (net.Conn, error) {
		source, to := net.ParseIP(from), "[::1]:8081"
		if source == nil {
			return new(net.Dialer).DialContext(ctx, "unix", from)
		} else if source.To4() != nil {
			to = "127.0.0.1:8081"
		}
		return (&net.Dialer{LocalAddr: &net.TCPAddr{IP: source}}).DialContext(ctx, "tcp", to)
	}
	plain := []grpc.DialOption{grpc.WithContextDialer(dial), grpc.WithTransportCredentials(insecure.NewCredentials())}
	conn, err := grpc.NewClient("passthrough:///localhost", append(plain, options...)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return worker{conn}
}

// call returns the status of a call: OK if the rule has denied the request, and Unavailable without a connection.
func (w worker) call(ctx context.Context, t *testing.T) codes.Code {
	t.Helper()
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	m, err := rlsv3.NewRateLimitServiceClient(w).ShouldRateLimit(ctx, &rlsv3.RateLimitRequest{
		Domain:      "shop",
		Descriptors: []*ratelimitv3.RateLimitDescriptor{{Entries: []*ratelimitv3.RateLimitDescriptor_Entry{{Key: "user", Value: "ann"}}}},
	})
	if err == nil && m.GetOverallCode() != rlsv3.RateLimitResponse_OVER_LIMIT {
		t.Errorf("the rule does not apply: %v", m)
	}
	return status.Code(err)
}
