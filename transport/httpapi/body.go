package httpapi

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"slices"

	"github.com/valyala/fasthttp"
)

const (
	// maxKept is the largest body or reply, in bytes, whose buffer is reused. A larger body waits for its
	// turn to be read.
	maxKept = 16 << 10
	// largeBodies is how many bodies above maxKept may be read at once, while others queue. After a second, a body stops
	// counting although it is still being read, so slow clients delay others by about that long. Slow clients can thus
	// start 32 bodies of 1 MB per second, each lasting until the read timeout of 10 s, and hold at most 320 MB.
	largeBodies = 32
)

// receive reads the body of a request. The buffer grows with the bytes that arrive, not with Content-Length, so a
// client cannot use more memory than it sends data. Large bodies wait in a fair queue.
//
// The body of a gateway's request stays unread. fasthttp would add its trailers to the headers, which identify the client.
func (s *Server) receive(ctx *fasthttp.RequestCtx, x *exchange) error {
	stream := ctx.RequestBodyStream()
	if stream == nil || bytes.HasPrefix(x.path, []byte(authorizePath)) {
		return nil
	}
	hasTurn, length := false, ctx.Request.Header.ContentLength() // negative for a chunked body
	if length > maxChecksBody {
		return fasthttp.ErrBodyTooLarge
	}
	for {
		if len(x.body) == cap(x.body) {
			x.body = slices.Grow(x.body, min(max(512, len(x.body)), maxChecksBody+1-len(x.body)))
		}
		n, err := stream.Read(x.body[len(x.body):cap(x.body)])
		x.body = x.body[:len(x.body)+n]
		switch {
		case errors.Is(err, io.EOF) && len(x.body) < length:
			return io.ErrUnexpectedEOF
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return err
		case len(x.body) > maxChecksBody:
			return fasthttp.ErrBodyTooLarge
		case len(x.body) > maxKept && !hasTurn:
			if err := s.waitForTurn(x); err != nil {
				return err
			}
			hasTurn = true
		}
	}
}

// waitForTurn waits until the rest of a large body may be read. Addresses take turns: see package fairqueue.
func (s *Server) waitForTurn(x *exchange) (err error) {
	ctx, cancel := context.WithTimeout(s.ctx, s.http.ReadTimeout)
	defer cancel()
	if x.bodyTurn, err = s.bodies.Wait(ctx, x.peer, 1); err != nil {
		return os.ErrDeadlineExceeded // Server.refuse turns this into a 408
	}
	return nil
}
