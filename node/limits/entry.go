package limits

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"hash/fnv"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/input"
)

// These names have a meaning of their own.
const (
	DefaultName = "default" // the limit of a check that names none
	InlineName  = "inline"  // stands for limits that checks bring along
	UnknownName = "unknown" // stands for limits that are not defined
)

// reserved names cannot be given to a limit. Metrics and logs use them for limits without a name.
var reserved = []string{InlineName, UnknownName}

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
	Quota      string `json:"quota,omitempty"`      // such as 10000/day
	Concurrent int64  `json:"concurrent,omitempty"` // checks at the same time
	Window     string `json:"window,omitempty"`     // such as 5/15m

	// The fields below are for limits only, not for overrides.

	OnFailure string `json:"on_failure,omitempty"` // "" for the policy of the node that is asked
	Identify  string `json:"identify,omitempty"`   // canonical name of the header that tells clients apart; "" for their IP
	Shadow    bool   `json:"shadow,omitempty"`
	Secret    bool   `json:"secret,omitempty"`   // keys are credentials, and are replaced with digests
	Timezone  string `json:"timezone,omitempty"` // of a quota; "" for UTC
	Hold      string `json:"hold,omitempty"`     // of a concurrent limit, such as 10m; "" for a minute

	Extras Extras `json:"extras,omitzero"` // of limits and overrides
}

// builtIn is the limit default, unless a file or a command defines it.
var builtIn = Terms{Rate: "1/s", Burst: 10}

// defaultHold is how long a check holds its place at most, unless the limit says otherwise.
const defaultHold = time.Minute

// parseLimit returns the limit for buckets that follow these terms. Of are the terms of the limit that they belong to:
// overrides have its time zone, and its hold.
func (t *Terms) parseLimit(parent *Terms) (bucket.Limit, error) {
	switch {
	case t.Unlimited || t.Deleted:
		return bucket.Limit{}, nil
	case t.Quota != "":
		count, period, _, err := parseQuota(t.Quota, parent.Timezone)
		if err != nil {
			return bucket.Limit{}, err
		}
		return bucket.NewQuota(count, period)
	case t.Concurrent != 0:
		hold, err := defaultHold, error(nil)
		if parent.Hold != "" {
			hold, err = time.ParseDuration(parent.Hold)
		}
		if err != nil {
			return bucket.Limit{}, fmt.Errorf("hold %s: %s", quote(parent.Hold), holdsAllowed)
		}
		return bucket.NewConcurrent(t.Concurrent, hold)
	case t.Window != "":
		return parseWindow(t.Window)
	case t.Rate == "" && t.Burst == 0:
		return bucket.NewLimit(0, 0, 0)
	}
	return Inline(t.Rate, &t.Burst)
}

// bucketLimit is parseLimit for terms that have been validated. It returns the zero limit for invalid terms. Checks do
// not call it: they use the result that is stored in their Rule.
func (t *Terms) bucketLimit(parent *Terms) bucket.Limit {
	l, err := t.parseLimit(parent)
	if err != nil {
		return bucket.Limit{}
	}
	return l
}

// withOptions returns a limit with those options of the terms that apply to it.
func (t *Terms) withOptions(l bucket.Limit) bucket.Limit {
	l, _ = l.WithOptions(t.Extras.options().For(l)) // For leaves only options that l accepts
	return l
}

// kindOf returns the field that says how much is allowed, or "" if the terms fit any other kind.
func (t *Terms) kindOf() string {
	switch {
	case t.Quota != "":
		return "quota"
	case t.Concurrent != 0:
		return "concurrent"
	case t.Window != "":
		return "window"
	case t.Rate != "":
		return "rate"
	}
	return ""
}

// kindNouns are the kinds for messages.
var kindNouns = map[string]string{"rate": "rate", "quota": "quota", "window": "window", "concurrent": "number of concurrent checks"}

// fits reports whether an override with these terms can belong to a limit with others.
func (t *Terms) fits(parent *Terms) bool { return kindsFit(t.kindOf(), parent.kindOf()) }

func kindsFit(a, b string) bool { return a == b || a == "" || b == "" }

// String returns how much the terms allow, for logs and people.
func (t *Terms) String() string {
	switch {
	case t.Deleted:
		return "deleted"
	case t.Unlimited:
		return "unlimited"
	case t.Extras.Terms().Plan != "":
		return "plan " + t.Extras.Terms().Plan
	case t.inherits():
		return "as the limit"
	case t.Quota != "":
		return strings.TrimSpace("quota " + t.Quota + " " + t.Timezone)
	case t.Concurrent != 0:
		return fmt.Sprintf("concurrent %d, hold %s", t.Concurrent, cmp.Or(t.Hold, shortDuration(defaultHold)))
	case t.Window != "":
		return "window " + t.Window
	case t.Rate == "":
		return "burst 0"
	}
	return fmt.Sprintf("%s, burst %d", t.Rate, t.Burst)
}

