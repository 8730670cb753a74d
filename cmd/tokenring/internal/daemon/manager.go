package daemon

import (
	"context"
	"fmt"
	"io"
	"net"
	"strings"
	"time"
)

// managerVariable is the variable in which systemd names its socket to a service with Type=notify.
const managerVariable = "NOTIFY_SOCKET"

// A serviceManager is the address of the sd_notify socket, on which systemd receives the status of this process. An
// address that begins with @ is an abstract socket. "" means that there is no service manager.
type serviceManager string

// tell sends one sd_notify message. An error is dropped, since the node works as well without a service manager.
func (m serviceManager) tell(lines ...string) {
	if m == "" {
		return
	}
	conn, err := net.Dial("unixgram", string(m))
	if err != nil {
		return
	}
	defer conn.Close()
	_ = conn.SetWriteDeadline(time.Now().Add(time.Second)) // the queue of the socket may be full
	_, _ = io.WriteString(conn, strings.Join(lines, "\n"))
}

// readyInterval is how often a node is polled until it is ready.
const readyInterval = 100 * time.Millisecond

// tellReady waits until the node is ready, and then notifies the service manager. Until then it sends the reason for the
// wait, which `systemctl status` shows. It returns early if ctx ends. notReady returns the reason, or "".
func (m serviceManager) tellReady(ctx context.Context, notReady func() string) {
	if m == "" {
		return
	}
	tick := time.NewTicker(readyInterval)
	defer tick.Stop()
	for last := ""; ctx.Err() == nil; {
		reason := notReady()
		if reason == "" {
			m.tell("READY=1", "STATUS=started; run tokenring health for the current state")
			return
		}
		if reason != last {
			m.tell("STATUS=not ready: " + strings.ReplaceAll(reason, "\n", " "))
			last = reason
		}
		select {
		case <-ctx.Done():
		case <-tick.C:
		}
	}
}

// leaveTime is how long a node takes to leave at most, without --drain: 10 s to hand over its buckets, 10 s to
// close its ports, and some time to spare.
const leaveTime = 25 * time.Second

// tellStopping notifies the service manager of the shutdown, and of how long it may take before systemd kills the node.
func (m serviceManager) tellStopping(drain time.Duration) {
	m.tell("STOPPING=1", "STATUS=leaving", fmt.Sprintf("EXTEND_TIMEOUT_USEC=%d", (leaveTime+drain).Microseconds()))
}
