package envoy

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"sync"
	"syscall"
	"testing"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

func TestMain(m *testing.M) { harness.Main(m) }

// startReplicas starts three replicas in place of the reference server, which find each other by TOKENRING_JOIN.
func startReplicas(t *testing.T, dir string, variables ...string) *callers {
	t.Helper()
	passMidnight(t)
	ask, seed := &callers{t: t}, ""
	for i := range 3 {
		own := []string{"TOKENRING_ID=replica-" + strconv.Itoa(i), "TOKENRING_JOIN=" + seed, "TOKENRING_FORWARD_TIMEOUT=5s"}
		var addr string
		addr, seed = startReference(t, dir, append(own, variables...)...)
		ask.conns = append(ask.conns, dial(t, addr))
	}
	return ask
}

// startReference starts the program as the reference server is started: under its name, and with its variables
// alone. It returns two of its addresses.
func startReference(t *testing.T, dir string, variables ...string) (grpc, gossip string) {
	t.Helper()
	program := filepath.Join(t.TempDir(), "ratelimit")
	if err := os.Symlink(harness.Binary(t), program); err != nil {
		t.Fatal(err)
	}
	const host = "127.0.0.1"
	base := harness.FreePorts(t, 5)
	port := func(i int) string { return strconv.Itoa(base + i) }
	var log lockedBuffer
	cmd := exec.Command(program)
	cmd.Stdout, cmd.Stderr = &log, &log
	cmd.Env = append([]string{
		"PATH=" + os.Getenv("PATH"), "HOST=" + host, "PORT=" + port(0), "GRPC_HOST=" + host, "GRPC_PORT=" + port(1), "DEBUG_PORT=" + port(2),
		"RUNTIME_ROOT=" + filepath.Dir(dir), "RUNTIME_SUBDIRECTORY=" + filepath.Base(dir), "RUNTIME_APPDIRECTORY=.",
		"RUNTIME_WATCH_ROOT=false", "RUNTIME_IGNOREDOTFILES=true", "USE_STATSD=false", "REDIS_SOCKET_TYPE=tcp", "REDIS_URL=redis:6379",
		"TOKENRING_GOSSIP=" + host + ":" + port(3), "TOKENRING_PEER=" + host + ":" + port(4),
	}, variables...)
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() { _ = cmd.Wait(); close(ended) }()
	t.Cleanup(func() {
		_ = cmd.Process.Signal(syscall.SIGKILL) // fails if the process has ended
		<-ended
		if t.Failed() {
			t.Logf("ratelimit logged:\n%s", log.String())
		}
	})
	wait.For(t, harness.Slow, "the node to be healthy", func() bool {
		got, err := harness.Do(t.Context(), "GET", "http://"+host+":"+port(0)+"/healthcheck", nil, nil)
		return err == nil && got.Status == 200
	})
	return host + ":" + port(1), host + ":" + port(3)
}

// A lockedBuffer is written by a process while the test reads it.
type lockedBuffer struct {
	mu   sync.Mutex // guards text
	text bytes.Buffer
}

func (b *lockedBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

func (b *lockedBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}
