package events

import (
	"encoding/base64"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"maps"
	"slices"
	"sort"
)

// A cursor says which events a consumer has read. Any node can continue from it.
type cursor struct {
	since int64               // Query.Since of the first page, in Unix milliseconds; it also applies to later pages
	runs  map[uint64]position // read positions, by incarnation (the id of one process of a node)
}

// A position is how far a consumer has read the events of one run (process) of a node.
type position struct {
	seq  uint64
	hour int64 // when the run was last seen, in hours since 1970
	gone bool  // the run has ended, and the consumer has all its events or was told that they are missing
}

const (
	cursorVersion = 1
	mostPositions = 4096
)

var errCursor = errors.New("cursor: it is damaged or not from this route: expected the next_cursor of an earlier response, or none")

// forget bounds the size of the cursor. It drops the read positions for node processes that were last seen before hour,
// and keeps at most the mostPositions newest.
func (c *cursor) forget(hour int64) {
	boots := slices.Collect(maps.Keys(c.runs))
	sort.Slice(boots, func(i, j int) bool { return c.runs[boots[i]].hour > c.runs[boots[j]].hour })
	for i, boot := range boots {
		if i >= mostPositions || c.runs[boot].hour < hour {
			delete(c.runs, boot)
		}
	}
}

func (c *cursor) String() string {
	b := binary.AppendUvarint([]byte{cursorVersion}, uint64(c.since))
	for _, boot := range slices.Sorted(maps.Keys(c.runs)) {
		p := c.runs[boot]
		last := uint64(p.hour) << 1
		if p.gone {
			last++
		}
		b = binary.AppendUvarint(binary.AppendUvarint(binary.AppendUvarint(b, boot), p.seq), last)
	}
	return base64.RawURLEncoding.EncodeToString(binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(b)))
}

func parseCursor(s string) (cursor, error) {
	b, err := base64.RawURLEncoding.Strict().DecodeString(s)
	end := len(b) - crc32.Size
	if err != nil || end < 2 || b[0] != cursorVersion || binary.BigEndian.Uint32(b[end:]) != crc32.ChecksumIEEE(b[:end]) {
		return cursor{}, errCursor
	}
	var numbers []uint64
	for b = b[1:end]; len(b) > 0; {
		n, size := binary.Uvarint(b)
		if size <= 0 {
			return cursor{}, errCursor
		}
		numbers, b = append(numbers, n), b[size:]
	}
	if len(numbers)%3 != 1 || len(numbers)/3 > mostPositions {
		return cursor{}, errCursor
	}
	c := cursor{since: int64(numbers[0]), runs: map[uint64]position{}}
	for run := range slices.Chunk(numbers[1:], 3) {
		c.runs[run[0]] = position{seq: run[1], hour: int64(run[2] >> 1), gone: run[2]&1 == 1}
	}
	return c, nil
}
