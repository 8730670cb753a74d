package main

import (
	"fmt"
	"image/color"
	"math"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/font"
	"gonum.org/v1/plot/plotter"
	"gonum.org/v1/plot/vg"
	"gonum.org/v1/plot/vg/draw"
)

// A curve is the p99 of one system in milliseconds, by the offered checks per second.
type curve struct {
	name, protocol string
	rival          bool
	points         plotter.XYs
}

func (c *curve) add(offered, p99 float64) {
	c.points = append(c.points, plotter.XY{X: offered, Y: p99})
}

// protocolColors can be told apart with each common form of color blindness.
var protocolColors = map[string]color.Color{
	"gRPC": color.RGBA{0, 114, 178, 255}, "Envoy": color.RGBA{213, 94, 0, 255}, "RESP": color.RGBA{0, 158, 115, 255},
}

// drawChart writes the chart of latency against load. The format follows from the extension of the path.
func drawChart(path string, curves []curve) error {
	plot.DefaultFont = font.Font{Typeface: "Liberation", Variant: "Sans"}
	p := plot.New()
	p.Title.Text = "p99 latency at a fixed rate, from 10% to 90% of each system's capacity"
	p.X.Label.Text, p.Y.Label.Text = "offered checks per second", "p99 in ms"
	for _, axis := range []*plot.Axis{&p.X, &p.Y} {
		axis.Scale, axis.Tick.Marker = plot.LogScale{}, plot.TickerFunc(roundTicks)
	}
	p.Legend.Top, p.Legend.Left = true, true
	grid := plotter.NewGrid()
	grid.Horizontal.Color, grid.Vertical.Color = color.Gray{225}, color.Gray{225}
	p.Add(grid)
	for _, c := range curves {
		line, marks, err := plotter.NewLinePoints(c.points)
		if err != nil {
			return fmt.Errorf("draw %s: %w", c.name, err)
		}
		line.Color, line.Width = protocolColors[c.protocol], vg.Points(2)
		marks.Color, marks.Shape = line.Color, draw.CircleGlyph{}
		if c.rival {
			line.Width, line.Dashes, marks.Shape = vg.Points(1.2), []vg.Length{vg.Points(5), vg.Points(3)}, draw.RingGlyph{}
		}
		p.Add(line, marks)
		p.Legend.Add(c.protocol+": "+c.name, line, marks)
	}
	p.X.Min, p.X.Max, p.Y.Min, p.Y.Max = p.X.Min/1.2, p.X.Max*1.2, p.Y.Min/1.2, p.Y.Max*3 // with room for the legend
	if err := p.Save(24*vg.Centimeter, 14*vg.Centimeter, path); err != nil {
		return fmt.Errorf("write chart: %w", err)
	}
	return nil
}

// roundTicks labels a logarithmic axis at 1, 2, 5, 10, 20 and so on.
func roundTicks(from, to float64) (ticks []plot.Tick) {
	for decade := math.Pow(10, math.Floor(math.Log10(from))); decade <= to; decade *= 10 {
		for _, v := range []float64{decade, 2 * decade, 5 * decade} {
			if v >= from && v <= to {
				ticks = append(ticks, plot.Tick{Value: v, Label: fmt.Sprintf("%.7g", v)})
			}
		}
	}
	return ticks
}
