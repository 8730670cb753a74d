package envoy

import (
	"fmt"
	"net/url"
	"strings"
	"unicode/utf8"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/transport/envoy/rules"
)

// appendKey appends the key of a descriptor, such as "shop user=ann": the domain, then the entries. An entry's pattern
// replaces its value, so all matching values share a bucket. A key that is too long is replaced with its SHA-256.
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

// escape appends a part of a key. It percent-encodes the separators and %, so that different descriptors get different
// keys. It also encodes invalid UTF-8, since keys are text.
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
		return part // an operator has typed an unescaped %
	}
	parts := strings.Split(key, " ")
	for _, entry := range parts[1:] {
		name, value, _ := strings.Cut(entry, "=")
		entries = append(entries, rules.Entry{Key: unescape(name), Value: unescape(value)})
	}
	return unescape(parts[0]), entries
}
