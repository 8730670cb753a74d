package main

import (
	"cmp"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/net/http/httpguts"

	"github.com/tokenring/tokenring/cmd/tokenring/internal/probe"
)

// maxProbeRequests bounds --max-requests. More would not fit into probe.Timeout.
const maxProbeRequests = 10_000

type probeFlags struct {
	method, body, format string
	headers, forged      []string
	exhaust              bool
	maxRequests          int
}

func newProbe() *cobra.Command {
	var f probeFlags
	c := &cobra.Command{
		Use:   "probe URL",
		Short: "Test whether a site is really rate limited",
		Long: `Send up to 20 requests to your site, as a client would, and read their rate
limit headers. The command says whether they were checked, whether they shared
one bucket, and whether a forged address or plan header gets another one.

It needs no access to the cluster, calls only this URL, and follows no redirect.
The requests use real tokens: they are billed, and can lock your key out.
For a site with a private CA, set SSL_CERT_FILE.`,
		Example: `  tokenring probe https://shop.example/api/search
  tokenring probe https://shop.example/orders -X POST -H X-Api-Key:abc
  tokenring probe https://shop.example/ --exhaust --max-requests 500`,
		Annotations: exits("0 limited, 2 not limited or evadable, 1 no verdict or error"),
		Args:        exactArguments,
		RunE: func(c *cobra.Command, args []string) error {
			config, err := f.config(args[0], c.Flags().Changed("max-requests"))
			if err != nil {
				return err
			}
			return showProbe(c, f.format, probe.Run(c.Context(), config))
		},
	}
	flags := c.Flags()
	flags.StringArrayVarP(&f.headers, "header", "H", nil, "`header` of every request, as 'Name: value'; can be repeated")
	flags.StringVarP(&f.method, "method", "X", "", "HTTP `method`; by default GET, or POST with --body")
	flags.StringVarP(&f.body, "body", "d", "", "`text` to send as the request body; sent as a form unless --header sets a Content-Type")
	flags.StringArrayVar(&f.forged, "forge", nil, "`header` that a client might forge to evade the limit, such as 'X-Plan: gold'; replaces the plan headers that probe guesses; can be repeated")
	flags.BoolVar(&f.exhaust, "exhaust", false, "continue until a request is denied; finds shadow mode, and needs no rate limit headers")
	addNumber(flags, &f.maxRequests, "max-requests", 200, "largest `number` of requests with --exhaust")
	addOutput(c, &f.format)
	return c
}

// config checks the arguments. Its errors quote no argument, since any may be a credential.
func (f *probeFlags) config(site string, hasMax bool) (c probe.Config, err error) {
	method := http.MethodGet
	if f.body != "" {
		method = http.MethodPost
	}
	c = probe.Config{Method: cmp.Or(strings.ToUpper(f.method), method), Body: f.body, Exhaust: f.exhaust, MaxRequests: f.maxRequests}
	switch {
	case !httpguts.ValidHeaderFieldName(c.Method) || c.Method == http.MethodConnect:
		return c, errors.New("-X: expected a method such as GET or POST")
	case f.maxRequests < 1 || f.maxRequests > maxProbeRequests:
		return c, fmt.Errorf("--max-requests is %d: expected 1 to %d", f.maxRequests, maxProbeRequests)
	case hasMax && !f.exhaust && f.maxRequests > probe.FewRequests:
		return c, fmt.Errorf("--max-requests above %d needs --exhaust", probe.FewRequests)
	case !f.exhaust:
		c.MaxRequests = min(f.maxRequests, probe.FewRequests)
	}
	c.RootCAs, err = siteCAs()
	if err != nil {
		return c, err
	}
	c.URL, err = parseSite(site)
	if err != nil {
		return c, fmt.Errorf("the URL %w: expected one such as https://shop.example/api/search", err)
	}
	c.Header, err = parseHeaders("-H", f.headers)
	if err != nil {
		return c, err
	}
	c.Forge, err = parseHeaders("--forge", f.forged)
	return c, err
}

func parseSite(text string) (*url.URL, error) {
	text = strings.TrimSpace(text)
	scheme, _, _ := strings.Cut(strings.ToLower(text), "://")
	u, err := url.Parse(text)
	switch {
	case scheme != "http" && scheme != "https":
		return nil, errors.New("does not begin with http:// or https://")
	case strings.Contains(text, " "):
		return nil, errors.New("has a space, which is written %20")
	case err != nil:
		return nil, errors.New("has an invalid host, port or character")
	case u.Hostname() == "":
		return nil, errors.New("has no host")
	}
	if port, err := strconv.ParseUint(u.Port(), 10, 16); u.Port() != "" && (err != nil || port == 0) {
		return nil, errors.New("has a port outside 1 to 65535")
	}
	return u, nil
}

func parseHeaders(flag string, lines []string) (http.Header, error) {
	h := http.Header{}
	for i, line := range lines {
		name, value, found := strings.Cut(line, ":")
		name, value = strings.TrimSpace(name), strings.TrimSpace(value)
		if !found || !httpguts.ValidHeaderFieldName(name) || !httpguts.ValidHeaderFieldValue(value) {
			return nil, fmt.Errorf("header %d of %s is invalid: expected 'Name: value' on one line", i+1, flag)
		}
		h.Add(name, value)
	}
	return h, nil
}

// probeVerdicts has the last line and the exit code of each verdict.
var probeVerdicts = map[probe.Verdict]struct {
	text string
	code int
}{
	probe.Limited:    {"The site is limited.", 0},
	probe.Unknown:    {"No verdict: the probe cannot tell whether the site is limited.", 1},
	probe.NotLimited: {"The site is not limited.", 2},
	probe.Evadable:   {"A client can evade the limit.", 2},
}

func showProbe(c *cobra.Command, format string, r probe.Report) error {
	const notice = "A probe uses real tokens."
	verdict := probeVerdicts[r.Verdict]
	var text strings.Builder
	fmt.Fprintf(&text, "Requests: %d sent", r.Requests)
	for _, status := range slices.Sorted(maps.Keys(r.Statuses)) {
		fmt.Fprintf(&text, ", %d got %d", r.Statuses[status], status)
	}
	fmt.Fprintf(&text, ". %s\n\n", notice)
	for _, f := range r.Findings {
		text.WriteString(paragraph("", f.Text))
		if len(f.Causes) > 1 {
			text.WriteString("Likely causes:\n")
		}
		for _, cause := range f.Causes {
			text.WriteString(paragraph("  - ", cause))
		}
	}
	fmt.Fprintf(&text, "\n%s\n", verdict.text)
	body, _ := json.Marshal(struct { // cannot fail for this type
		probe.Report
		Notice string `json:"notice"`
	}{r, notice})
	if err := show(c, format, body, text.String()); err != nil || verdict.code == 0 {
		return err
	}
	return &exitError{code: verdict.code}
}

// siteCAs returns the system's CAs with those in SSL_CERT_FILE, which Go itself ignores on macOS. Without the variable it returns nil.
func siteCAs() (*x509.CertPool, error) {
	path := os.Getenv("SSL_CERT_FILE")
	if path == "" {
		return nil, nil
	}
	pool, err := x509.SystemCertPool()
	if pem, unread := os.ReadFile(path); err == nil && unread == nil { // as on Linux, a stale variable only adds nothing
		pool.AppendCertsFromPEM(pem)
	}
	return pool, err
}
