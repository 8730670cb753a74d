package loadgen

import (
	"math/rand/v2"
	"strconv"
)

// Keys are the keys that callers ask for, and how often they ask for each.
type Keys struct {
	// All keys are concatenated in one string. With a string for each key, every garbage collection would have to scan
	// them all, and would stall the load for milliseconds.
	text   string
	ends   []int // the offset in text at which each key ends
	spread Spread
}

func pack(count int, spread Spread, appendKey func(to []byte, i int) []byte) Keys {
	var text []byte
	ends := make([]int, count)
	for i := range ends {
		text = appendKey(text, i)
		ends[i] = len(text)
	}
	return Keys{string(text), ends, spread}
}

func (k Keys) key(i int) string {
	if i == 0 {
		return k.text[:k.ends[0]]
	}
	return k.text[k.ends[i-1]:k.ends[i]]
}

// A Spread says how often each key is asked for.
type Spread string

// Uniform asks for all keys equally often. Zipf asks for the n-th key about 1/n as often as for the first.
// Hot asks for a single key.
const (
	Uniform Spread = "uniform"
	Zipf    Spread = "zipf"
	Hot     Spread = "hot"
)

// zipfExponent is just above 1, because the generator does not work with 1 or less.
const zipfExponent = 1.01

// NewKeys returns count keys that begin with prefix, or one for Hot.
func NewKeys(prefix string, count int, spread Spread) Keys {
	if spread == Hot {
		count = 1
	}
	return pack(count, spread, func(to []byte, i int) []byte { return strconv.AppendInt(append(to, prefix...), int64(i), 10) })
}

// KeysOf returns the given keys, with the spread Uniform.
func KeysOf(names []string) Keys {
	return pack(len(names), Uniform, func(to []byte, i int) []byte { return append(to, names[i]...) })
}

// draw returns a function that returns the next key of a caller.
func (k Keys) draw(caller uint64) func() string {
	r := rand.New(rand.NewPCG(caller, 1))
	switch {
	case len(k.ends) == 1:
		return func() string { return k.text }
	case k.spread == Zipf:
		z := rand.NewZipf(r, zipfExponent, 1, uint64(len(k.ends)-1))
		return func() string { return k.key(int(z.Uint64())) }
	}
	return func() string { return k.key(r.IntN(len(k.ends))) }
}
