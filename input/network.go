package input

import (
	"fmt"
	"net/netip"
)

// NetworkWarning returns a warning for a CIDR prefix with host bits set, such as 10.0.0.1/8, whose author may have
// meant only that address. Otherwise it returns "".
func NetworkWarning(p netip.Prefix) string {
	if p == p.Masked() {
		return ""
	}
	return fmt.Sprintf("%v means %v: write that, or %v", p, p.Masked(), p.Addr())
}
