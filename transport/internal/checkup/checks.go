package checkup

// A Check is one health check of the command "tokenring doctor". It groups the advice on one subject, and has nothing
// to do with rate limit checks.
type Check struct {
	Name      string
	OKSummary string // the text to show if this health check has found no problem
	// strict makes this health check fail even for a harmless, temporary state, such as a node that is starting. An
	// operator should not stop another node until that state has ended.
	strict bool
	// NeedsNoReports means that this node can evaluate the health check even if some members have not sent their status
	// reports.
	NeedsNoReports bool
}

// Checks has all health checks, in the order in which they are shown.
var Checks = []Check{
	{Name: Members, OKSummary: "all nodes respond, and are active and ready", strict: true, NeedsNoReports: true},
	{Name: Dead, OKSummary: "no node is dead", NeedsNoReports: true},
	{Name: Size, OKSummary: "at least three nodes, and one for each seed", NeedsNoReports: true},
	{Name: MinNodes, OKSummary: "no node is below --min-nodes"},
	{Name: Versions, OKSummary: "all nodes run the same version", strict: true},
	{Name: Replication, OKSummary: "no replica is incomplete or lags", strict: true},
	{Name: Zones, OKSummary: "zones are even, or not in use", NeedsNoReports: true},
	{Name: Links, OKSummary: "no broken or slow link, and no slow member"},
	{Name: Clock, OKSummary: "no clock is known to differ from another"},
	{Name: Degraded, OKSummary: "no degraded checks in the last minute"},
	{Name: Redis, OKSummary: "Redis responds and does not evict, or is not in use"},
	{Name: Capacity, OKSummary: "enough memory and connections"},
	{Name: Data, OKSummary: "every node writes to --data"},
	{Name: Gaps, OKSummary: "usage reports have no open gap", NeedsNoReports: true},
	{Name: Protection, OKSummary: "billed usage is protected, or there is none"},
	{Name: Files, OKSummary: "no file is refused, and limits and tokens agree"},
	{Name: PeerSecurity, OKSummary: "no other host can join without keys"},
	{Name: ClientTLS, OKSummary: "other hosts reach client ports only over TLS"},
	{Name: Certificates, OKSummary: "no certificate is unusable or near its expiry"},
	{Name: Handshakes, OKSummary: "no TLS handshake has failed in the last minute"},
	{Name: Callers, OKSummary: "none is refused; proxies, limits and plans are known"},
}

// Select returns the findings of the health check, and whether they make it fail.
func (c Check) Select(all Findings) (found Findings, failed bool) {
	for _, f := range all {
		if f.Check != c.Name {
			continue
		}
		if c.strict && f.Do == noAction {
			f.Do = "Wait until that has finished."
		}
		found = append(found, f)
		failed = failed || c.strict || f.NeedsAction()
	}
	return found, failed
}
