package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/valyala/fasthttp"

	"github.com/tokenring/tokenring/transport/loadgen"
)

// openSite spreads the callers over the addresses of a site. If it is checked, each response must have a verdict.
func openSite(checked bool, addrs ...string) func(int) (loadgen.Asker, error) {
	return func(caller int) (loadgen.Asker, error) {
		addr := addrs[caller%len(addrs)]
		v := &visitor{client: fasthttp.HostClient{Addr: addr, MaxConns: 1}, checked: checked}
		v.request.SetRequestURI("http://" + addr)
		return v, nil
	}
}

// A visitor sends requests to a site.
type visitor struct {
	client   fasthttp.HostClient
	request  fasthttp.Request
	response fasthttp.Response
	checked  bool
}

func (v *visitor) Ask(_ context.Context, keys []string, t *loadgen.Tally) error {
	v.request.Header.Set("X-Api-Key", keys[0])
	if err := v.client.Do(&v.request, &v.response); err != nil {
		return fmt.Errorf("call the site: %w", err)
	}
	if v.checked && len(v.response.Header.Peek("X-RateLimit-Limit")) == 0 {
		return errors.New("a request has passed without a verdict")
	}
	t.Count(v.response.StatusCode() == fasthttp.StatusOK, false)
	return nil
}
