package datadir

import (
	"encoding/binary"
	"slices"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// A ledger has a bucket's usage counters per owner, for merging. In a partition record the ledgers come after all buckets, where
// older releases stop reading. So the format version stays 1, and a node can be rolled back.

// Flags that say which optional fields of a bucket follow in the record.
const (
	hasWriter = 1 << iota // if unset, the writer (the id of the owner that counted the usage) is the previous bucket's
	hasWritten
	hasLedger
	hasBilling
	hasHistory
	hasOptions
	hasLock
	isLifted
	isPaused // the key's lock is a pause; older releases ignore this flag, and see a lockout
)

// A ledgerEncoder encodes the ledgers and the other optional fields of a list of buckets.
type ledgerEncoder struct {
	body   []byte
	writer bucket.Writer
}

func (e *ledgerEncoder) reset() { *e = ledgerEncoder{body: e.body[:0]} }

func (e *ledgerEncoder) bucket(st *bucket.State) {
	at, flags := len(e.body), uint64(0)
	if st.Writer != e.writer {
		flags |= hasWriter
		e.body, e.writer = binary.AppendUvarint(e.body, uint64(st.Writer)), st.Writer
	}
	if st.Written != 0 {
		flags |= hasWritten
		e.body = binary.AppendUvarint(e.body, uint64(st.Written))
	}
	if st.Ledger != "" {
		flags |= hasLedger
		e.body = appendText(e.body, string(st.Ledger))
	}
	if b := st.Limit.Billing(); b != (bucket.Billing{}) {
		flags |= hasBilling
		e.body = binary.AppendUvarint(binary.AppendUvarint(e.body, uint64(b.AnchorDay)), uint64(b.Keep))
	}
	if st.History != "" {
		flags |= hasHistory
		e.body = appendText(e.body, string(st.History))
	}
	if o := st.Limit.Options(); o != (bucket.Options{}) {
		flags |= hasOptions
		e.body = binary.AppendUvarint(binary.AppendUvarint(e.body, uint64(o.MaxWait)), uint64(o.Lockout))
	}
	if st.Lock != (bucket.Lock{}) {
		flags |= hasLock
		e.body = binary.AppendUvarint(binary.AppendUvarint(e.body, uint64(st.Lock.At)), uint64(st.Lock.Until))
	}
	if st.Lock.Lifted {
		flags |= isLifted
	}
	if st.Lock.Paused {
		flags |= isPaused
	}
	var head [binary.MaxVarintLen64]byte
	e.body = slices.Insert(e.body, at, binary.AppendUvarint(head[:0], flags)...)
}

// ledgers reads what a ledgerEncoder has written for these buckets.
func (d *decoder) ledgers(states []bucket.State) {
	var writer bucket.Writer
	for i := range states {
		st, flags := &states[i], d.uvarint()
		if flags&hasWriter != 0 {
			writer = bucket.Writer(d.uvarint())
		}
		st.Writer = writer
		if flags&hasWritten != 0 {
			st.Written = int64(d.uvarint())
		}
		if flags&hasLedger != 0 {
			st.Ledger = bucket.Ledger(d.text())
		}
		var err error
		if flags&hasBilling != 0 {
			st.Limit, err = st.Limit.WithBilling(bucket.Billing{AnchorDay: int(d.nonNegative()), Keep: time.Duration(d.nonNegative())})
		}
		if flags&hasHistory != 0 {
			st.History = bucket.History(d.text())
		}
		if flags&hasOptions != 0 {
			if o := (bucket.Options{MaxWait: time.Duration(d.nonNegative()), Lockout: time.Duration(d.nonNegative())}); err == nil {
				st.Limit, err = st.Limit.WithOptions(o)
			}
		}
		if flags&hasLock != 0 {
			st.Lock = bucket.Lock{At: d.nonNegative(), Until: d.nonNegative(), Lifted: flags&isLifted != 0, Paused: flags&isPaused != 0}
		}
		fitsLimit := st.Gone || (err == nil && st.History.Valid(st.Limit))
		if !fitsLimit || !st.Ledger.Valid() || !st.Lock.Valid() {
			d.fail()
		}
	}
}
