package nemesis

import (
	"fmt"
	"html"
	"slices"
	"strings"
	"time"
)

const (
	laneHeight, laneGap = 80.0, 26.0
	left                = 80.0
	perSecond           = 24.0 // pixels
	column              = time.Second / 8
)

// colours are the colours of faults, by what they do to a node.
var colours = map[kind]string{
	join: "#cfe8cf", leave: "#cfe8cf", restart: "#cfe8cf", leaveAll: "#cfe8cf",
	kill: "#f3b9b9", killTwo: "#f3b9b9", vanish: "#f3b9b9", killAll: "#f3b9b9", stop: "#f3d9a8", stall: "#e8e0b0",
	split: "#c9c3ee", reject: "#c9c3ee", oneWay: "#b9d8f3", links: "#b9d8f3", slow: "#b9d8f3", flaky: "#b9d8f3",
	killZone: "#f3b9b9", stopZone: "#f3d9a8", cutZone: "#c9c3ee",
}

// parts are the parts of a column, from the bottom.
var parts = []struct{ name, colour string }{
	{"allowed", "#2e8b57"}, {"denied", "#9aa0a6"}, {"degraded", "#ff8c00"}, {"error", "#d00000"},
}

func part(a Answer) int {
	switch {
	case a.Err != nil:
		return 3
	case a.Degraded:
		return 2
	case a.Allowed:
		return 0
	}
	return 1
}

// Draw draws a history as SVG. The package comment explains the picture.
func Draw(title string, h History, wrongs []Wrong) string {
	var nodes []string
	length := h.Length()
	counts := map[string]map[int][4]int{} // by node and column
	most := 1
	for _, a := range h.Answers {
		if counts[a.Asked] == nil {
			counts[a.Asked] = map[int][4]int{}
			nodes = append(nodes, a.Asked)
		}
		at := int(a.End / column)
		n := counts[a.Asked][at]
		n[part(a)]++
		counts[a.Asked][at] = n
		most = max(most, n[0]+n[1]+n[2]+n[3])
	}
	slices.Sort(nodes)
	x := func(at time.Duration) float64 { return left + at.Seconds()*perSecond }
	bottom := func(lane int) float64 { return 60 + float64(lane+1)*(laneHeight+laneGap) }
	var b strings.Builder
	rect := func(from, to time.Duration, bottom, height float64, colour string) {
		fmt.Fprintf(&b, `<rect x="%.1f" y="%.1f" width="%.1f" height="%.1f" fill="%s"/>`+"\n", x(from), bottom-height, max(1, x(to)-x(from)), height, colour)
	}
	text := func(at, y float64, s string) {
		fmt.Fprintf(&b, `<text x="%.1f" y="%.1f">%s</text>`+"\n", at, y, html.EscapeString(s))
	}
	width, height := x(length)+20, bottom(len(nodes)-1)+30
	fmt.Fprintf(&b, `<svg xmlns="http://www.w3.org/2000/svg" width="%.0f" height="%.0f" font-family="sans-serif" font-size="12">`+"\n", width, height)
	fmt.Fprintln(&b, `<rect width="100%" height="100%" fill="white"/>`)
	text(10, 20, title)
	for i, p := range parts {
		fmt.Fprintf(&b, `<rect x="%d" y="30" width="10" height="10" fill="%s"/>`+"\n", 10+i*110, p.colour)
		text(float64(24+i*110), 39, p.name)
	}
	for lane, node := range nodes {
		y := bottom(lane)
		for _, f := range h.Faults {
			if slices.Contains(f.Nodes, node) {
				rect(f.Begin, f.End, y, laneHeight, colours[f.Kind])
				fmt.Fprint(&b, `<g opacity="0.4">`)
				rect(f.End, f.healed(), y, laneHeight, colours[f.Kind])
				fmt.Fprint(&b, `</g>`)
				text(x(f.Begin), y-laneHeight-3, string(f.Kind))
			}
		}
		for at, n := range counts[node] {
			low := y
			for i, p := range parts {
				if n[i] > 0 {
					tall := float64(n[i]) / float64(most) * laneHeight
					rect(time.Duration(at)*column, time.Duration(at+1)*column, low, tall, p.colour)
					low -= tall
				}
			}
		}
		text(10, y-laneHeight/2, node)
	}
	for at := time.Duration(0); at <= length; at += 5 * time.Second {
		text(x(at), height-10, at.String())
	}
	for _, w := range wrongs {
		fmt.Fprintf(&b, `<line x1="%.1f" x2="%.1f" y1="50" y2="%.1f" stroke="red"><title>%s</title></line>`+"\n",
			x(w.At), x(w.At), height-30, html.EscapeString(w.String()))
	}
	fmt.Fprintln(&b, "</svg>")
	return b.String()
}
