package harness

import (
	"fmt"
	"net"
	"sync"
	"testing"
)

// Ports come from below the range that the system gives to outgoing connections, where a port that is free
// now might be taken by a client a moment later.
const firstPort, endPort, blockSize = 12_000, 30_000, 200

// ports hands out the ports of blocks that this process has reserved. A block is reserved by listening on its first port
// until the process ends. So tests in other processes take no port of a node that is not started yet, or is restarting.
var ports struct {
	sync.Mutex
	next, end    int // the unused part of the last block
	reservations []net.Listener
}

// FreePorts returns the first of n ports in a row that are free for TCP and UDP on loopback, and that no other test gets.
func FreePorts(tb testing.TB, n int) int {
	tb.Helper()
	ports.Lock()
	defer ports.Unlock()
	for row := 0; row < n; ports.next++ {
		if ports.next == ports.end {
			reserveBlock(tb)
			row = 0
		}
		if row++; !free(loopback(ports.next)) {
			row = 0
		}
	}
	return ports.next - n
}

// FreeAddr returns an address on loopback with a port of FreePorts.
func FreeAddr(tb testing.TB) string {
	tb.Helper()
	return loopback(FreePorts(tb, 1))
}

// reserveBlock needs the lock of ports.
func reserveBlock(tb testing.TB) {
	tb.Helper()
	for first := max(ports.end, firstPort); first < endPort; first += blockSize {
		if l, err := net.Listen("tcp", loopback(first)); err == nil {
			ports.next, ports.end, ports.reservations = first+1, first+blockSize, append(ports.reservations, l)
			return
		}
	}
	tb.Fatalf("all ports from %d to %d are used up", firstPort, endPort)
}

func loopback(port int) string { return fmt.Sprintf("127.0.0.1:%d", port) }

func free(addr string) bool {
	tcp, err := net.Listen("tcp", addr)
	if err != nil {
		return false
	}
	defer tcp.Close()
	udp, err := net.ListenPacket("udp", addr)
	if err != nil {
		return false
	}
	return udp.Close() == nil
}
