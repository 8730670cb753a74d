package limits

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"unicode/utf8"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/input"
)

// An ID names a limit, or its override for one key.
type ID struct {
	Limit string `json:"limit"`
	Key   string `json:"key,omitempty"` // "" for the limit itself
}

// Terms are the settings of a limit or an override, as its author wrote them. They can be compared with ==.
// Booleans are paired to save padding. Nodes of all releases hash the JSON, so fields that occur together keep their order.
type Terms struct {
	Deleted   bool   `json:"deleted,omitempty"`   // the limit or override was deleted; all other fields are empty
	Unlimited bool   `json:"unlimited,omitempty"` // every check is allowed
	Rate      string `json:"rate,omitempty"`      // see ParseRate; "" if unlimited or if the burst is 0
	Burst     int64  `json:"burst,omitempty"`     // tokens

	// In place of rate and burst:
	Quota      string `json:"quota,omitempty" since:"4"`      // such as 10000/day
	Concurrent int64  `json:"concurrent,omitempty" since:"4"` // checks at the same time
	Window     string `json:"window,omitempty" since:"5"`     // such as 5/15m

	// The fields below are for limits only, not for overrides.

	OnFailure string `json:"on_failure,omitempty"` // "" for the policy of the node that is asked
	Identify  string `json:"identify,omitempty"`   // canonical name of the header that tells clients apart; "" for their IP
	Shadow    bool   `json:"shadow,omitempty"`
	Secret    bool   `json:"secret,omitempty" since:"5"`   // keys are credentials, and are replaced with digests
	Timezone  string `json:"timezone,omitempty" since:"4"` // of a quota; "" for UTC
	Hold      string `json:"hold,omitempty" since:"4"`     // of a concurrent limit, such as 10m; "" for a minute

	Extras Extras `json:"extras,omitzero" since:"5"` // of limits and overrides
}

// builtIn is the limit default, unless a file or a command defines it.
var builtIn = Terms{Rate: "1/s", Burst: 10}

// Origins of entries.
const (
	FromNobody  = "built-in"
	FromFile    = "file"
	FromCommand = "command"
)

// An Entry is a limit or an override, and where it comes from. A deleted one is kept as an Entry too.
type Entry struct {
	ID
	Terms
	// Version decides between two entries with the same ID: the higher one counts. It is 0 for entries that a
	// node has read from its own file at its start.
	Version uint64 `json:"version,omitempty"`
	Origin  string `json:"origin,omitempty"`
	Node    string `json:"node,omitempty"` // id of the node that made the edit
	Time    int64  `json:"time,omitempty"` // of the edit, in Unix seconds by RegistryConfig.Now of that node; see Rule.Since
	By      string `json:"by,omitempty"`   // name of the token of who made it, if there was one; only informs
	// Earlier has fingerprints of the terms that limits files had for this ID before, the oldest first.
	Earlier string `json:"earlier,omitempty"`
	// Displaced has the terms of a command that this edit of a file has replaced: see displacedBy.
	Displaced string `json:"displaced,omitempty"`
}

func byID(a, b *Entry) int { return cmp.Or(cmp.Compare(a.Limit, b.Limit), cmp.Compare(a.Key, b.Key)) }

const mostBy = 64 // bytes of Entry.By

// replaces reports whether e counts instead of old. Two nodes may have drawn the same version for edits at
// the same moment. All nodes must then choose the same edit.
func (e *Entry) replaces(old *Entry) bool {
	if e.Version != old.Version || *e == *old { // most entries arrive repeatedly, so they skip the slow comparison
		return e.Version > old.Version
	}
	if e.Deleted != old.Deleted && bucket.IsDigest(e.Key) {
		return old.Deleted // one edit has replaced the override for a digest with one for its key, or the reverse
	}
	return e.text() > old.text()
}

// text returns all fields of an entry as text, to compare and to hash it.
func (e *Entry) text() string {
	text, _ := json.Marshal(e) // cannot fail for this type
	return string(text)
}

// maxVersion is the highest whole number that every JSON reader keeps exactly.
const maxVersion = 1<<53 - 1

// validate checks an edit that another node has sent.
func (e *Entry) validate() error {
	_, err := e.limit(&e.Terms)
	policy := error(nil)
	if e.OnFailure != "" {
		_, policy = ParsePolicy(e.OnFailure)
	}
	switch {
	case !ValidName(e.Limit) || slices.Contains(reserved, e.Limit):
		return fmt.Errorf("%s is not a name: %s", quote(e.Limit), nameAllowed)
	case len(e.Key) > bucket.MaxKeyBytes || !utf8.ValidString(e.Key):
		return fmt.Errorf("an override has no valid key: expected at most %d bytes of UTF-8", bucket.MaxKeyBytes)
	case e.Deleted && e.ID == (ID{Limit: DefaultName}):
		return fmt.Errorf("limit %q cannot be deleted", e.Limit)
	case e.Identify != "" && input.HeaderName(e.Identify) != nil:
		return fmt.Errorf("%s does not identify a client: expected the name of a header", quote(e.Identify))
	case e.Node != "" && !ValidName(e.Node):
		return fmt.Errorf("%s is not the id of a node: %s", quote(e.Node), nameAllowed)
	case len(e.By) > mostBy || !utf8.ValidString(e.By):
		return fmt.Errorf("the name of who made an edit is not valid: expected at most %d bytes of UTF-8", mostBy)
	case len(e.Earlier) > mostEarlier*fingerprintBytes, len(e.Displaced) > mostDisplaced:
		return fmt.Errorf("the list of earlier terms is too long: expected at most %d bytes", mostEarlier*fingerprintBytes)
	case e.Version == 0 || e.Version > maxVersion:
		return fmt.Errorf("version %d is out of range", e.Version)
	}
	return cmp.Or(err, policy, e.validateExtras())
}
