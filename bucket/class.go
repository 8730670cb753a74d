package bucket

import (
	"slices"
	"strings"
	"unique"

	"github.com/tokenring/tokenring/bucket/internal/algo"
)

// A class is a limit as eviction sees it. The parameters are part of it, since all Envoy rules with one unit share a
// name, as do all keys of CL.THROTTLE. So a flood does not touch keys whose override has other numbers either.
type class struct {
	name  string
	limit Limit
	part  uint8 // see Divide; 0 if the limit is not divided
}

// Parts is how many limits with one name and the same parameters eviction can tell apart.
const Parts = 15

// Four bits of entry.dirty have the part of a bucket, once it was needed.
const (
	partShift = 2
	partBits  = Parts << partShift
)

func partOf(flags uint8) uint8 { return flags & partBits >> partShift }

func classOf(r unique.Handle[algo.Rule], flags uint8) class {
	return class{r.Value().Name, Limit(r.Value().Limit), partOf(flags)}
}

// family returns a class that stands for all whose names begin with the same word, such as all inline limits.
func (c class) family() class {
	word, _, _ := strings.Cut(c.name, " ")
	return class{name: word, part: Parts + 1}
}

// among reports whether the class or its family is in a list.
func (c *class) among(all []class) bool {
	return slices.Contains(all, *c) || slices.Contains(all, c.family())
}

// A Divider returns a function that numbers the limit to which a key belongs, or nil if only one limit has this name and
// these parameters. Numbers count modulo Parts. Both may be called with the lock of a partition.
type Divider func(name string, l Limit) func(key string) int

// Divide lets eviction tell limits apart that differ only in their keys, as Envoy rules with the same numbers do.
func (s *Store) Divide(d Divider) { s.divider.Store(&d) }

// partFunc returns a function that gives a key's partBits, or nil.
func (s *Store) partFunc(name string, l Limit) func(key string) uint8 {
	if d := s.divider.Load(); d != nil {
		if number := (*d)(name, l); number != nil {
			return func(key string) uint8 { return uint8(1+number(key)%Parts) << partShift }
		}
	}
	return nil
}

// classOf returns the class of a take. It is only exact in a crowded store, where it is needed.
func (s *Store) classOf(t *Take) class {
	c := class{name: t.Name, limit: t.Limit}
	if s.crowded() {
		if bits := s.partFunc(t.Name, t.Limit); bits != nil {
			c.part = partOf(bits(t.Key))
		}
	}
	return c
}
