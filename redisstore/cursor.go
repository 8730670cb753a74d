package redisstore

import (
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"strconv"

	"github.com/cespare/xxhash/v2"

	"github.com/tokenring/tokenring/bucket"
)

// ErrCursor is wrapped by the error for a cursor that did not come from [Store.Usage] with the same query.
var ErrCursor = errors.New("invalid cursor")

var errForeignCursor = fmt.Errorf("%w: expected the next_cursor of a page for the same limit and period", ErrCursor)

// mostRecent is how many recently listed keys a cursor remembers, in order to skip those that SCAN repeats.
const mostRecent = 64

// A listCursor is the position at which a listing continues. It has no node-specific state, so any node can use it.
type listCursor struct {
	cursorHead
	// recent has the hashes of the last keys that were listed from this server, the oldest first. When Redis's hash table has
	// shrunk, SCAN repeats the keys just before its cursor, and no others.
	recent []uint64
}

// cursorHead is the part of a listCursor that has a fixed size.
type cursorHead struct {
	Layout  uint32 // layout.id, to detect that keys have moved between servers
	Server  uint32 // index in layout.servers of the server being scanned
	Boot    uint32 // hash of the server's run_id: a SCAN cursor means nothing to another process
	Scan    uint64 // cursor of SCAN
	Keys    uint64 // number of keys in the server's database when the last page began
	Scanned uint64 // about how many of them were visited
	Listed  uint64 // number of rows listed from this server so far
}

// nextServer moves the cursor to the first key of the next server.
func (c *listCursor) nextServer() {
	*c = listCursor{cursorHead: cursorHead{Layout: c.Layout, Server: c.Server + 1}}
}

// remember records that the key with this hash was listed.
func (c *listCursor) remember(hash uint64) {
	c.Listed++
	c.recent = append(c.recent[max(len(c.recent)+1-mostRecent, 0):], hash)
}

// covers reports whether recent has all keys that SCAN may repeat after the database has shrunk from c.Keys to keys.
// SCAN repeats one bucket of Redis's hash table, into which about c.Keys/keys earlier buckets were merged.
func (c *listCursor) covers(keys uint64) bool {
	const margin = 8 // a bucket of the hash table can have several keys
	if c.Listed <= mostRecent {
		return true
	}
	span := mostRecent * max(float64(c.Scanned)/float64(c.Listed), 1) // how many keys were scanned to find the recent ones
	return margin*float64(c.Keys) <= span*float64(keys)
}

// encode returns the cursor as text for a URL.
func (c *listCursor) encode(q bucket.UsageQuery) string {
	b, _ := binary.Append(nil, binary.BigEndian, c.cursorHead) // cannot fail for values of a fixed size
	b, _ = binary.Append(b, binary.BigEndian, c.recent)
	return base64.RawURLEncoding.EncodeToString(binary.BigEndian.AppendUint32(b, checksum(b, q)))
}

// checksum ties a cursor to its query, and reveals one that was cut or mistyped.
func checksum(b []byte, q bucket.UsageQuery) uint32 {
	return uint32(xxhash.Sum64String(string(b) + q.Name + "\x00" + strconv.FormatBool(q.Previous)))
}

// parseCursor reads what encode has returned for the same query.
func parseCursor(text string, q bucket.UsageQuery) (c listCursor, err error) {
	const hashBytes, sumBytes = 8, 4
	head := binary.Size(c.cursorHead)
	if len(text) > base64.RawURLEncoding.EncodedLen(head+mostRecent*hashBytes+sumBytes) {
		return c, errForeignCursor
	}
	b, err := base64.RawURLEncoding.Strict().DecodeString(text)
	end := len(b) - sumBytes
	if err != nil || end < head || (end-head)%hashBytes != 0 || binary.BigEndian.Uint32(b[end:]) != checksum(b[:end], q) {
		return c, errForeignCursor
	}
	c.recent = make([]uint64, (end-head)/hashBytes)
	_, _ = binary.Decode(b, binary.BigEndian, &c.cursorHead) // the length was checked
	_, _ = binary.Decode(b[head:], binary.BigEndian, c.recent)
	return c, nil
}
