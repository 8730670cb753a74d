package ledger

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/tokenring/tokenring/test/support/property"
)

// encodedScenarios together fill every field of a ledger.
var encodedScenarios = []scenario{quota, hugeQuota, rate, fullQuota, leases}

// withoutExpiry returns what a Text records of a ledger. The expiry of held leases is in their LeaseText.
func withoutExpiry(g Ledger) Ledger {
	g = clone(g)
	for i := range g.Held {
		g.Held[i].Until = 0
	}
	return g
}

// checkRoundTrip also checks the methods that read a text without decoding it.
func checkRoundTrip(t *rapid.T, g Ledger) {
	text := g.Encode()
	got, ok := text.Decode()
	if !ok {
		t.Fatalf("the text of %+v is invalid", g)
	}
	mustEqual(t, "the decoded ledger differs", got, withoutExpiry(g))

	if shares, reset, keep := text.Head(); shares != int64(len(g.shares)) || reset != g.ResetAt || keep != g.KeepUntil {
		t.Fatalf("Head returns %d, %d and %d for %+v", shares, reset, keep, g)
	}
	hasCredit := slices.ContainsFunc(g.shares, func(s share) bool { return s.credit.units > 0 && s.credit.refunded > g.ResetAt })
	if text.HasCredit() != hasCredit {
		t.Fatalf("HasCredit is %v for %+v", !hasCredit, g)
	}
	for _, s := range g.shares {
		if want, _ := g.find(s.writer &^ TagMask); text.SharesBefore(s.writer) != want {
			t.Fatalf("SharesBefore(%d) is %d for %+v, want %d", s.writer, text.SharesBefore(s.writer), g, want)
		}
	}
}

func TestTextRoundTrips(t *testing.T) {
	forHistories(t, encodedScenarios, func(t *rapid.T, h *history) {
		for _, n := range h.nodes {
			checkRoundTrip(t, n.Ledger)
		}
	})
}

// A text that was cut short is invalid. One that a later release has appended to is valid.
func TestTextOfAnotherLength(t *testing.T) {
	forHistories(t, []scenario{quota, leases}, func(t *rapid.T, h *history) {
		g := h.anyCopy()
		text := g.Encode()
		for length := 1; length < len(text); length++ {
			if text[:length].Valid() {
				t.Fatalf("%d of the %d bytes of %+v are valid", length, len(text), g)
			}
		}
		got, _ := (text + Text(rapid.String().Draw(t, "appended"))).Decode()
		mustEqual(t, "appended fields change the ledger", got, withoutExpiry(g))
	})
}

// checkAnyText reads a text in every way. If it is valid, it must be a ledger that can be merged and encoded again.
func checkAnyText(t *rapid.T, text Text) {
	text.Head()
	text.HasCredit()
	text.SharesBefore(^Writer(0))
	g, ok := text.Decode()
	if !ok {
		mustEqual(t, "an invalid text returns a ledger", g, Ledger{})
		return
	}
	for i := 1; i < len(g.shares); i++ {
		if g.shares[i-1].writer >= g.shares[i].writer {
			t.Fatalf("the writers of %+v are not sorted", g)
		}
	}
	checkRoundTrip(t, g)
	join(g, g)
}

func TestArbitraryBytes(t *testing.T) {
	property.Check(t, func(t *rapid.T) {
		bytes := rapid.SliceOf(rapid.Byte()).Draw(t, "bytes")
		checkAnyText(t, Text(bytes))
		if all := LeaseText(bytes).Decode(0); len(all) > LeaseText(bytes).Len() {
			t.Fatalf("%d bytes have %d leases", len(bytes), len(all))
		}
	})
}

// Random bytes are rejected within the first fields, so these texts reach the rest of the decoder.
func TestDamagedText(t *testing.T) {
	forHistories(t, []scenario{quota, leases}, func(t *rapid.T, h *history) {
		g := h.anyCopy()
		text := g.Encode()
		flip := rapid.ByteMin(1).Draw(t, "flipped bits")
		for i := range len(text) {
			damaged := []byte(text)
			damaged[i] ^= flip
			checkAnyText(t, Text(damaged))
		}
	})
}

// A LeaseText has the time that is left, so it can be decoded on a node with another monotonic clock.
func TestLeaseTextRoundTrips(t *testing.T) {
	forHistories(t, []scenario{expiringLeases}, func(t *rapid.T, h *history) {
		offset := rapid.Int64Range(-longHold, longHold).Draw(t, "offset")
		for _, n := range h.nodes {
			var want Leases
			for _, l := range h.current(n.Ledger).Held {
				want = append(want, Lease{ID: l.ID, Until: l.Until + offset})
			}
			text := n.Held.Encode(h.now)
			if got := text.Decode(h.now + offset); !text.Valid() || text.Len() != len(want) || !slices.Equal(got, want) {
				t.Fatalf("decoded %+v, want %+v", got, want)
			}
		}
	})
}
