package main

// fromOlderNode completes a suggestion of v0.4.0.
func (s *suggestion) fromOlderNode(p *adminPort) {
	s.Kind = "rate"
	if !s.Enough {
		s.Note = s.Peaks[len(s.Peaks)-1].Note
	}
	s.Caveats = []string{"The node at " + p.addr + " is older: it ignores refunds, the limit's kind and periods beyond its sample. " +
		"Upgrade it, or name another node with --admin."}
}
