package envoy

import (
	"fmt"
	"net/url"
	"strings"
	"unicode/utf8"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/transport/envoy/rules"
)

// appendKey appends the key of a descriptor: the domain, and each entry behind a space. Entries with a pattern share
// their tokens. What is longer than a key may be counts by its SHA-256.
func appendKey(to []byte, domain string, entries []rules.Entry, patterns []string) []byte {
	to = escape(to, domain)
	for i, e := range entries {
		if patterns != nil && patterns[i] != "" {
			e.Value = patterns[i]
		}
		to = escape(append(to, ' '), e.Key)
		to = escape(append(to, '='), e.Value)
	}
	if len(to) > bucket.MaxKeyBytes {
		return append(to[:0], bucket.KeyOf(string(to))...)
	}
	return to
}

// escape appends a part of a key, in which the characters between parts are written as %20 and %3D. So other parts
// make another key. Bytes that are not UTF-8 are written in the same way, since keys are text.
func escape(to []byte, part string) []byte {
	plain := 0 // where the bytes begin that are yet to be appended
	for i := 0; i < len(part); {
		size := 1
		if part[i] >= utf8.RuneSelf {
			_, size = utf8.DecodeRuneInString(part[i:])
		}
		b := part[i]
		invalidUTF8 := b >= utf8.RuneSelf && size == 1
		if b == '%' || b == ' ' || b == '=' || invalidUTF8 {
			to, plain = fmt.Appendf(append(to, part[plain:i]...), "%%%02X", b), i+1
		}
		i += size
	}
	return append(to, part[plain:]...)
}

// parseKey reads a key as appendKey writes it.
func parseKey(key string) (domain string, entries []rules.Entry) {
	unescape := func(part string) string {
		if plain, err := url.PathUnescape(part); err == nil {
			return plain
		}
		return part // an operator has typed a % as it is
	}
	parts := strings.Split(key, " ")
	for _, entry := range parts[1:] {
		name, value, _ := strings.Cut(entry, "=")
		entries = append(entries, rules.Entry{Key: unescape(name), Value: unescape(value)})
	}
	return unescape(parts[0]), entries
}
