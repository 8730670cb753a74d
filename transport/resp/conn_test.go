package resp

import (
	"context"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/test/support/redistest"
)

// What is no command gets an error at once, behind the answers before it, and ends the connection.
func TestGarbage(t *testing.T) {
	for sent, want := range map[string]string{
		"*x\r\n":                          "invalid multibulk length",
		"*1025\r\n":                       "at most 1024 words",
		strings.Repeat("a ", 1025) + "\n": "at most 1024 words",
		"*1\r\n:1\r\n":                    "expected '$'",
		"*1\r\n$-1\r\n":                   "invalid bulk length",
		"*1\r\n$999999999\r\n":            "at most 65536 bytes",
		"*1\r\n$1\r\nabc\r\n":             "invalid bulk length",
		strings.Repeat("a", maxCommand):   "at most 65536 bytes",
		"ECHO \"a\n":                      "unbalanced quotes",
		"\x16\x03\x01":                    "--tls-cert",
		"POST / HTTP/1.1\r\n\r\nDEL a\n":  "--http",
	} {
		simulate(t, nil, func(t *testing.T, r *rig) {
			w := r.dial(trusted)
			w.Send("TTL a\n" + sent)
			before, got, end := w.Next(), w.Next(), w.Next()
			if before != "-2" || !strings.HasPrefix(got, "-ERR Protocol error: ") || !strings.Contains(got, want) || end != "EOF" {
				t.Errorf("%.30q: got %s, %s and %s, want an error with %q", sent, before, got, end, want)
			}
		})
	}
}

func TestInlineCommands(t *testing.T) {
	for line, want := range map[string]string{
		" a\tb  c\r": `["a" "b" "c"]`, `"a b" '' x"y z"`: `["a b" "" "xy z"]`, `"\x41\n\"\xZZ" 'a\n\''`: `["A\n\"xZZ" "a\\n'"]`, "": "[]",
	} {
		if got, n, err := parse([]byte(line+"\nnext"), nil); fmt.Sprintf("%q", got) != want || n != len(line)+1 || err != nil {
			t.Errorf("%s: got %q of %d bytes, %v, want %s", line, got, n, err, want)
		}
	}
}

// A command is read in the same way wherever the network cuts it.
func FuzzParse(f *testing.F) {
	for _, seed := range []string{redistest.Encode("CL.THROTTLE k 1 1 1", "PING"), "a \"b\\x41\" 'c'\r\n", "*0\r\n", "*-1\r\n"} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		whole, length, _ := parse(data, nil)
		for cut := range min(length, 200) {
			if _, n, err := parse(data[:cut], nil); n != 0 || err != nil {
				t.Fatalf("the first %d of %d bytes are a command of %d, %v", cut, length, n, err)
			}
		}
		if alone, n, err := parse(data[:length], nil); n != length || err != nil || fmt.Sprint(alone) != fmt.Sprint(whole) {
			t.Fatalf("%q is %q without what follows, %v", whole, alone, err)
		}
	})
}

func TestSlowClients(t *testing.T) {
	drip := func(first, next string) func(*redistest.Wire) {
		return func(w *redistest.Wire) {
			go io.Copy(io.Discard, w)
			for _, err := io.WriteString(w, first); err == nil; _, err = io.WriteString(w, next) {
				time.Sleep(3 * time.Second)
			}
		}
	}
	const forEver = time.Hour
	for name, c := range map[string]struct {
		from  string
		act   func(*redistest.Wire)
		lasts time.Duration
	}{
		"silent":                    {stranger, func(*redistest.Wire) {}, readTimeout},
		"idle":                      {stranger, func(w *redistest.Wire) { w.Do("PING") }, 2 * time.Minute},
		"silent and trusted":        {trusted, func(*redistest.Wire) {}, forEver},
		"byte by byte":              {trusted, drip("ECHO ", "x"), readTimeout},
		"byte by byte, later":       {trusted, func(w *redistest.Wire) { time.Sleep(25 * time.Second); drip("E", "x")(w) }, 35 * time.Second},
		"always within a command":   {stranger, drip("PI", "NG\nPI"), forEver},
		"does not read its answers": {trusted, func(w *redistest.Wire) { w.Send("PING\n") }, writeTimeout},
	} {
		simulate(t, nil, func(t *testing.T, r *rig) {
			w, begin, acted := r.dial(c.from), time.Now(), make(chan struct{})
			defer time.AfterFunc(forEver, func() { w.Close() }).Stop()
			go func() { c.act(w); close(acted) }()
			if r.running.Wait(); time.Since(begin) != c.lasts {
				t.Errorf("%s: the connection lasted %v, want %v", name, time.Since(begin), c.lasts)
			}
			<-acted
		})
	}
}

// Close ends idle connections after lastCommand, lets others read their answers, and waits no longer than it may.
func TestClose(t *testing.T) {
	simulate(t, nil, func(t *testing.T, r *rig) {
		idle, busy, stuck := r.dial(trusted), r.dial(trusted), r.dial(trusted)
		busy.Send("PING\n")
		stuck.Send("PING\n")
		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		begin, closed := time.Now(), make(chan error)
		go func() { closed <- r.Close(ctx) }()
		if got := idle.Next() + busy.Next() + busy.Next(); got != "EOF+PONGEOF" || time.Since(begin) != lastCommand {
			t.Errorf("got %s after %v", got, time.Since(begin))
		}
		if err := <-closed; err == nil || time.Since(begin) != time.Second {
			t.Errorf("Close returned %v after %v", err, time.Since(begin))
		}
	})
}
