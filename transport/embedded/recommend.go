package embedded

import (
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/transport/embedded/internal/volatile"
)

// recommendProtection logs once that a billed quota runs without Config.ProtectUsage. That is the default, and nothing
// has gone wrong yet, so it is no warning.
func (n *Node) recommendProtection(set *limits.Set) {
	if n.config.ProtectUsage {
		return
	}
	for name, l := range volatile.LimitsOf(set) {
		if l.Billing().Keep > 0 {
			n.recommended.Do(func() {
				n.config.Logger.Info("a wrong edit or limits file can erase billed usage: set --protect-usage on all nodes", "limit", name)
			})
			return
		}
	}
}
