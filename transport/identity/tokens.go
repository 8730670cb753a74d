package identity

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"

	"go.yaml.in/yaml/v3"

	"github.com/tokenring/tokenring/input"
)

// A Right is something that a client with a token may do.
type Right string

// The rights that a token can have.
const (
	MayCheck Right = "check" // send checks for the client's own address
	MayKey   Right = "key"   // send checks as a trusted caller, which may choose the key
	MayRead  Right = "read"  // use the read-only part of the admin port, without profiles and the keyring
	// MaySupport is MayRead, and the routes of the admin port that ban, grant, unlock or reset one key.
	MaySupport Right = "support"
	MayAdmin   Right = "admin" // use the admin port of a node from other machines
)

const rightsWanted = "expected check, key, read, support or admin"

// ErrToken is wrapped by the error for a request whose token is unknown, or missing although one is needed.
var ErrToken = errors.New("expected Authorization: Bearer TOKEN, with a token that this node knows")

var errUnknown = fmt.Errorf("this token is unknown: %w", ErrToken)

// A RightError is the error for a request whose token is known, but lacks the right that the request needs.
type RightError struct{ Wanted Right }

func (e *RightError) Error() string {
	return fmt.Sprintf("this token lacks a permission: expected one with the permission %s", e.Wanted)
}

// Tokens are the bearer tokens by which a node authenticates clients, with the permissions of each. A client sends its
// token in the header Authorization: Bearer TOKEN, and can thus get permissions that its address does not give it.
//
// Tokens are safe for concurrent use, also while they are replaced. Only their SHA-256 digests are kept in
// memory. So the time of a lookup does not tell how much of a guessed token is right.
type Tokens struct {
	current atomic.Pointer[grants]
	own     atomic.Pointer[string] // see OfHost
}

// OfHost returns a token with the permission key, for the commands that run on the node's own host. It is in no file, and only these
// Tokens accept it.
func (t *Tokens) OfHost() string {
	t.own.CompareAndSwap(nil, new(rand.Text()))
	return *t.own.Load()
}

var hostGrant = &grant{"host", []Right{MayKey}}

// grants is the content of a file of tokens.
type grants struct {
	anonymous bool                         // clients without a token may send checks
	unsaid    bool                         // the file does not have the field anonymous
	known     map[[sha256.Size]byte]*grant // by the digest of a token
	own       *atomic.Pointer[string]      // Tokens.own
}

// A grant says what one token may do.
type grant struct {
	name   string
	rights []Right
}

// The length of a token, in bytes. A shorter one could be guessed.
const shortestToken, longestToken = 16, 512

// placeholder matches the texts that examples and templates have in place of a token, and that people forget
// to replace. The words are so long that a random token hardly ever has one. The last lines match the whole
// token: one in angle brackets, a row of x, a variable or a command that no shell has replaced.
var placeholder = regexp.MustCompile(`(?i)choose|change|replace|example|password|\$\{|\{\{` +
	`|your[-_.]?(api|access|secret)?[-_.]?(token|key|secret)|goes[-_.]?here|insert[-_.]?(your|the|a|token|key|secret)[-_.]` +
	`|^<[a-z0-9_.:-]*>$|^[x*._-]*$` +
	`|^\$[a-z_]+$|^\$\(.*\)$`)

// ParseTokens reads a YAML file of tokens:
//
//	anonymous: false   # clients without a token are refused
//	tokens:
//	  - {name: api, token: "...", may: [check]}
//	  - {name: billing, token: "...", may: [key]}
//
// Without the field anonymous, clients without a token may send checks. Errors wrap an [*input.LineError],
// and never contain a token.
func ParseTokens(file []byte) (*Tokens, error) {
	t := &Tokens{}
	return t, t.Replace(file)
}

// An entry is one token in the file.
type entry struct {
	Name  string
	Token string
	May   []Right
	line  int // in the file
}

