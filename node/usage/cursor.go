package usage

import (
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"hash/crc32"
)

// A cursor is the state of an export between two pages.
type cursor struct {
	Window     window `json:"w"`
	Incomplete bool   `json:"i,omitempty"` // an earlier page had a gap
	Due        int64  `json:"d,omitempty"` // when the next page may be read, in Unix nanoseconds

	// ColocateWith is the limit's colocate_with when the export began. All pages use this value, so that an edit during
	// the export cannot list a key twice.
	ColocateWith string `json:"c,omitempty"`
	Moved        bool   `json:"m,omitempty"` // rows were left out, since they are from before an edit of colocate_with

	// The position in an export from a cluster. A key has one partition throughout an export, so this position stays
	// valid when partitions move.
	Partition int    `json:"p,omitempty"`
	After     []byte `json:"k,omitempty"` // the last key of the partition that was listed
	Batch     int    `json:"n,omitempty"` // how many partitions are expected to fill a page
	// GivenUp has the boot IDs of the owners for which an earlier page has timed out. Later pages do not retry them.
	// The value is true if the owner did not respond at all, and later pages then skip it.
	GivenUp map[uint64]bool `json:"x,omitempty"`

	Scan string `json:"r,omitempty"` // the position in an export from Redis
}

// encode returns text that needs no escaping in a URL. Its checksum covers the query, so that a damaged
// cursor, or one of another export, is refused.
func (c *cursor) encode(q Query) string {
	data, _ := json.Marshal(c) // cannot fail for this type
	return base64.RawURLEncoding.EncodeToString(binary.BigEndian.AppendUint32(data, checksum(q, data)))
}

func decodeCursor(q Query) (c cursor, err error) {
	data, err := base64.RawURLEncoding.DecodeString(q.Cursor)
	end := len(data) - crc32.Size
	if err != nil || end < 0 || binary.BigEndian.Uint32(data[end:]) != checksum(q, data[:end]) || json.Unmarshal(data[:end], &c) != nil {
		return c, errCursor
	}
	return c, nil
}

func checksum(q Query, data []byte) uint32 {
	text := fmt.Appendf(nil, "%s %t %s", q.Limit, q.Previous, data)
	if q.Above != nil {
		text = fmt.Appendf(text, " %d", *q.Above)
	}
	return crc32.ChecksumIEEE(text)
}
