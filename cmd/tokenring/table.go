package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/rivo/uniseg"
)

// A table aligns texts to the left and numbers to the right. It fits into a terminal: if the first cell of a
// row is too long for that, the cell gets its own line. It is never cut, since people copy ids and keys from
// there.
type table struct {
	rows    [][]string
	numbers map[int]bool // columns with numbers
}

func newTable(headings ...string) *table {
	return &table{rows: [][]string{headings}, numbers: map[int]bool{}}
}

// row adds a row. A column that gets an int is aligned to the right.
func (t *table) row(cells ...any) {
	row := make([]string, len(cells))
	for i, c := range cells {
		if _, number := c.(int); number {
			t.numbers[i] = true
		}
		row[i] = fmt.Sprint(c)
	}
	t.rows = append(t.rows, row)
}

// note adds an indented line about the row before it.
func (t *table) note(text string) { t.rows = append(t.rows, []string{"  " + text}) }

// addColumn adds a column on the right, with a cell for each row that is not a note. It moves no other column: if there
// is no room for it, its cells become notes.
func (t *table) addColumn(heading string, cells []any) {
	width, used := len(heading), 0
	for _, c := range cells {
		width = max(width, uniseg.StringWidth(fmt.Sprint(c)))
	}
	for _, w := range t.widths() {
		used += w + 2
	}
	fits, rows := used+width <= columns, t.rows
	t.rows = [][]string{rows[0]}
	if fits {
		t.rows[0] = append(rows[0], heading)
	}
	for _, row := range rows[1:] {
		t.rows = append(t.rows, row)
		if len(row) == 1 {
			continue
		}
		_, number := cells[0].(int)
		text := fmt.Sprint(cells[0])
		cells = cells[1:]
		if fits {
			t.rows[len(t.rows)-1] = append(row, text)
			t.numbers[len(row)] = t.numbers[len(row)] || number
		} else if text != "" {
			t.note(strings.ToLower(heading) + " " + text)
		}
	}
}

func (t *table) String() string {
	widths := t.widths()
	var b strings.Builder
	for _, row := range t.rows {
		line := ""
		for i, cell := range row {
			space := strings.Repeat(" ", max(widths[i]-uniseg.StringWidth(cell), 0))
			switch {
			case i == 0 && len(row) > 1 && uniseg.StringWidth(cell) > widths[0]:
				line = cell + "\n" + strings.Repeat(" ", widths[0])
			case t.numbers[i]:
				line += space + cell
			default:
				line += cell + space
			}
			line += "  "
		}
		b.WriteString(strings.TrimRight(line, " ") + "\n")
	}
	return b.String()
}

// wraps reports whether the first cell of a row gets its own line.
func (t *table) wraps() bool {
	first := t.widths()[0]
	return slices.ContainsFunc(t.rows, func(row []string) bool { return len(row) > 1 && uniseg.StringWidth(row[0]) > first })
}

// widths returns the widths of the columns.
func (t *table) widths() []int {
	widths := make([]int, len(t.rows[0]))
	room := columns // the width that remains for the columns further left
	for i := len(widths) - 1; i >= 0; i-- {
		for _, row := range t.rows {
			if n := uniseg.StringWidth(row[min(i, len(row)-1)]); len(row) > 1 && (i > 0 || n <= room) {
				widths[i] = max(widths[i], n)
			}
		}
		room -= widths[i] + 2
	}
	return widths
}

// short cuts a name to most characters. It leaves out the middle, since names of nodes usually differ at one
// end.
func short(name string, most int) string {
	if len(name) <= most {
		return name
	}
	return name[:most/2] + "…" + name[len(name)-(most-1)/2:]
}
