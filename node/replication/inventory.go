package replication

import (
	"slices"
	"time"

	"github.com/tokenring/tokenring/node/ownership"
)

// backer returns the boot of a node with a complete replica of an owned partition, or 0.
func (k *Keeper) backer(i int) uint64 {
	for _, r := range k.replicas[i] {
		if r != nil && !r.passing {
			if box := k.boxes[r.to]; box != nil && !box.lacks(i) {
				return r.to
			}
		}
	}
	return 0
}

// unheard returns the age of the oldest change that is on its way to a replica. A node that has stopped may have
// no replicas any more, and never hears of the changes that were sent to it before. The lock is held.
func (k *Keeper) unheard() (oldest time.Duration) {
	kept := map[uint64]bool{} // by boot
	for i := range k.replicas {
		for _, r := range k.replicas[i] {
			if r != nil {
				kept[r.to] = true
			}
		}
	}
	for _, box := range k.boxes {
		if !kept[box.boot] {
			continue
		}
		for i := range box.flying {
			if begun := box.flying[i].begun; begun > 0 {
				oldest = max(oldest, k.now()-begun)
			}
		}
	}
	return oldest
}

func (k *Keeper) stranded() (buckets int, silent []string) {
	parts, silent := k.machine.Stranded()
	for _, i := range parts {
		buckets += max(k.buckets.Len(i), k.stash.Len(i))
	}
	return buckets, silent
}

// place is that of the machine, corrected for incomplete replicas. The lock is held.
func (k *Keeper) place(i int, incompleteHere []int) ownership.Place {
	p := k.machine.Place(i)
	if _, found := slices.BinarySearch(incompleteHere, i); found {
		p.Complete = false
	}
	for _, r := range k.replicas[i] {
		if r != nil && k.boxes[r.to] != nil && k.boxes[r.to].lacks(i) {
			p.Copied, p.WithoutZoneCopy = false, k.config.Zone != ""
		}
	}
	return p
}

// counts are those of the machine, corrected for incomplete replicas. The lock is held.
func (k *Keeper) counts() ownership.Counts {
	c, here := k.machine.Counts(), k.buckets.Incomplete()
	doubtful := slices.Clone(here)
	for _, box := range k.boxes {
		doubtful = append(doubtful, box.incomplete...)
	}
	slices.Sort(doubtful)
	for _, i := range slices.Compact(doubtful) {
		counted, is := k.machine.Place(i), k.place(i, here)
		if counted.Copied && !is.Copied {
			c.Copied--
		}
		if is.WithoutZoneCopy && !counted.WithoutZoneCopy {
			c.WithoutZoneCopy++
		}
		if counted.Complete && !is.Complete {
			c.Copies--
		}
	}
	return c
}
