package peer

import (
	"fmt"

	"github.com/tokenring/tokenring/bucket"
	peerv1 "github.com/tokenring/tokenring/proto/peer/v1"
)

// appendDetail appends the fields of a bucket that a plain rate lacks, such as leases and per-owner usage counters, if it has any.
// At is the bucket's index in the message.
func appendDetail(st *bucket.State, at int, all []*peerv1.Detail) []*peerv1.Detail {
	if st.End == 0 && st.Leases == "" && st.Forked == "" && st.Written == 0 && st.Ledger == "" && st.History == "" &&
		st.Lock == (bucket.Lock{}) {
		return all
	}
	return append(all, &peerv1.Detail{
		At: uint32(at), EndUnixNs: st.End, Leases: []byte(st.Leases), Forked: []byte(st.Forked),
		WrittenUnixNs: st.Written, Ledger: []byte(st.Ledger), History: []byte(st.History),
		LockAtUnixNs: st.Lock.At, LockUntilUnixNs: st.Lock.Until, LockLifted: st.Lock.Lifted, LockPaused: st.Lock.Paused,
	})
}

// readDetails validates what appendDetail has written, and copies it into states.
func readDetails(all []*peerv1.Detail, states []bucket.State) error {
	for _, d := range all {
		if !below(d.GetAt(), len(states)) {
			return fmt.Errorf("position %d of a detail: expected one below %d", d.GetAt(), len(states))
		}
		st := &states[d.At]
		st.End = d.GetEndUnixNs()
		st.Leases = bucket.Leases(d.GetLeases())
		st.Forked = bucket.Leases(d.GetForked())
		if !st.Leases.Valid() || !st.Forked.Valid() {
			return fmt.Errorf("leases of %d and %d bytes in a bucket: expected whole ones, at most %d",
				len(st.Leases), len(st.Forked), bucket.MaxPlaces)
		}
		st.Written, st.Ledger = d.GetWrittenUnixNs(), bucket.Ledger(d.GetLedger())
		if !st.Ledger.Valid() {
			return fmt.Errorf("the ledger of bucket %d is malformed", d.At)
		}
		st.History = bucket.History(d.GetHistory())
		if !st.History.Valid(st.Limit) {
			return fmt.Errorf("the history of bucket %d is malformed", d.At)
		}
		st.Lock = bucket.Lock{At: d.GetLockAtUnixNs(), Until: d.GetLockUntilUnixNs(), Lifted: d.GetLockLifted(), Paused: d.GetLockPaused()}
		if !st.Lock.Valid() {
			return fmt.Errorf("the lock of bucket %d is malformed", d.At)
		}
		if st.Limit.HasLeases() {
			st.Deficit = int64(st.Leases.Len())
		}
	}
	return nil
}

const leaseBytes = len(bucket.LeaseID{})

// readLeaseIDs splits concatenated lease ids, of which there must be exactly want.
func readLeaseIDs(ids []byte, want int) ([]bucket.LeaseID, error) {
	if len(ids) != want*leaseBytes {
		return nil, fmt.Errorf("%d bytes for %d leases: expected %d for each", len(ids), want, leaseBytes)
	}
	if want == 0 {
		return nil, nil
	}
	all := make([]bucket.LeaseID, want)
	for i := range all {
		copy(all[i][:], ids[i*leaseBytes:])
	}
	return all, nil
}
