package loadgen

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"strconv"

	"github.com/valyala/fasthttp"
)

// HTTP returns a Config.Open whose callers ask over HTTP. Each has a connection of its own, to one of the
// given addresses in turn.
func HTTP(addrs []string, limit string) func(caller int) (Asker, error) {
	return Secured(addrs, limit, nil, "")
}

// Secured is HTTP with TLS if settings is not nil, and with a token if token is not "".
func Secured(addrs []string, limit string, settings *tls.Config, token string) func(caller int) (Asker, error) {
	scheme := "http://"
	if settings != nil {
		scheme = "https://"
	}
	return func(caller int) (Asker, error) {
		addr := addrs[caller%len(addrs)]
		a := &httpAsker{
			client: fasthttp.HostClient{
				Addr: addr, MaxConns: 1, ReadTimeout: answerTimeout, WriteTimeout: answerTimeout, IsTLS: settings != nil, TLSConfig: settings,
			},
			url:   scheme + addr,
			limit: limit,
		}
		a.request.Header.SetMethod(fasthttp.MethodPost)
		a.request.Header.SetContentType("application/json")
		if token != "" {
			a.request.Header.Set("Authorization", "Bearer "+token)
		}
		return a, nil
	}
}

type httpAsker struct {
	client   fasthttp.HostClient
	request  fasthttp.Request
	response fasthttp.Response
	url      string
	path     string // path of the request that was built last
	limit    string
	body     []byte
}

func (a *httpAsker) Ask(_ context.Context, keys []string, t *Tally) error {
	path := "/v1/check"
	if len(keys) == 1 {
		a.body = a.check(a.body[:0], keys[0])
	} else {
		path = "/v1/checks"
		a.body = append(a.body[:0], `{"checks":[`...)
		for i, key := range keys {
			if i > 0 {
				a.body = append(a.body, ',')
			}
			a.body = a.check(a.body, key)
		}
		a.body = append(a.body, "]}"...)
	}
	if a.path != path {
		a.path = path
		a.request.SetRequestURI(a.url + path)
	}
	a.request.SetBodyRaw(a.body)
	if err := a.client.Do(&a.request, &a.response); err != nil {
		return fmt.Errorf("ask %s over HTTP: %w", a.client.Addr, err)
	}
	return a.count(len(keys), t)
}

func (a *httpAsker) check(into []byte, key string) []byte {
	into = append(into, '{')
	if a.limit != "" {
		into = append(strconv.AppendQuote(append(into, `"limit":`...), a.limit), ',')
	}
	return append(strconv.AppendQuote(append(into, `"key":`...), key), '}')
}

// count tallies a response by searching for substrings, without parsing JSON. A key cannot be mistaken for a field,
// since its quotes would be escaped.
func (a *httpAsker) count(checks int, t *Tally) error {
	status, body := a.response.StatusCode(), a.response.Body()
	switch {
	case checks == 1 && (status == fasthttp.StatusOK || status == fasthttp.StatusTooManyRequests):
		t.Count(status == fasthttp.StatusOK, len(a.response.Header.Peek("X-RateLimit-Degraded")) > 0)
		return nil
	case checks > 1 && status == fasthttp.StatusOK:
		t.Allowed += int64(bytes.Count(body, []byte(`"allowed":true`)))
		t.Denied += int64(bytes.Count(body, []byte(`"allowed":false`)))
		t.Degraded += int64(bytes.Count(body, []byte(`"degraded":true`)))
		if t.Allowed+t.Denied == int64(checks) {
			return nil
		}
	}
	return fmt.Errorf("status %d: %.200s", status, bytes.TrimSpace(body))
}
