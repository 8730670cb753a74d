package limits

import (
	"cmp"
	"net/textproto"
	"regexp"
	"slices"
	"strings"

	"github.com/tokenring/tokenring/bucket"
)

// Key returns the key under which a bucket of the rule is forwarded, stored and shown. It is idempotent, so
// commands and trusted callers may name a secret key by its digest. IP addresses and networks are no credentials
// and stay readable, so that overrides for networks apply to clients without the header.
func (r *Rule) Key(key string) string {
	if r.Identify == "" && !r.Secret {
		return key
	}
	return storedKey(r.Identify, r.Secret, key)
}

func storedKey(header string, secret bool, key string) string {
	key = CanonicalValue(header, key)
	if !secret || bucket.IsDigest(key) {
		return key
	}
	if _, isAddress := addressesOf(key); isAddress {
		return key
	}
	return bucket.Digest(key)
}

// schemes has the usual spellings of authentication schemes, so that buckets of earlier releases keep their keys.
// Any other scheme is capitalized like a header name.
var schemes = []string{"Bearer", "Basic", "ApiKey", "OAuth", "DPoP", "JWT", "HMAC", "NTLM", "SSWS", "AWS", "AWS4-HMAC-SHA256"}

// hasSchemes reports whether the values of a header begin with an authentication scheme.
func hasSchemes(header string) bool {
	return header == "Authorization" || header == "Proxy-Authorization"
}

const blanks = " \t"

// CanonicalValue returns one spelling for all equivalent values of a header with this canonical name. In
// Authorization, the scheme is case-insensitive and any number of spaces may follow it.
func CanonicalValue(header, value string) string {
	if !hasSchemes(header) {
		return value
	}
	value = cmp.Or(strings.Trim(value, blanks), value)
	end := strings.IndexAny(value, blanks)
	if end <= 0 {
		return value
	}
	scheme, rest := value[:end], strings.TrimLeft(value[end:], blanks)
	if at := slices.IndexFunc(schemes, func(s string) bool { return strings.EqualFold(s, scheme) }); at >= 0 {
		scheme = schemes[at]
	} else {
		scheme = textproto.CanonicalMIMEHeaderKey(scheme)
	}
	if scheme == value[:end] && value[end:len(value)-len(rest)] == " " {
		return value
	}
	return scheme + " " + rest
}

var credentialHeader = regexp.MustCompile(`(?i)authorization|(^|-)auth$|(api|access|app|auth|subscription)[-_]?key|token|secret|password|cookie|session|jwt`)

// secretAdvice returns a warning if the keys of a limit are probably readable credentials, or "".
func (t *Terms) secretAdvice() string {
	if t.Secret || !credentialHeader.MatchString(t.Identify) {
		return ""
	}
	return t.Identify + " usually holds a credential, which operators can then read in top, leases and stored state: add secret: true"
}

var misplaced = regexp.MustCompile(`^".* (is not a (mapping|field|list):)`)

// redact removes quoted input from the faults from this position on, where it may be a misplaced credential.
func (p *parser) redact(from int) {
	for i := from; i < len(p.faults); i++ {
		p.faults[i].Message = misplaced.ReplaceAllString(p.faults[i].Message, "the text here $1")
	}
}