// Replace reads a file as [ParseTokens] does, and replaces tokens that are in use. If the file does not have
// the field anonymous, its last value stays. After an error, nothing has changed.
func (t *Tokens) Replace(file []byte) error {
	content, err := decode(file)
	if err != nil {
		return fmt.Errorf("read tokens: %w", err)
	}
	anonymous := true
	if before := t.current.Load(); before != nil {
		anonymous = before.anonymous // the field may be missing because only half of the file was written
	}
	if !content.Anonymous.IsZero() {
		if err := content.Anonymous.Decode(&anonymous); err != nil {
			return fmt.Errorf("read tokens: %w", at(content.Anonymous.Line, "anonymous: expected true or false"))
		}
	}
	next := &grants{anonymous: anonymous, unsaid: content.Anonymous.IsZero(), known: map[[sha256.Size]byte]*grant{}, own: &t.own}
	for i, e := range content.Tokens {
		if err := next.add(e); err != nil {
			if len(e.Token) < shortestToken { // name and token may be swapped, and the error must not leak a token
				e.Name = unlessToken(e.Name)
			}
			return fmt.Errorf("read tokens: %w", at(e.line, "tokens[%d] (%q): %v", i, e.Name, err))
		}
	}
	t.current.Store(next)
	return nil
}

// A tokensFile has the fields of the file.
type tokensFile struct {
	Anonymous yaml.Node // not a bool, to tell a field without a value from one that is left out
	Tokens    []entry
	Schema    string `yaml:"$schema"` // only for editors
}

// decode reads the only document of a file. It refuses everything that it does not understand: the part that
// it skipped could be the line that refuses clients without a token.
func decode(file []byte) (*tokensFile, error) {
	file, err := input.YAML(file)
	if err != nil {
		return nil, err
	}
	var content tokensFile
	d := yaml.NewDecoder(bytes.NewReader(file))
	d.KnownFields(true)
	if err := d.Decode(&content); err != nil && !errors.Is(err, io.EOF) {
		if mistake := input.Mistake(file); mistake != nil {
			return nil, mistake
		}
		if _, readable := errors.AsType[*yaml.TypeError](err); !readable {
			return nil, fault(err, "is not valid YAML from about here on, so check its quotes and brackets: "+wantedFile)
		}
		return nil, fault(err, wantedFile)
	}
	// A file that is empty, or of which only half was written, must not admit all clients.
	if content.Tokens == nil {
		return nil, at(1, "the list of tokens is missing: %s. For no tokens, write tokens: []", wantedFile)
	}
	var items struct{ Tokens []yaml.Node } // decode again as raw nodes to find empty items, which content.Tokens omits
	if err := yaml.Unmarshal(file, &items); err != nil {
		return nil, fault(err, wantedFile)
	}
	for i, item := range items.Tokens {
		if item.ShortTag() == "!!null" {
			return nil, at(item.Line, "this token has no content: expected name, token and may")
		}
		if i < len(content.Tokens) {
			content.Tokens[i].line = item.Line // the indexes match, since no earlier item was empty
		}
	}
	if !content.Anonymous.IsZero() && content.Anonymous.ShortTag() == "!!null" {
		return nil, at(content.Anonymous.Line, "anonymous has no value: expected true or false")
	}
	for {
		var next yaml.Node
		err := d.Decode(&next)
		if errors.Is(err, io.EOF) {
			return &content, nil
		}
		if err != nil {
			return nil, fault(err, "the file continues after the end of its first YAML document: expected only one document")
		}
		// A separator at the end of the file begins a document without content.
		if root := next.Content[0]; root.ShortTag() != "!!null" || root.Value != "" {
			return nil, at(root.Line, "a second document begins here: expected only one document, without --- in front of this line")
		}
	}
}

const wantedFile = "expected a list under tokens:, with entries such as - {name: billing, token: TOKEN, may: [key]}, and optionally anonymous: true or false"

func at(line int, format string, args ...any) error {
	return &input.LineError{Line: line, Message: fmt.Sprintf(format, args...)}
}

var unknownField = regexp.MustCompile(`line \d+: field (\S+) not found`)

// fault returns an error with the line that an error of the YAML decoder names, and the field if it is
// unknown. It leaves out the rest of the error, and a field that is as long as a token, since these can
// contain a token.
func fault(err error, wanted string) error {
	line := 1
	if _, rest, found := strings.Cut(err.Error(), "line "); found {
		_, _ = fmt.Sscan(rest, &line) // stays 1 if there is no number
	}
	if found := unknownField.FindStringSubmatch(err.Error()); found != nil && len(found[1]) < shortestToken {
		return at(line, "%q is not a field: %s", found[1], wanted)
	}
	return at(line, "%s", wanted)
}

// unlessToken returns text for an error message, or "..." if it is long enough to be a misplaced token.
func unlessToken(text string) string {
	if len(text) >= shortestToken {
		return "..."
	}
	return text
}

