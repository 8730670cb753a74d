package grpcapi

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	tokenringv1 "github.com/tokenring/tokenring/proto/tokenring/v1"
	"github.com/tokenring/tokenring/transport/request"
)

// If a client does not read its answers, the server stops reading its checks, so that the client cannot fill
// the memory. Then the server ends the stream.
func TestStreamThatIsNotRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const sendTimeout = time.Second
		conn := startInMemory(t, Config{Limiter: newLimiter(), SendTimeout: sendTimeout})
		stream := openStream(t, within(t), conn)
		full := &tokenringv1.CheckBatchRequest{Checks: make([]*tokenringv1.CheckRequest, request.MaxChecks)}
		for i := range full.Checks {
			full.Checks[i] = &tokenringv1.CheckRequest{Id: uint64(i + 1)}
		}
		// Sending blocks while the server does not read, and fails when the stream has ended.
		var sending sync.WaitGroup
		sent := 0
		sending.Go(func() {
			for ; sent < 10_000; sent++ {
				if stream.SendMsg(full) != nil {
					return
				}
			}
		})
		time.Sleep(sendTimeout) // the clock advances only after all buffers have filled
		synctest.Wait()
		var err error
		read := 0
		for ; err == nil; read++ {
			_, err = stream.Recv()
		}
		sending.Wait()
		if status.Code(err) != codes.ResourceExhausted {
			t.Errorf("the stream ended with %v, want ResourceExhausted", err)
		}
		t.Logf("%d messages were sent and %d answered before the stream ended", sent, read)
		// The buffers of the connection hold some answers and some messages that were not read yet.
		if read > 100 || sent > 1000 {
			t.Errorf("%d messages sent and %d answered: the server read on", sent, read)
		}
	})
}
