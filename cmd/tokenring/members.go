package main

import (
	"cmp"
	"slices"
	"sort"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tokenring/tokenring/node/report"
	"github.com/tokenring/tokenring/transport/admin"
)

func newMembers() *cobra.Command {
	return newAdminCommand(&cobra.Command{
		Use:   "members",
		Short: "List the nodes, their versions, and broken or slow links",
		Example: `  tokenring members
  tokenring members --admin 127.0.0.1:8092 -o json`,
		Args: noArguments,
	}, listMembers)
}

func listMembers(c *cobra.Command, p *adminPort, _ []string) error {
	body, resp, err := p.Members(c.Context())
	if err != nil {
		return err
	}
	if p.format == formatText && !hasVersions(body.Members) {
		p.AddVersionsOfOlderNode(c.Context(), body.Members)
	}
	// Members that are not active come last: of a long list, the terminal shows the end.
	sort.SliceStable(body.Members, func(i, j int) bool { return body.Members[i].State == "active" && body.Members[j].State != "active" })
	t := newTable("ID", "STATE", "ADDR", "PARTITIONS", "SELF")
	var zones, versions []any
	for _, m := range body.Members {
		self := ""
		if m.Self {
			self = "self"
		}
		t.row(m.ID, m.State, m.Addr, m.Partitions, self)
		zones = append(zones, m.Zone)
		versions = append(versions, printable(cmp.Or(m.Version, "unknown")))
	}
	if slices.ContainsFunc(body.Members, func(m admin.Member) bool { return m.Zone != "" }) {
		t.addColumn("ZONE", zones)
	}
	if hasVersions(body.Members) {
		t.addColumn("VERSION", versions)
	}
	return show(c, p.format, resp.JSON, t.String()+linkTable(body.BrokenLinks)+slowTable(body.SlowMembers))
}

func hasVersions(all []admin.Member) bool {
	return slices.ContainsFunc(all, func(m admin.Member) bool { return m.Version != "" })
}

// linkTable returns a table of broken links under a heading, or "" if there are none.
func linkTable(links []report.BrokenLink) string {
	if len(links) == 0 {
		return ""
	}
	t := newTable("FROM", "TO", "PORT", "ADDR", "RELAYED")
	var faults []any
	for _, l := range links {
		way := "no"
		if len(l.Via) > 0 {
			way = "through " + strings.Join(l.Via, ", ")
		} else if l.Relayed {
			way = "over another connection between the two"
		}
		t.row(l.From, l.To, l.Port, l.Addr, way)
		fault := "no connection"
		if l.Slow {
			fault = "slow"
		}
		faults = append(faults, fault)
	}
	if slices.ContainsFunc(links, func(l report.BrokenLink) bool { return l.Slow }) {
		t.addColumn("FAULT", faults)
	}
	return "\nBroken links:\n" + t.String()
}

// slowTable returns a table of slow members under a heading, or "" if there are none.
func slowTable(slow []report.SlowMember) string {
	if len(slow) == 0 {
		return ""
	}
	t := newTable("ID", "RESPONDS LATE TO")
	for _, m := range slow {
		t.row(m.ID, strings.Join(m.SlowFor, ", "))
	}
	return "\nSlow members:\n" + t.String()
}
