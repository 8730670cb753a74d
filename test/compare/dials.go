package main

import (
	"context"
	"fmt"

	"google.golang.org/grpc"

	"github.com/tokenring/tokenring/transport/client"
	"github.com/tokenring/tokenring/transport/loadgen"
)

// dials opens connections and remembers them.
type dials struct {
	light   []*lightConn
	conns   []*grpc.ClientConn
	clients []*client.Client
	err     error
}

func (d *dials) dial(addrs []string) []*grpc.ClientConn { return d.dialFor(addrs, crowd) }

// dialFor opens as many connections as so many callers need.
func (d *dials) dialFor(addrs []string, callers int) []*grpc.ClientConn {
	conns, err := loadgen.Dial(addrs, callers)
	if err != nil {
		d.err = err
	}
	d.conns = append(d.conns, conns...)
	return conns
}

// client starts a Go client, which runs until close.
func (d *dials) client(addrs []string) *client.Client {
	c, err := client.New(client.Config{Addrs: addrs, OnFailure: client.Fail})
	if err != nil {
		d.err = fmt.Errorf("make client: %w", err)
		return nil
	}
	c.Start()
	d.clients = append(d.clients, c)
	return c
}

// close may be called twice.
func (d *dials) close() {
	for _, conn := range d.conns {
		_ = conn.Close() // nothing is open on it
	}
	for _, conn := range d.light {
		_ = conn.Close() // the same
	}
	for _, c := range d.clients {
		_ = c.Close(context.Background()) // the same
	}
}
