package client

import (
	"context"
	"net/http"
	"strconv"
	"time"
)

// RoundTripperConfig says how [Client.RoundTripper] paces the requests of an http.Client. With the zero value, each request
// waits for a token of the limit called default, and the key is the host of its URL.
type RoundTripperConfig struct {
	// Limit is the name of a rate limit. The default is the limit called default.
	Limit string
	// Key is the key for all requests, such as your account with a vendor. The default is the host of the request's URL,
	// with the port if that has one.
	Key string
	// Choose, if not nil, may change the check for a request, such as its key, cost and MaxWait, or set Limits and Costs
	// to wait for several limits. It must not change the request. If it returns false, the request is sent without a check.
	Choose func(r *http.Request, c *Check) bool
	// Base sends the requests. The default is http.DefaultTransport.
	Base http.RoundTripper
}

// RoundTripper returns a transport that calls [Client.WaitCheck] before it sends a request, also for each redirect. The wait
// counts towards the deadline of the request's context and the Timeout of the http.Client. If the wait fails, the request is
// not sent, and the caller gets the error of WaitCheck.
//
// If the response has the status 429 and a limit of the check has a max_pause, the transport pauses the key: see
// [Client.Pause]. The length is that in the header retry-after-ms, or else in Retry-After, as seconds or as a date. If neither
// is usable, it is one second. A 503 pauses the key too, but only with a usable header. The response is then returned
// unchanged, and the request is not sent again. A pause that fails is logged. While no node responds, the transport assumes
// that the limit has a max_pause.
func (c *Client) RoundTripper(config RoundTripperConfig) http.RoundTripper {
	return &roundTripper{c, config}
}

type roundTripper struct {
	client *Client
	config RoundTripperConfig
}

func (t *roundTripper) RoundTrip(r *http.Request) (*http.Response, error) {
	check := Check{Limit: t.config.Limit, Key: t.config.Key}
	if check.Key == "" && r.URL != nil {
		check.Key = r.URL.Host
	}
	if t.config.Choose != nil && !t.config.Choose(r, &check) {
		return t.base().RoundTrip(r)
	}
	a, err := t.client.WaitCheck(r.Context(), check)
	defer t.client.keep(&check, &a)() // releases the slot if an older node has accepted a concurrency limit here
	if err != nil {
		if r.Body != nil {
			_ = r.Body.Close() // the error of the wait is more useful
		}
		return nil, err
	}
	response, err := t.base().RoundTrip(r)
	if mayPause := a.canPause || a.Node == ""; err == nil && mayPause {
		t.pause(r.Context(), check, pauseAfter(response))
	}
	return response, err
}

// pause pauses the key of a check. It waits for the node, so that the caller's next request finds the pause. If ctx ends first,
// the pause is still sent, since other callers need it.
func (t *roundTripper) pause(ctx context.Context, check Check, d time.Duration) {
	if d == 0 {
		return
	}
	check = check.clone()
	check.Look, check.Pause = true, d
	done := make(chan struct{})
	go func() { // ends within Config.Timeout
		defer close(done)
		if _, err := t.client.Check(context.WithoutCancel(ctx), check); err != nil && t.client.mayComplain() {
			t.client.log.Warn("the key was not paused after a 429 or 503", "error", err)
		}
	}()
	select {
	case <-done:
	case <-ctx.Done():
	}
}

const (
	// defaultPause is the pause after a 429 that does not say when to retry.
	defaultPause = time.Second
	// absurdPause is the shortest retry time that counts as a mistake, such as a Unix time in place of seconds.
	absurdPause = 366 * 24 * time.Hour
)

// pauseAfter returns the pause that a response calls for, or 0.
func pauseAfter(r *http.Response) time.Duration {
	switch r.StatusCode {
	case http.StatusTooManyRequests:
		return retryAfter(r.Header, defaultPause)
	case http.StatusServiceUnavailable: // a 503 without a retry time causes no pause: only one server may have failed
		return retryAfter(r.Header, 0)
	}
	return 0
}

// retryAfter returns how long some headers ask callers to wait, or the fallback if they do not say.
func retryAfter(h http.Header, fallback time.Duration) time.Duration {
	if d, ok := parseDelay(h.Get("Retry-After-Ms"), time.Millisecond); ok {
		return d
	}
	if d, ok := parseDelay(h.Get("Retry-After"), time.Second); ok {
		return d
	}
	date, err := http.ParseTime(h.Get("Retry-After"))
	if err != nil {
		return fallback
	}
	now, err := http.ParseTime(h.Get("Date")) // the vendor's clock may differ from ours
	if err != nil {
		now = time.Now()
	}
	if d := date.Sub(now); d > 0 && d < absurdPause {
		return d
	}
	return fallback
}

// parseDelay parses a number of units, which may have a fraction.
func parseDelay(text string, unit time.Duration) (d time.Duration, ok bool) {
	n, err := strconv.ParseFloat(text, 64)
	if plausible := n >= 0 && n < float64(absurdPause/unit); err != nil || !plausible { // NaN is not plausible
		return 0, false
	}
	return time.Duration(n * float64(unit)), true
}

// CloseIdleConnections is called by the method of http.Client with this name.
func (t *roundTripper) CloseIdleConnections() {
	(&http.Client{Transport: t.base()}).CloseIdleConnections()
}

func (t *roundTripper) base() http.RoundTripper {
	if t.config.Base == nil {
		return http.DefaultTransport
	}
	return t.config.Base
}
