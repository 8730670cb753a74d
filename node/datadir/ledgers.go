package datadir

import (
	"encoding/binary"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// Ledgers follow all buckets of a partition, where older releases stop reading. So the format stays 1, and a node can be
// rolled back.

// Flags that say which fields of a bucket's ledger follow.
const (
	hasWriter = 1 << iota // otherwise it is that of the bucket before
	hasWritten
	hasLedger
	hasBilling
	hasHistory
)

// A ledgerEncoder writes the ledgers of one list of buckets.
type ledgerEncoder struct {
	body   []byte
	writer bucket.Writer
}

func (e *ledgerEncoder) reset() { *e = ledgerEncoder{body: e.body[:0]} }

func (e *ledgerEncoder) bucket(st *bucket.State) {
	flags := len(e.body)
	e.body = append(e.body, 0)
	if st.Writer != e.writer {
		e.body[flags] |= hasWriter
		e.body, e.writer = binary.AppendUvarint(e.body, uint64(st.Writer)), st.Writer
	}
	if st.Written != 0 {
		e.body[flags] |= hasWritten
		e.body = binary.AppendUvarint(e.body, uint64(st.Written))
	}
	if st.Ledger != "" {
		e.body[flags] |= hasLedger
		e.body = appendText(e.body, string(st.Ledger))
	}
	if b := st.Limit.Billing(); b != (bucket.Billing{}) {
		e.body[flags] |= hasBilling
		e.body = binary.AppendUvarint(binary.AppendUvarint(e.body, uint64(b.AnchorDay)), uint64(b.Keep))
	}
	if st.History != "" {
		e.body[flags] |= hasHistory
		e.body = appendText(e.body, string(st.History))
	}
}

// ledgers reads what a ledgerEncoder has written for these buckets.
func (f *fields) ledgers(states []bucket.State) {
	var writer bucket.Writer
	for i := range states {
		st, flags := &states[i], f.number()
		if flags&hasWriter != 0 {
			writer = bucket.Writer(f.number())
		}
		if st.Writer = writer; flags&hasWritten != 0 {
			st.Written = int64(f.number())
		}
		if flags&hasLedger != 0 {
			st.Ledger = bucket.Ledger(f.text())
		}
		var err error
		if flags&hasBilling != 0 {
			st.Limit, err = st.Limit.WithBilling(bucket.Billing{AnchorDay: int(f.signed()), Keep: time.Duration(f.signed())})
		}
		if flags&hasHistory != 0 {
			st.History = bucket.History(f.text())
		}
		if !st.Ledger.Valid() || !st.Gone && (err != nil || !st.History.Valid(st.Limit)) {
			f.fail()
		}
	}
}
