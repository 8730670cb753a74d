package harness

import "os"

// printLogs prints the log of each start, since usage may have been lost in an earlier one.
func (n *Node) printLogs() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for start := range n.starts + 1 {
		if text, err := os.ReadFile(n.logPath(start)); err == nil {
			n.tb.Logf("%s logged in start %d:\n%s", n.ID, start, text)
		}
	}
}
