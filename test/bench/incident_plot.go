package main

import (
	"fmt"
	"math"
)

// The edges of the plot's area. The legend stands to its right.
const (
	plotLeft     = 64
	plotRight    = 620
	plotTop      = 36
	plotBottom   = 316
	legendHeight = 20 // of one entry
)

// plotColours has a colour for each way.
var plotColours = []string{
	"#4c78a8", "#f58518", "#54a24b", "#e45756", "#72b7b2", "#b279a2", "#9d755d",
	"#d4b000", "#ff9da6", "#8fb8de", "#88d27a", "#d6409f", "#7b61ff", "#999999",
}

// backlogPlot draws backlogs over the time since the end of their incidents.
type backlogPlot struct {
	svg
	first, last float64 // seconds
	peak        float64 // messages
}

func plotBacklogs(cells []cell) string {
	p := &backlogPlot{last: 1, peak: 10}
	for _, c := range cells {
		p.first = min(p.first, -c.Ended)
		p.last = max(p.last, c.watched())
		p.peak = max(p.peak, float64(c.totals().peakBacklog))
	}

	height := max(plotBottom+48, plotTop+legendHeight*len(cells))
	fmt.Fprintf(p, `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %d %d" `+
		`font-family="system-ui, sans-serif" font-size="12" fill="#777">`+"\n", chartWidth, height)

	p.drawAxes()
	for i := range cells {
		p.drawCell(i, &cells[i])
	}
	fmt.Fprintln(p, "</svg>")

	return p.String()
}

func (p *backlogPlot) x(seconds float64) float64 {
	return plotLeft + (plotRight-plotLeft)*(seconds-p.first)/(p.last-p.first)
}

func (p *backlogPlot) y(backlog float64) float64 {
	return plotBottom - (plotBottom-plotTop)*backlog/p.peak
}

func (p *backlogPlot) drawAxes() {
	p.text(plotLeft, 20, "start", "backlog: accepted messages that are not yet visible")
	for backlog := 0.0; backlog <= p.peak; backlog += tickStep(p.peak) {
		p.bar(plotLeft, p.y(backlog), plotRight-plotLeft, 0.3, "#999", thousands(backlog))
		p.text(plotLeft-6, p.y(backlog)+4, "end", thousands(backlog))
	}

	p.text((plotLeft+plotRight)/2, plotBottom+38, "middle", "seconds since the server is back")
	p.bar(p.x(0), plotTop, 1, plotBottom-plotTop, "#777", "the server is back")

	step := max(tickStep(p.last-p.first), 1)
	for at := math.Ceil(p.first/step) * step; at <= p.last; at += step {
		p.text(p.x(at), plotBottom+18, "middle", fmt.Sprint(int(at)))
	}
}

func (p *backlogPlot) drawCell(i int, c *cell) {
	colour := plotColours[i%len(plotColours)]

	fmt.Fprintf(p, `<polyline fill="none" stroke="%s" stroke-width="2" points="`, colour)
	for _, s := range c.Series {
		fmt.Fprintf(p, "%.1f,%.1f ", p.x(s.At-c.Ended), p.y(float64(s.Backlog)))
	}
	fmt.Fprintln(p, `"/>`)

	y := float64(plotTop + i*legendHeight)
	p.bar(plotRight+16, y, 10, 10, colour, c.title())
	p.text(plotRight+30, y+9, "start", fmt.Sprintf("%s, %s/s", c.title(), thousands(c.Rate)))
}

// tickStep returns a round step that divides the span into at most ten parts.
func tickStep(span float64) float64 {
	power := math.Pow(10, math.Floor(math.Log10(span)))
	switch {
	case span <= 2*power:
		return power / 5
	case span <= 5*power:
		return power / 2
	default:
		return power
	}
}
