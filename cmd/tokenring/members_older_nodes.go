package main

import (
	"context"
	"net/http"
	"slices"

	"github.com/tokenring/tokenring/transport/admin"
)

// addVersionsOfOlderNode takes the versions from the overview, where releases up to v0.4.0 have them.
func (p *adminPort) addVersionsOfOlderNode(ctx context.Context, all []admin.Member) {
	var overview struct{ Nodes []admin.Member }
	// If it fails, as with v0.1.0, the list only lacks a column.
	_, _ = p.read(ctx, http.MethodGet, "/v1/overview", nil, &overview, func() bool { return true })
	for _, n := range overview.Nodes {
		if at := slices.IndexFunc(all, func(m admin.Member) bool { return m.ID == n.ID }); at >= 0 {
			all[at].Version = n.Version
		}
	}
}
