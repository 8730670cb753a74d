package limits

import (
	"encoding/json"
	"fmt"
	"slices"

	"github.com/cespare/xxhash/v2"
)

// Entry.Earlier lists the terms that limits files have had for an ID. By it a reload tells a file that is restored or
// rolled back from one that is edited. The list travels and is journaled with the entry, so nodes that join or restart
// know it without having seen those files.

const (
	mostEarlier      = 8 // fingerprints in it
	fingerprintBytes = 8
)

func (t *Terms) sum() uint32 {
	text, _ := json.Marshal(t) // cannot fail for this type
	return uint32(xxhash.Sum64(text))
}

func (t *Terms) fingerprint() string { return fmt.Sprintf("%0*x", fingerprintBytes, t.sum()) }

// lists reports whether a value of Entry.Earlier has these terms.
func lists(earlier string, t *Terms) bool {
	if earlier == "" {
		return false
	}
	fingerprint := t.fingerprint()
	for part := range slices.Chunk([]byte(earlier), fingerprintBytes) {
		if string(part) == fingerprint {
			return true
		}
	}
	return false
}

// withFileTerms adds the terms of an entry to a value of Entry.Earlier if a file has defined them. The entry may be nil.
func withFileTerms(earlier string, e *Entry) string {
	if e == nil || e.Origin != FromFile || e.Deleted || lists(earlier, &e.Terms) {
		return earlier
	}
	earlier += e.fingerprint()
	return earlier[max(0, len(earlier)-mostEarlier*fingerprintBytes):]
}

// history returns Entry.Earlier for an edit that replaces e, which may be nil.
func (e *Entry) history() string {
	if e == nil {
		return ""
	}
	return withFileTerms(e.Earlier, e)
}

// historyOf returns Entry.Earlier for a command that sets this ID.
func (s *Set) historyOf(id ID) string {
	if l := s.limits[id.Limit]; l != nil && id.Key != "" {
		if newestFirst := l.aliasesOf(id.Key); newestFirst != nil {
			id.Key = newestFirst[0]
		}
	}
	return s.written(id).history()
}
