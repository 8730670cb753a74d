// Package headers builds the response headers that describe a decided check, for the HTTP API and the proxy.
package headers

import (
	"iter"
	"strconv"
)

// A List has response headers. The values of all are in one buffer, so a reused List allocates nothing.
type List struct {
	headers []header
	values  []byte
}

type header struct {
	name []byte
	end  int // where its value ends in List.values
}

// Emptied returns a list without headers that reuses the buffers of l.
func (l *List) Emptied() List { return List{l.headers[:0], l.values[:0]} }

// Add adds a header.
func (l *List) Add(name []byte, value string) {
	l.values = append(l.values, value...)
	l.end(name)
}

func (l *List) addNumber(name []byte, n int64) {
	l.values = strconv.AppendInt(l.values, n, 10)
	l.end(name)
}

// end adds a header whose value is what was appended to l.values since the last header.
func (l *List) end(name []byte) {
	l.headers = append(l.headers, header{name, len(l.values)})
}

// All yields the name and the value of each header.
func (l *List) All() iter.Seq2[[]byte, []byte] {
	return func(yield func(name, value []byte) bool) {
		start := 0
		for _, h := range l.headers {
			if !yield(h.name, l.values[start:h.end]) {
				return
			}
			start = h.end
		}
	}
}
