package redisstore

import (
	"bytes"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/test/support/alloc"
)

// answering returns a connection to a fake server. The server answers a script with the given bytes and then
// closes the connection. To all other commands it answers with an error.
func answering(reply []byte) net.Conn {
	client, server := net.Pipe()
	go func() {
		defer server.Close()
		request := make([]byte, 16<<10)
		for {
			n, err := server.Read(request)
			if err != nil {
				return
			}
			if bytes.Contains(request[:n], []byte("evalsha")) {
				_, _ = server.Write(reply) // fails if the client has closed the connection
				return
			}
			if _, err := server.Write([]byte("-ERR unknown command\r\n")); err != nil {
				return
			}
		}
	}()
	return client
}

// Whatever a server answers, a check ends with a valid decision or an error, and memory stays bounded.
func FuzzReply(f *testing.F) {
	decided := func(values ...int64) []byte {
		reply := fmt.Appendf(nil, "*%d\r\n", len(values))
		for _, v := range values {
			reply = fmt.Appendf(reply, ":%d\r\n", v)
		}
		return reply
	}
	for _, reply := range [][]byte{
		decided(1, 20, 19, 0, 600_000), decided(0, 20, 0, -1, -1), decided(1, 20, 21, 0, 0),
		decided(0, 20, 0, 1<<62, 0), decided(1, 2, 3), nil,
		[]byte("-NOSCRIPT No matching script.\r\n"), []byte("-MOVED 3999 127.0.0.1:6381\r\n"),
		[]byte("-ASK 1 :6381\r\n"), []byte("-LOADING Redis is loading\r\n"),
		[]byte("*5\r\n$1\r\n1\r\n$2\r\n20\r\n+19\r\n:0\r\n:1\r\n"), []byte("$-1\r\n"), []byte("*-1\r\n"),
		[]byte("*9223372036854775807\r\n"), []byte("$2000000000\r\n"),
		[]byte("%9999999999\r\n"), []byte("%4611686018427387904\r\n"), []byte(strings.Repeat("*100000\r\n", 9)),
		[]byte("*6\r\n:1\r\n:1\r\n:0\r\n:0\r\n:9\r\n*3\r\n:5\r\n:0\r\n:7\r\n"), decided(7),
		[]byte("*6\r\n:1\r\n:1\r\n:0\r\n:0\r\n:9\r\n*3\r\n:-5\r\n:1\r\n:7\r\n"),
		[]byte("HTTP/1.1 400 Bad Request\r\n\r\n"),
	} {
		f.Add(reply)
	}
	l := limit(f, 100, time.Minute, 20)
	f.Fuzz(func(t *testing.T, reply []byte) {
		// The result must not depend on how a reply is divided into packets.
		pieces, whole := &checkedConn{}, true
		for i := range reply {
			whole = whole && pieces.follow(reply[i:i+1])
		}
		if (&checkedConn{}).follow(reply) != whole {
			t.Errorf("%q is within the bounds: %v if it comes byte by byte", reply, whole)
		}
		s, err := New(Config{URL: "redis://127.0.0.1:1", Timeout: testTimeout})
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close(t.Context())
		sv := s.router.(*shards).servers[0]
		var out [1]bucket.Outcome
		alloc.Within(t, 64*len(reply)+16<<20, "a reply", func() {
			client := sv.address.connOver(answering(reply))
			defer client.close()
			take := bucket.Take{Name: "api", Key: "k", Limit: l, Cost: 1}
			args, err := s.scriptArgs(&take, time.Now())
			if err != nil {
				t.Fatal(err)
			}
			j := &job{call: &call{store: s, ctx: t.Context(), out: out[:], open: 1, done: make(chan struct{})}, key: storeKey(&take), take: take, args: args}
			unknown, _ := sv.ask(client, []*job{j})
			finishAll(unknown, errOpen)
			redirections{}.add(j, sv, out[0].Err)
			<-j.call.done
		})
		if d := out[0].Decision; out[0].Err == nil && (d.Remaining < 0 || d.Remaining > d.Burst ||
			d.RetryAfter < bucket.Never || d.ResetAfter < bucket.Never || d.Wait < 0 || d.LockedFor < 0) {
			t.Errorf("%q is decision %+v", reply, d)
		}
	})
}

// A URL that is accepted names at least one server. No error contains a password.
func FuzzURL(f *testing.F) {
	for _, url := range []string{
		"redis://host", "redis://user:s3cret@[::1]:7000/15", "unix:///run/redis.sock?db=2", "redis://a, rediss://b:1,redis://a/1",
		"redis+cluster://u:s3cret@a:7000,b", "redis://u:s3cret@a:b", "redis://:s3cret",
	} {
		f.Add(url)
	}
	f.Fuzz(func(t *testing.T, url string) {
		got, err := parseURL(url)
		switch {
		case err != nil:
			if strings.Contains(url, "s3cret@") && strings.Contains(err.Error(), "s3cret") {
				t.Errorf("%q: the error tells the password: %v", url, err)
			}
		case got.cluster != nil:
			if len(got.servers) > 0 || len(got.cluster.hosts) == 0 {
				t.Errorf("%q is read as %+v", url, got)
			}
		default:
			names := map[string]bool{}
			for _, a := range got.servers {
				names[a.name()] = true
				if a.network == "tcp" {
					if _, _, err := net.SplitHostPort(a.addr); err != nil {
						t.Errorf("%q has the address %q: %v", url, a.addr, err)
					}
				}
			}
			if len(names) == 0 || len(names) != len(got.servers) {
				t.Errorf("%q is read as %+v", url, got)
			}
		}
	})
}
