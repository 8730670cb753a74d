package grpcapi

import (
	"context"
	"net"

	"google.golang.org/grpc/credentials"

	"github.com/tokenring/tokenring/transport/internal/handshake"
)

// watchedTLS reports failed handshakes, which the gRPC library only logs.
type watchedTLS struct {
	credentials.TransportCredentials
}

func (w watchedTLS) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	secured, info, err := w.TransportCredentials.ServerHandshake(raw)
	if err != nil {
		handshake.FirstRead(raw, err)
		return nil, nil, err
	}
	return &watchedConn{Conn: secured}, info, nil
}

// A watchedConn tells the TLS handshake monitor whether the first read after the handshake succeeds.
type watchedConn struct {
	net.Conn
	begun bool // set by the first Read; needs no lock, since only one goroutine reads at a time
}

func (c *watchedConn) Read(into []byte) (int, error) {
	n, err := c.Conn.Read(into)
	if !c.begun {
		c.begun = true
		handshake.FirstRead(c.Conn, err)
	}
	return n, err
}

// refused passes the error of a check to the TLS handshake monitor, in case a missing client certificate has caused it.
func (s *Server) refused(ctx context.Context, err error) {
	s.listener.Load().Refused(s.gate.EvidenceOf(ctx), err)
}
