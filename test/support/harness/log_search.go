package harness

import (
	"regexp"

	"github.com/tokenring/tokenring/test/support/wait"
)

// CountLogged counts the matches of a regular expression in the log. A pattern should name the level, attributes, flags
// and values of a record, so that it still matches after the message is reworded.
func (n *Node) CountLogged(pattern string) int {
	return len(regexp.MustCompile(pattern).FindAllStringIndex(n.Log(), -1))
}

// WaitLogged waits until the log has a match of a regular expression.
func (n *Node) WaitLogged(pattern string) {
	n.tb.Helper()
	wait.For(n.tb, Slow, pattern+" in the log of "+n.ID, func() bool { return n.CountLogged(pattern) > 0 })
}
