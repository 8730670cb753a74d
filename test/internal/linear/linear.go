// Package linear decides whether all answers about one bucket can have come from a single exact bucket, which
// decides one check after another, each at some moment between question and answer. If so, the history is
// linearizable: no caller can tell the cluster from one process. Porcupine searches for the order of the
// checks.
package linear

import (
	"fmt"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
)

// A Limit is the rule of a bucket.
type Limit struct {
	Burst int64
	// Every is the time in which one token comes back, 0 for a bucket that never refills.
	Every time.Duration
	// Lost is for how long a bucket may get no tokens back between two checks, because it was on its way to
	// another node. Too many tokens are never excused.
	Lost time.Duration
}

// A Check is one check with its answer.
type Check struct {
	Caller          int           // a caller has one check under way at a time
	Asked, Answered time.Duration // since a moment that is the same for all callers
	Cost            int64         // tokens: 0 looks, below 0 gives back
	Allowed         bool
	Remaining       int64  // below 0 if the answer does not say it
	Asker, Decider  string // the node that was asked, and the one that decided
}

func (c Check) String() string {
	what, verdict := fmt.Sprintf("take %d", c.Cost), "allowed"
	switch {
	case c.Cost == 0:
		what = "look"
	case c.Cost < 0:
		what = fmt.Sprintf("give %d", -c.Cost)
	}
	if !c.Allowed {
		verdict = "denied"
	}
	return fmt.Sprintf("%s: %s, %d left", what, verdict, c.Remaining)
}

// An Event is a change of the cluster. Drawings show it beside the checks.
type Event struct {
	What     string
	From, To time.Duration
}

// A Violation is a history that no single bucket can have produced.
type Violation struct {
	At    time.Duration // when the first answer came that nothing explains
	model porcupine.Model
	info  porcupine.LinearizationInfo
	text  string
}

// Explain looks for an order of the checks in which one bucket, full at first, would give all these answers.
// It returns nil if there is one.
func Explain(l Limit, checks []Check) *Violation {
	history := make([]porcupine.Operation, len(checks))
	for i, c := range checks {
		history[i] = porcupine.Operation{ClientId: c.Caller, Input: c, Call: int64(c.Asked), Return: int64(c.Answered)}
	}
	m := l.model()
	// The search needs no time limit, since it is short as long as few callers ask at once.
	result, info := porcupine.CheckOperationsVerbose(m, history, 0)
	if result == porcupine.Ok {
		return nil
	}
	v := &Violation{model: m, info: info}
	v.locate(checks)
	return v
}

// locate finds the longest order that explains a part of the history, and the check that was answered first
// among the rest.
func (v *Violation) locate(checks []Check) {
	var longest []porcupine.Operation
	for _, order := range slices.Concat(v.info.PartialLinearizationsOperations()...) {
		if len(order) > len(longest) {
			longest = order
		}
	}
	state, explained := v.model.Init(), map[Check]int{}
	for _, op := range longest {
		_, state = v.model.Step(state, op.Input, nil)
		explained[op.Input.(Check)]++
	}
	var first *Check
	for i, c := range checks {
		if explained[c]--; explained[c] < 0 && (first == nil || c.Answered < first.Answered) {
			first = &checks[i]
		}
	}
	v.At = first.Answered
	v.text = fmt.Sprintf("%d of %d checks are explained and leave %s, but not the next: %s (asked at %s after %v, decided by %s, answered after %v)",
		len(longest), len(checks), v.model.DescribeState(state), first, first.Asker, first.Asked.Round(time.Microsecond), first.Decider, first.Answered.Round(time.Microsecond))
}

func (v *Violation) String() string { return v.text }

// Draw writes an HTML page that shows the checks, the orders that explain some of them, and the events.
func (v *Violation) Draw(path string, events []Event) error {
	var notes []porcupine.Annotation
	for _, e := range events {
		notes = append(notes, porcupine.Annotation{Tag: "cluster", Start: int64(e.From), End: int64(e.To), Description: e.What})
	}
	v.info.AddAnnotations(notes)
	if err := porcupine.VisualizePath(v.model, v.info, path); err != nil {
		return fmt.Errorf("draw history: %w", err)
	}
	return nil
}
