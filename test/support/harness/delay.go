package harness

import (
	"errors"
	"io/fs"
	"net/netip"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/testneed"
)

// A wire is a second network device of a host. The test process reads the packets that the host routes into
// it, and writes them to the wires of other hosts after a delay. (netem does the same in the kernel, but many
// kernels do not have it.)
type wire struct {
	device *os.File
	delay  atomic.Int64
}

// wires are the wires of one cluster, by address.
type wires struct {
	byAddr  sync.Map // [4]byte to *wire
	running sync.WaitGroup
}

// A packet is delivered when it is due.
type packet struct {
	due  time.Time
	data []byte
}

func (h *host) ip() [4]byte { return netip.MustParseAddr(h.addr).As4() }

// add returns the wire of a host, and makes it if the host has none.
func (w *wires) add(tb testing.TB, h *host) *wire {
	tb.Helper()
	if had, ok := w.byAddr.Load(h.ip()); ok {
		return had.(*wire)
	}
	device, err := h.openDevice("wire")
	if errors.Is(err, fs.ErrNotExist) {
		tb.Log(err)
		testneed.Missing(tb, "/dev/net/tun")
	} else if err != nil {
		tb.Fatal(err)
	}
	h.Run(tb, "ip", "link", "set", "wire", "up")
	it := &wire{device: device}
	w.byAddr.Store(h.ip(), it)
	late := make(chan packet, 4096)
	w.running.Go(func() { it.read(late) })
	w.running.Go(func() { w.carry(late) })
	return it
}

// read takes packets from the host until the device is closed. Packets that find the queue full are lost.
func (w *wire) read(late chan<- packet) {
	defer close(late)
	for {
		data := make([]byte, 2048)
		n, err := w.device.Read(data)
		if err != nil {
			return
		}
		select {
		case late <- packet{time.Now().Add(time.Duration(w.delay.Load())), data[:n]}:
		default:
		}
	}
}

// carry delivers packets when they are due, in their order.
func (w *wires) carry(late <-chan packet) {
	for p := range late {
		<-time.After(time.Until(p.due))
		if len(p.data) < 20 || p.data[0]>>4 != 4 {
			continue // the cluster speaks IPv4
		}
		if to, ok := w.byAddr.Load([4]byte(p.data[16:20])); ok {
			_, _ = to.(*wire).device.Write(p.data) // if the device is closed, the packet is lost
		}
	}
}

func (w *wires) close() {
	for _, it := range w.byAddr.Range {
		it.(*wire).device.Close()
	}
	w.running.Wait()
}

// Delay delays all packets from some hosts to others, until Heal.
func (c *Cluster) Delay(by time.Duration, from, to []*Node) {
	c.tb.Helper()
	for _, receiver := range to {
		c.wires.add(c.tb, receiver.host)
	}
	for _, sender := range from {
		c.wires.add(c.tb, sender.host).delay.Store(int64(by))
		for _, receiver := range to {
			sender.host.Run(c.tb, "ip", "route", "replace", receiver.host.addr, "dev", "wire", "src", sender.host.addr)
		}
	}
}

// hurry ends all delays.
func (c *Cluster) hurry() {
	c.tb.Helper()
	for _, n := range c.Nodes() {
		if _, ok := c.wires.byAddr.Load(n.host.ip()); ok {
			n.host.Run(c.tb, "ip", "route", "flush", "dev", "wire")
		}
	}
}