func (g *grants) add(e entry) error {
	const random = "as openssl rand -hex 24 makes them"
	if n := len(e.Token); n < shortestToken || n > longestToken ||
		strings.ContainsFunc(e.Token, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return fmt.Errorf("token: expected %d to %d printable characters without spaces, %s", shortestToken, longestToken, random)
	}
	if placeholder.MatchString(e.Token) {
		return errors.New("token: is a placeholder from an example or a template: expected random characters, " + random)
	}
	for _, right := range e.May {
		if right != MayCheck && right != MayKey && right != MayRead && right != MaySupport && right != MayAdmin {
			return fmt.Errorf("may: %q is not a permission: %s", unlessToken(string(right)), rightsWanted)
		}
	}
	if len(e.May) == 0 {
		return errors.New("may: is empty: " + rightsWanted)
	}
	digest := sha256.Sum256([]byte(e.Token))
	if g.known[digest] != nil {
		return errors.New("token: is given twice")
	}
	g.known[digest] = &grant{e.Name, e.May}
	return nil
}

// Count returns the number of tokens.
func (t *Tokens) Count() int { return len(t.current.Load().known) }

// Digest returns a number by which nodes compare their tokens, their permissions and [Tokens.Anonymous]. It is never 0, and too
// short to reveal a token.
func (t *Tokens) Digest() uint32 {
	g := t.current.Load()
	lines := []string{fmt.Sprint(g.anonymous)}
	for token, k := range g.known {
		for _, right := range k.rights {
			lines = append(lines, fmt.Sprintf("%x %s", token, right))
		}
	}
	slices.Sort(lines)
	sum := sha256.Sum256([]byte(strings.Join(slices.Compact(lines), "\n")))
	return binary.BigEndian.Uint32(sum[:]) | 1
}

// Anonymous reports whether clients without a token may send checks.
func (t *Tokens) Anonymous() bool { return t.current.Load().anonymous }

// AnonymousUnsaid reports whether the file does not have the field anonymous. A node that starts with such a
// file admits clients without a token. A node that is running keeps the last value.
func (t *Tokens) AnonymousUnsaid() bool { return t.current.Load().unsaid }

// Grant reports whether at least one token has a right.
func (t *Tokens) Grant(wanted Right) bool {
	for _, k := range t.current.Load().known {
		if k.may(wanted) {
			return true
		}
	}
	return false
}

// Allow reports whether an Authorization header gives a right. If authorization is empty, the client has no
// token: it only has the right MayCheck, and only if [Tokens.Anonymous] is true.
func (t *Tokens) Allow(authorization string, wanted Right) bool {
	g := t.current.Load()
	if authorization == "" {
		return wanted == MayCheck && g.anonymous
	}
	return g.of(authorization).may(wanted)
}

// Verify is like [Tokens.Allow], but returns why the right is missing: an error that wraps [ErrToken], or a
// [*RightError].
func (t *Tokens) Verify(authorization string, wanted Right) error {
	switch {
	case t.Allow(authorization, wanted):
		return nil
	case authorization == "":
		return ErrToken
	case t.current.Load().of(authorization) == nil:
		return errUnknown
	}
	return &RightError{wanted}
}

// NameOf returns the name of the token in an Authorization header, or "" if the token is unknown.
func (t *Tokens) NameOf(authorization string) string {
	if known := t.current.Load().of(authorization); known != nil {
		return known.name
	}
	return ""
}

// of returns what the token in an Authorization header may do, or nil if the token is unknown.
func (g *grants) of(authorization string) *grant {
	const scheme = "bearer "
	if len(authorization) < len(scheme) || !strings.EqualFold(authorization[:len(scheme)], scheme) {
		return nil
	}
	digest := sha256.Sum256([]byte(strings.TrimSpace(authorization[len(scheme):])))
	known := g.known[digest]
	if own := g.own.Load(); known == nil && own != nil && digest == sha256.Sum256([]byte(*own)) {
		return hostGrant
	}
	return known
}

// may reports whether a token has a right. MayKey includes MayCheck: a client that may choose any key may also
// be limited by its own address. MayAdmin includes MaySupport, and that MayRead.
func (k *grant) may(wanted Right) bool {
	return k != nil && slices.ContainsFunc(k.rights, func(r Right) bool {
		switch wanted {
		case MayCheck:
			return r == MayCheck || r == MayKey
		case MaySupport:
			return r == MaySupport || r == MayAdmin
		case MayRead:
			return r == MayRead || r == MaySupport || r == MayAdmin
		}
		return r == wanted
	})
}
