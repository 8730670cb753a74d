package simulation

import (
	"fmt"
	"slices"
)

// A layout says which of --zone and --min-nodes a seed uses. Seeds with neither draw no random numbers for them.
type layout struct {
	zones, minimum bool
	partial        bool // some nodes start without the flags, and may get them when they restart
	even           bool // all nodes have --zone, and all zones are of one size
	minNodes       int
}

// flags are the settings in which nodes differ.
type flags struct {
	zone     string
	minNodes int
}

// layoutOf gives three of five seeds flags, so that the shortest run has each kind.
func layoutOf(seed uint64) layout {
	return [...]layout{{zones: true}, {minimum: true}, {}, {zones: true, minimum: true}, {}}[seed%5]
}

func (l layout) hasFlags() bool { return l.zones || l.minimum }

// strict reports whether all nodes have the minimum, so that its guarantees hold.
func (l layout) strict() bool { return l.minimum && !l.partial }

// String ends the name of a seed's test, so that -run can select it.
func (l layout) String() (s string) {
	if l.zones {
		s += ",zones"
	}
	if l.minimum {
		s += ",minimum"
	}
	return s
}

// arrange puts the machines into zones, and gives them their flags.
func (c *cluster) arrange() {
	l, n := &c.layout, len(c.machines)
	if !l.hasFlags() {
		return
	}
	l.partial = c.rand.IntN(5) == 0
	if l.minimum {
		l.minNodes = n/2 + 1 + c.rand.IntN(5)/4
	}
	if l.zones {
		c.replicas = 1
	}
	zones, uneven, sizes := 2+c.rand.IntN(2), c.rand.IntN(3) == 0, map[string]int{}
	for i, m := range c.machines {
		if m.site = fmt.Sprint("z", i%zones); uneven {
			m.site = fmt.Sprint("z", min(i, c.rand.IntN(zones)))
		}
		if !l.partial || c.rand.IntN(2) == 0 {
			m.flags = c.flagsOf(m)
		}
		if uneven && c.rand.IntN(8) == 0 {
			m.flags.zone = ""
		}
		sizes[m.flags.zone]++
		c.logf("%s is in %s: %+v", m.id, m.site, m.flags)
	}
	l.even = len(sizes) > 1 && !slices.ContainsFunc(c.machines, func(m *machine) bool {
		return m.flags.zone == "" || sizes[m.flags.zone]*len(sizes) != n
	})
	c.logf("partial %t", l.partial)
}

func (c *cluster) flagsOf(m *machine) flags {
	f := flags{minNodes: c.layout.minNodes}
	if c.layout.zones {
		f.zone = m.site
	}
	return f
}

// rollOut sometimes turns the flags on for a machine that restarts.
func (c *cluster) rollOut(m *machine) {
	if c.layout.partial && len(c.processes) >= len(c.machines) && m.flags != c.flagsOf(m) && c.rand.IntN(2) == 0 {
		m.flags = c.flagsOf(m)
		c.logf("%s gets %+v", m.id, m.flags)
	}
}
