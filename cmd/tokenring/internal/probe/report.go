package probe

import (
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
)

// A Verdict is the outcome of a probe.
type Verdict string

// The verdicts.
const (
	Limited    Verdict = "limited"
	Unknown    Verdict = "unknown"
	NotLimited Verdict = "not_limited"
	Evadable   Verdict = "evadable"
)

// Failed reports whether a client can exceed the limit.
func (v Verdict) Failed() bool { return v == NotLimited || v == Evadable }

// A Report is the result of a probe. Its only text from the site are names of limits, which are safe to print.
type Report struct {
	Verdict  Verdict     `json:"verdict"`
	Requests int         `json:"requests"`
	Statuses map[int]int `json:"statuses"` // the number of responses by HTTP status
	Limits   []Limit     `json:"limits"`
	Findings []Finding   `json:"findings"`
}

// A Finding is something that the responses show.
type Finding struct {
	Code    string   `json:"code"`
	Text    string   `json:"text"`
	Causes  []string `json:"causes,omitempty"` // the likely ones, each with its remedy
	verdict Verdict
}

func verdictOf(found []Finding) Verdict {
	for _, v := range []Verdict{Evadable, NotLimited, Unknown} {
		if slices.ContainsFunc(found, func(f Finding) bool { return f.verdict == v }) {
			return v
		}
	}
	return Limited
}

func (p *probe) report() Report {
	found := slices.CompactFunc(p.judge(), func(a, b Finding) bool { return a.Text == b.Text })
	switch verdict := verdictOf(found); {
	case verdict == NotLimited && p.responses.any(response.isCached):
		found = cache.found()
	case verdict == Limited && p.lacksDenial():
		found = append(found, notExhausted.found(p.sent)...)
	case verdict == Limited:
		found = append(found, forgeriesIgnored.found()...)
	}
	limits := p.responses.of(nil).limits()
	for i := range limits {
		limits[i].Name = p.safeName(limits[i].Name)
	}
	statuses := map[int]int{}
	for _, r := range p.responses {
		statuses[r.status]++
	}
	return Report{verdictOf(found), p.sent, statuses, limits, found}
}

// describe names a limit in a sentence.
func (p *probe) describe(l Limit) string {
	text := "a limit"
	if name := p.safeName(l.Name); name != "" {
		text = fmt.Sprintf("the limit %q", name)
	}
	switch {
	case l.Concurrent:
		return fmt.Sprintf("%s (%d at a time)", text, l.Capacity)
	case l.Capacity > 0:
		return fmt.Sprintf("%s (%d tokens)", text, l.Capacity)
	}
	return text
}

var (
	limitName = regexp.MustCompile(`^[\w.:-]{1,64}$`)
	word      = regexp.MustCompile(`[\w.-]{3,}`)
)

// safeName returns a limit's name from a response if it is safe to print. It returns "" if the name is malformed, or echoes a part
// of the request that may be a credential.
func (c *Config) safeName(name string) string {
	private := []string{c.URL.User.String(), c.Body}
	for _, values := range []http.Header{c.givenHeader(), c.Forge, http.Header(c.URL.Query())} {
		for _, v := range values {
			private = append(private, v...)
		}
	}
	const telling = 8 // bytes; a shorter name, such as "api", may occur inside a credential by chance
	repeats := func(secret string) bool {
		return strings.Contains(name, secret) || len(name) >= telling && strings.Contains(secret, name)
	}
	if !limitName.MatchString(name) || slices.ContainsFunc(word.FindAllString(strings.Join(private, " "), -1), repeats) {
		return ""
	}
	return name
}
