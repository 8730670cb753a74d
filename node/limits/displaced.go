package limits

import (
	"encoding/json"
	"strings"
	"time"
)

// A value that the limits file has never had replaces that of a command. It may be a typing mistake or a half-written
// entry, though. So the edit keeps the command's terms in Entry.Displaced, after a fingerprint of what the file had
// before, and they apply again if the file returns to that.

const (
	mostDisplaced = 2048 // bytes
	// settling is how soon a further change of the file counts as part of the same mistake.
	settling = time.Minute
)

// displacedBy returns Entry.Displaced for a file's edit that replaces e. The file had the entry was; both may be nil.
func (e *Entry) displacedBy(was *Entry) string {
	switch {
	case e == nil || e.Deleted && e.Origin == FromCommand:
		return ""
	case e.Origin == FromCommand:
		before := Terms{Deleted: true}
		if was != nil {
			before = was.Terms
		}
		terms, _ := json.Marshal(e.Terms) // cannot fail for this type
		if text := before.fingerprint() + string(terms); len(text) <= mostDisplaced {
			return text
		}
	case time.Since(time.Unix(e.Time, 0)) < settling:
		return e.Displaced
	}
	return ""
}

// restoredBy returns the command's entry that e has displaced, if the file returns to these terms. e may be nil.
func (e *Entry) restoredBy(file *Terms, now func() time.Time) (command Entry, ok bool) {
	if e == nil || e.Displaced == "" {
		return Entry{}, false
	}
	command = Entry{ID: e.ID, Origin: FromCommand, Version: e.Version + 1, Node: e.Node, Time: now().Unix()}
	terms, ok := strings.CutPrefix(e.Displaced, file.fingerprint())
	return command, ok && json.Unmarshal([]byte(terms), &command.Terms) == nil && command.validate() == nil
}
