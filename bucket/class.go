package bucket

import (
	"slices"
	"strings"
	"unique"

	"github.com/tokenring/tokenring/bucket/internal/algo"
)

// A class identifies a limit for eviction. The name is not enough, since all Envoy rules with one time unit share a
// name, as do all keys of the Redis command CL.THROTTLE. So a class includes the parameters. As a side effect, a key
// whose override has other parameters is in another class, and a flood of new keys under the same name spares it.
type class struct {
	name  string
	limit Limit
	part  uint8 // distinguishes limits with equal name and parameters (see Divide); otherwise 0
}

// Parts is the number of limits with equal name and parameters that eviction can distinguish: see Divide.
const Parts = 15

// Four bits of entry.flags cache class.part: which of several limits with equal name and parameters the bucket belongs
// to. They are 0 until eviction first needs that.
const (
	partShift = 2
	partBits  = Parts << partShift
)

func partOf(flags uint8) uint8 { return flags & partBits >> partShift }

func classOf(r unique.Handle[algo.Rule], flags uint8) class {
	return class{r.Value().Name, Limit(r.Value().Limit), partOf(flags)}
}

// family returns a class that represents all limits whose names begin with the same word, such as all inline limits
// (those whose parameters come with the request).
func (c class) family() class {
	word, _, _ := strings.Cut(c.name, " ")
	return class{name: word, part: Parts + 1}
}

// among reports whether the list has this limit, or the entry that stands for all similarly named ones: see family.
func (c *class) among(all []class) bool {
	return slices.Contains(all, *c) || slices.Contains(all, c.family())
}

// A Divider distinguishes limits that share a name and parameters. It returns a function that maps a key to the number
// of its limit, modulo Parts, or nil if there is only one such limit. Both functions may be called while a partition is
// locked.
type Divider func(name string, l Limit) func(key string) int

// Divide lets eviction distinguish limits that differ only in their keys, such as Envoy rules with the same parameters.
func (s *Store) Divide(d Divider) { s.divider.Store(&d) }

// partFunc returns a function that says, as partBits, which of several limits with this name and these parameters a key
// belongs to. It returns nil if there is only one such limit: see Divider.
func (s *Store) partFunc(name string, l Limit) func(key string) uint8 {
	if d := s.divider.Load(); d != nil {
		if number := (*d)(name, l); number != nil {
			return func(key string) uint8 { return uint8(1+number(key)%Parts) << partShift }
		}
	}
	return nil
}

// classOf identifies the limit of t for eviction. It tells limits with equal name and parameters apart (class.part)
// only if the store is nearly full, since only eviction needs that.
func (s *Store) classOf(t *Take) class {
	c := class{name: t.Name, limit: t.Limit}
	if s.crowded() {
		if bits := s.partFunc(t.Name, t.Limit); bits != nil {
			c.part = partOf(bits(t.Key))
		}
	}
	return c
}
