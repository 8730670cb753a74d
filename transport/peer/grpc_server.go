package peer

import (
	"errors"
	"fmt"
	"math"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	grpcpeer "google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/tokenring/tokenring/node/refusals"
	peerv1 "github.com/tokenring/tokenring/proto/peer/v1"
	"github.com/tokenring/tokenring/transport/codec"
	"github.com/tokenring/tokenring/transport/frame"
	"github.com/tokenring/tokenring/transport/secure"
)

// A grpcConn is an accepted HTTP/2 connection, on which the gRPC library serves a single streaming call.
type grpcConn struct {
	net.Conn
	greeted    func()        // called once the hello of the call has arrived
	ended      chan struct{} // closed when the connection is closed
	readFailed atomic.Bool   // usually because the peer has closed the connection
	calls      sync.Once     // lets only the first gRPC call on the connection through
	closing    sync.Once
}

func (c *grpcConn) Read(into []byte) (int, error) {
	n, err := c.Conn.Read(into)
	if err != nil {
		c.readFailed.Store(true)
	}
	return n, err
}

// Close closes the connection. The gRPC library calls it as well.
func (c *grpcConn) Close() error {
	err := c.Conn.Close()
	c.closing.Do(func() { close(c.ended) })
	return err
}

// AuthType makes a grpcConn a credentials.AuthInfo, which the library passes on to the handler of the call.
func (*grpcConn) AuthType() string { return "hello" }

// noHandshake tells the gRPC library to use a connection as it is. If it uses TLS, its handshake is already
// over.
type noHandshake struct {
	credentials.TransportCredentials
}

func (noHandshake) ServerHandshake(conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	c, ok := conn.(*grpcConn)
	if !ok {
		return nil, nil, fmt.Errorf("serve %T: expected a connection of the peer port", conn)
	}
	return c, c, nil
}

func (a noHandshake) Clone() credentials.TransportCredentials { return a }

// A grpcListener passes connections of the peer port on to the gRPC library.
type grpcListener struct {
	conns <-chan *grpcConn
	stop  <-chan struct{}
}

func (h grpcListener) Accept() (net.Conn, error) {
	select {
	case c := <-h.conns:
		return c, nil
	case <-h.stop:
		return nil, net.ErrClosed
	}
}

func (grpcListener) Close() error   { return nil } // Server.Close ends Accept by closing the stop channel
func (grpcListener) Addr() net.Addr { return &net.TCPAddr{} }

// newGRPCServer returns the gRPC server for the checks of other nodes. It never closes a connection because
// of its age, silence or pings: the other node would conclude that this one has gone.
func (s *Server) newGRPCServer() *grpc.Server {
	g := grpc.NewServer(
		grpc.Creds(noHandshake{insecure.NewCredentials()}),
		grpc.ForceServerCodecV2(codec.New()),
		grpc.MaxRecvMsgSize(frame.MaxBytes), grpc.MaxHeaderListSize(maxMetadata), grpc.MaxConcurrentStreams(1),
		grpc.ConnectionTimeout(helloTimeout),
		grpc.StaticStreamWindowSize(flowWindow), grpc.StaticConnWindowSize(flowWindow),
		grpc.ReadBufferSize(readBuffer),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: math.MaxInt64}),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: 1, PermitWithoutStream: true}),
		grpc.WaitForHandlers(true),
	)
	peerv1.RegisterPeerServer(g, peerService{server: s})
	return g
}

// serveGRPC serves a connection over HTTP/2 and returns when it has ended. The hello has to arrive before the
// timeout.
func (s *Server) serveGRPC(conn net.Conn, timeout time.Duration, greeted func()) {
	hello := make(chan struct{})
	c := &grpcConn{Conn: secure.Patient(conn), ended: make(chan struct{}), greeted: func() { greeted(); close(hello) }}
	select {
	case s.grpcConns <- c:
	case <-s.stop:
		return
	}
	late := time.NewTimer(timeout)
	defer late.Stop()
	select {
	case <-hello:
		<-c.ended
	case <-c.ended:
		if !c.readFailed.Load() { // a failed read is not counted as malformed: a node may have timed out and hung up
			s.config.Refused.Add(conn.RemoteAddr().String(), refusals.Malformed, errors.New("read hello: this is not HTTP/2"))
		}
	case <-late.C:
		_ = c.Close() // the library gets an error from it and ends the call
		s.config.Refused.Add(conn.RemoteAddr().String(), refusals.Silent, errors.New("read hello: none came over HTTP/2 in time"))
	}
}

// peerService implements the gRPC service Peer.
type peerService struct {
	peerv1.UnimplementedPeerServer
	server *Server
}

// Decide serves the only call of a connection. Afterwards the client has helloTimeout to read the status and close the
// connection, before the server closes it.
func (d peerService) Decide(stream grpc.BidiStreamingServer[peerv1.Checks, peerv1.Outcomes]) error {
	s, ctx := d.server, stream.Context()
	from, _ := grpcpeer.FromContext(ctx)
	conn := from.AuthInfo.(*grpcConn) // set by noHandshake
	first := false
	conn.calls.Do(func() { first = true })
	if !first {
		return status.Error(codes.FailedPrecondition, "a connection is for one call")
	}
	defer time.AfterFunc(helloTimeout, func() { _ = conn.Close() })
	sent, _ := metadata.FromIncomingContext(ctx)
	hello, err := helloFromMetadata(sent)
	conn.greeted()
	if err != nil {
		s.config.Refused.Add(conn.RemoteAddr().String(), refusals.Malformed, err)
		return status.Error(codes.InvalidArgument, err.Error())
	}
	if !s.acquireConnSlot() {
		return status.Error(codes.ResourceExhausted, "there are too many connections")
	}
	defer func() { <-s.connSlots }()
	own, err := helloToMetadata(&peerv1.Hello{Id: s.config.ID, Boot: s.config.Boot})
	if err == nil {
		err = stream.SendHeader(own)
	}
	if err != nil {
		return err
	}
	if hello.ToBoot != s.config.Boot {
		return status.Error(codes.NotFound, errOtherIncarnation.Error())
	}
	return s.serveChecks(ctx, grpcStream{stream, remote{conn.RemoteAddr().String(), s.config.Refused}})
}