func (t *Terms) parameters() string {
	if t.Rate != "" && !t.Unlimited {
		return "rate " + t.String()
	}
	return t.String()
}

// describeKind continues "the limit" in an error about an option.
func (t *Terms) describeKind() string {
	switch kind := t.kindOf(); {
	case t.Unlimited:
		return "is unlimited"
	case kind == "":
		return "denies everything"
	case t.Rate == "0":
		return "never refills"
	default:
		return "has a " + kindNouns[kind]
	}
}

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

const maxByBytes = 64 // bytes of Entry.By

// replaces reports whether e counts instead of old. Two nodes may have drawn the same version for edits at
// the same moment. All nodes must then choose the same edit.
func (e *Entry) replaces(old *Entry) bool {
	if e.Version != old.Version || *e == *old { // most entries arrive repeatedly, so they skip the slow comparison
		return e.Version > old.Version
	}
	if e.Deleted != old.Deleted && bucket.IsDigest(e.Key) {
		return old.Deleted // one edit has replaced the override for a digest with one for its key, or the reverse
	}
	return e.encoded() > old.encoded()
}

// encoded returns all fields of an entry as text, to compare and to hash it.
func (e *Entry) encoded() string {
	text, _ := json.Marshal(e) // cannot fail for this type
	return string(text)
}

// maxVersion is the highest whole number that every JSON reader keeps exactly.
const maxVersion = 1<<53 - 1

// validate checks an edit that another node has sent.
func (e *Entry) validate() error {
	_, err := e.parseLimit(&e.Terms)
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
	case len(e.By) > maxByBytes || !utf8.ValidString(e.By):
		return fmt.Errorf("the name of who made an edit is not valid: expected at most %d bytes of UTF-8", maxByBytes)
	case len(e.Earlier) > maxEarlier*fingerprintBytes, len(e.Displaced) > maxDisplacedBytes:
		return fmt.Errorf("the list of earlier terms is too long: expected at most %d bytes", maxEarlier*fingerprintBytes)
	case e.Version == 0 || e.Version > maxVersion:
		return fmt.Errorf("version %d is out of range", e.Version)
	}
	return cmp.Or(err, policy, e.validateExtras())
}

// validateExtras validates the Extras of an entry from another node or a journal.
func (e *Entry) validateExtras() error {
	if e.Extras == (Extras{}) {
		return nil
	}
	x := e.Extras.fields()
	if err := cmp.Or(x.maxWait.Err(), x.lockout.Err()); err != nil {
		return err
	}
	if _, err := e.validateCatalog(); err != nil {
		return err
	}
	if x.layer != "" {
		if err := e.validateLayer(); err != nil {
			return err
		}
	}
	if err := cmp.Or(e.validateScope(), x.validateValues()); err != nil || x.then == nil {
		return err
	}
	then := Entry{ID: e.ID, Terms: x.then.Value()}
	return then.validateExtras()
}

// validateScope returns an error if an entry has extra fields that belong to another type of entry.
func (e *Entry) validateScope() error {
	x := e.Extras.Terms()
	hasLayerFields := x.Boosts != "" || x.Grant != 0 || x.KeptUntil != 0
	hasOverrideFields := x.Plan+x.Expires+x.Then != "" || x.Inherits
	hasLimitFields := x.Plans+x.PlanFrom+x.KeepUsage+x.MaxWait+x.Lockout+x.NotifyAt != ""
	switch {
	case x.Layer == "" && hasLayerFields:
		return errors.New("an edit mixes the fields of layers and overrides")
	case e.Key == "" && hasOverrideFields, e.Key != "" && hasLimitFields:
		return errors.New("an edit mixes the fields of limits and overrides")
	}
	return nil
}

// isRemoval reports whether an edit deletes its ID, or returns the limit default to the built-in terms.
func (e *Entry) isRemoval() bool { return e.Deleted || e.Origin == FromNobody }

// hash returns the part of an entry in Digest: 0 if it is not an edit but was read at the start.
func (e *Entry) hash() uint64 {
	if e.Version == 0 {
		return 0
	}
	h := fnv.New64a()
	h.Write([]byte(e.encoded()))
	return h.Sum64()
}

// Describe returns all settings of a limit or an override, for logs.
func (e *Entry) Describe() string {
	if e.layer() != "" {
		return e.describeLayer()
	}
	parts := []string{e.Terms.String()}
	if e.OnFailure != "" {
		parts = append(parts, "on_failure "+e.OnFailure)
	}
	if e.Identify != "" {
		parts = append(parts, "identify header:"+e.Identify)
	}
	if e.Secret {
		parts = append(parts, "secret")
	}
	if e.Shadow {
		parts = append(parts, "shadow")
	}
	return strings.Join(append(parts, e.Extras.describe()...), ", ")
}
