package redisstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/redis/go-redis/v9"

	"github.com/tokenring/tokenring/bucket"
)

const (
	scanCount = 256                    // keys per SCAN and per pipeline of reads; small, since Redis runs no check meanwhile
	pageTime  = 500 * time.Millisecond // a page of a listing ends after this time, even if it is empty
)

var (
	errRestarted = errors.New("it was restarted or replaced during the listing, so its remaining keys are missing")
	errShrunk    = errors.New("most of its keys went away during the listing, so some may be listed twice")
)

// globEscaper makes a text match only itself in a pattern of SCAN.
var globEscaper = strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`, `]`, `\]`)

// Usage returns one page of the keys that have used a quota: unsorted rows, whose number the argument most limits. The cursor is ""
// for the first page, and next is "" after the last. A page before that may be short or empty. Any store with the same servers can
// go on from a cursor. Begin is 0 if an older release has written the bucket of a quota without [bucket.Billing].
//
// A key that has usage throughout the listing is in exactly one page, unless there is an error. An error that wraps
// ErrCursor ends the listing. Any other says why it is incomplete: the rows are valid, and next leads to the rest.
func (s *Store) Usage(ctx context.Context, q bucket.UsageQuery, cursor string, most int) (rows []bucket.KeyUsage, next string, err error) {
	if q.Only != bucket.KeysWithUsage {
		return s.keys(ctx, q, cursor, most)
	}
	rows, next, err = s.list(ctx, q, cursor, most, quotas(func(b storedQuota, now time.Time) bucket.KeyUsage { return b.usage(q, now) }))
	if err == nil {
		err = s.unwrittenUsage(ctx)
	}
	return rows, next, err
}

// keys lists keys page by page like Usage, but for any kind of limit, not only quotas. The caller may delete keys meanwhile, so one
// can be listed twice. The first byte of a cursor says which kind of limit is being scanned.
func (s *Store) keys(ctx context.Context, q bucket.UsageQuery, cursor string, most int) ([]bucket.KeyUsage, string, error) {
	kinds := [...]string{"", "quota", "window", "concurrent"}
	cursor = cmp.Or(cursor, "0")
	at := int(cursor[0] - '0')
	if at >= len(kinds) {
		return nil, "", errForeignCursor
	}
	selected := func(_ string, values []any, now time.Time) (row bucket.KeyUsage) {
		if q.Only == bucket.AllKeys || numbers(values[0])[0] > now.UnixMicro() {
			row.Used = 1
		}
		return row
	}
	rows, next, err := s.list(ctx, q, cursor[1:], most, selection{kinds[at], []string{"lock"}, selected})
	if errors.Is(err, errShrunk) {
		err = nil
	}
	if next == "" {
		at++
	}
	if at < len(kinds) {
		next = strconv.Itoa(at) + next
	}
	return rows, next, err
}

// DeleteQuota deletes all buckets of the named quota.
func (s *Store) DeleteQuota(ctx context.Context, name string) (err error) {
	for cursor, more := "", true; more && err == nil; more = cursor != "" {
		_, cursor, err = s.list(ctx, bucket.UsageQuery{Name: name}, cursor, scanCount, selection{kind: "quota"})
	}
	return err
}

// A selection says which buckets a listing has.
type selection struct {
	kind   string   // the kind of limit, as it appears in Redis keys: see keyOf
	fields []string // the hash fields whose values are passed to row
	// row returns the row of a bucket without its key. Used is 0 if the listing leaves it out. If row is nil, the buckets are deleted.
	row func(key string, values []any, now time.Time) bucket.KeyUsage
}

func quotas(row func(storedQuota, time.Time) bucket.KeyUsage) selection {
	return selection{"quota", quotaFields, func(_ string, values []any, now time.Time) bucket.KeyUsage { return row(parseQuota(values), now) }}
}

// list returns one page of the selected buckets. Cursors and errors are as for Usage.
func (s *Store) list(ctx context.Context, q bucket.UsageQuery, cursor string, most int, sel selection) (_ []bucket.KeyUsage, next string, err error) {
	p := page{selection: sel, prefix: keyOf(sel.kind, q.Name, ""), most: max(most, 1), shared: s.shared, until: time.Now().Add(pageTime)}
	if cursor != "" {
		if p.at, err = parseCursor(cursor, q); err != nil {
			return nil, "", err
		}
	}
	if p.layout, err = s.router.layout(ctx); err != nil {
		return nil, "", fmt.Errorf("list usage: %w", err)
	}
	var moved error
	if cursor != "" && p.at.Layout != p.layout.id {
		moved = fmt.Errorf("list usage in redis: %w", errMoved)
	} else if !p.serversLeft() {
		return nil, "", errForeignCursor
	}
	p.at.Layout = p.layout.id
	for err == nil && !p.full && p.serversLeft() {
		a := p.layout.servers[p.at.Server]
		if err = p.visit(ctx, a); err != nil {
			err = fmt.Errorf("list usage in redis %s: %w", a.name(), err)
		}
	}
	if p.serversLeft() {
		next = p.at.encode(q)
	}
	return p.rows, next, cmp.Or(err, moved)
}

// A page is the state of one call of Store.list, which collects one page of rows.
type page struct {
	selection
	prefix string // common prefix of the Redis keys to list
	most   int
	until  time.Time
	layout layout
	shared *shared

	at   listCursor
	rows []bucket.KeyUsage
	seen map[uint64]bool // hashes of the current server's keys in this page and at the end of the previous one
	full bool
}

func (p *page) serversLeft() bool { return int64(p.at.Server) < int64(len(p.layout.servers)) }

// visit adds rows from the server at the cursor, over a connection that no check uses. The cursor moves on to the next
// server if this one is finished or has failed.
func (p *page) visit(ctx context.Context, a address) error {
	ctx, cancel := context.WithTimeout(ctx, pageTime+p.shared.connectTimeout)
	defer cancel()
	var finished bool
	var doubt error // set if this server's rows may be inexact, although the listing can go on
	err := a.visit(ctx, func(c *conn) (err error) {
		before, rows := p.at, len(p.rows)
		if err := p.greet(ctx, c); err != nil {
			return err
		}
		if finished, err = p.scan(ctx, a, c); err != nil {
			return err
		}
		keys, err := c.DBSize(ctx).Uint64()
		if err == nil && len(p.rows) > rows && !before.covers(min(keys, p.at.Keys)) {
			doubt = errShrunk
		}
		doubt = cmp.Or(err, doubt, p.layout.confirm(ctx, a, c))
		return nil
	})
	if finished || err != nil {
		p.at.nextServer()
	}
	return cmp.Or(err, doubt)
}

// greet records the Redis server's run_id and number of keys in the cursor. It fails if the cursor is from another Redis process.
func (p *page) greet(ctx context.Context, c *conn) (err error) {
	if p.at.Keys, err = c.DBSize(ctx).Uint64(); err != nil {
		return err
	}
	info, err := c.Info(ctx, "server").Result()
	if err != nil && !replied(err) { // a user without the right to INFO can still list
		return err
	}
	_, id, _ := strings.Cut(info, "run_id:")
	id, _, _ = strings.Cut(id, "\n")
	boot := uint32(xxhash.Sum64String(id))
	if p.at.Scan != 0 && p.at.Boot != boot {
		return errRestarted
	}
	p.at.Boot = boot
	return nil
}

// scan adds rows until the page is full or the server has no more keys, and reports the latter.
func (p *page) scan(ctx context.Context, a address, c *conn) (finished bool, err error) {
	p.seen = map[uint64]bool{}
	for _, hash := range p.at.recent {
		p.seen[hash] = true
	}
	pattern := globEscaper.Replace(p.prefix) + "*"
	for count := min(p.most, scanCount); !p.full && !finished; {
		keys, next, err := c.Scan(ctx, p.at.Scan, pattern, int64(count)).Result()
		if err != nil {
			return false, err
		}
		rows, err := p.read(ctx, a, c, keys)
		if err != nil {
			return false, err
		}
		switch room := p.most - len(p.rows); {
		case len(rows) <= room:
			p.add(rows)
			p.at.Scan = next
			p.at.Scanned = p.at.Scanned + uint64(count)
			finished = next == 0
			p.full = len(rows) == room || time.Now().After(p.until)
			count = min(2*count, scanCount)
		case count > 1 && 2*room >= p.most:
			// SCAN returned more rows than fit, since COUNT is only a hint. A cursor cannot resume within a reply, so ask for fewer.
			count = min(count/2, room)
		case count > 1:
			p.full = true
		default: // even COUNT 1 returned too many rows. The next page repeats this SCAN, and skips the keys that were listed
			p.add(rows[:room])
			p.full = true
		}
	}
	return finished, nil
}

func (p *page) add(rows []bucket.KeyUsage) {
	for _, row := range rows {
		if hash := xxhash.Sum64String(row.Key); !p.seen[hash] { // one reply of SCAN may have a key twice
			p.seen[hash] = true
			p.at.remember(hash)
			p.rows = append(p.rows, row)
		}
	}
}

// read returns the rows of those keys that have usage and are not listed yet. That takes one round trip.
func (p *page) read(ctx context.Context, a address, c *conn, keys []string) (rows []bucket.KeyUsage, err error) {
	pipe := c.Pipeline()
	var names []string
	var hashes []*redis.SliceCmd
	for _, key := range keys {
		if name, ok := strings.CutPrefix(key, p.prefix); ok && !p.seen[xxhash.Sum64String(name)] && p.layout.owns(a, key) {
			if p.row == nil {
				pipe.Del(ctx, key)
				continue
			}
			names, hashes = append(names, name), append(hashes, pipe.HMGet(ctx, key, p.fields...))
		}
	}
	if len(names) == 0 {
		_, err = pipe.Exec(ctx)
		return nil, err
	}
	clock := p.shared.clock(ctx, pipe)
	_, _ = pipe.Exec(ctx) // each reply has its own error
	now, err := clock.Result()
	if err != nil {
		return nil, err
	}
	for i, hash := range hashes {
		fields, err := hash.Result()
		if redirected(err) {
			continue // the key has moved to another Redis node, which layout.confirm reports later
		} else if err != nil {
			return nil, err
		}
		if len(fields) != len(p.fields) {
			return nil, errReply
		}
		if row := p.row(names[i], fields, now); row.Used > 0 {
			row.Key = names[i]
			rows = append(rows, row)
		}
	}
	return rows, nil
}

// redirected reports whether a node of a cluster no longer has a key.
func redirected(err error) bool {
	if err == nil {
		return false
	}
	_, moved := redis.IsMovedError(err)
	_, ask := redis.IsAskError(err)
	return moved || ask
}
