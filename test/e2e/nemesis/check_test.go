package nemesis

import (
	"errors"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"
)

const ms, second = time.Millisecond, time.Second

var (
	three  = &Limit{Name: "three", Burst: 3}            // never refills
	steady = &Limit{Name: "steady", Rate: 10, Burst: 2} // 10 a second
	silent = Fault{Kind: stop, Nodes: []string{"b"}, Begin: 2 * second, End: 7 * second, Healed: 9 * second}
)

// said is an answer that node a gave its caller after 2 ms, as node b had decided.
func said(l *Limit, at time.Duration, allowed bool) Answer {
	return Answer{Key: l.Name, Limit: l, Cost: 1, Asked: "a", Decided: "b", Start: at - 2*ms, End: at, Allowed: allowed}
}

// gave returns answers that took that many tokens, one every 10 ms.
func gave(l *Limit, from time.Duration, tokens int) (answers []Answer) {
	for i := range tokens {
		answers = append(answers, said(l, from+time.Duration(i)*10*ms, true))
	}
	return answers
}

// but applies a change to answers.
func but(change func(a *Answer), answers ...Answer) []Answer {
	for i := range answers {
		change(&answers[i])
	}
	return answers
}

func degraded(a *Answer) { a.Degraded, a.Allowed, a.Decided = true, true, "a" }
func failed(a *Answer)   { a.Err, a.Allowed = errors.New("refused"), false }
func refused(a *Answer)  { a.Err, a.Allowed = syscall.ECONNREFUSED, false }

// by sets the node that decided.
func by(node string, answers []Answer) []Answer {
	return but(func(a *Answer) { a.Decided = node }, answers...)
}

func TestJudge(t *testing.T) {
	fall := Fault{Kind: kill, Nodes: []string{"b"}, Begin: 2 * second, End: 3 * second, Healed: 4 * second}
	parted := Fault{Kind: split, Sides: 2, Begin: 2 * second, End: 7 * second, Healed: 9 * second}
	allLeave := Fault{Kind: leaveAll, Nodes: []string{"a", "b"}, Begin: 2 * second, End: 5 * second, Healed: 7 * second}
	allFall := allLeave
	allFall.Kind, allFall.Lag = killAll, second
	judgeAll(t, []verdict{
		{name: "nothing"},
		{name: "a whole burst, then denied", answers: append(gave(three, second, 3), said(three, 2*second, false))},
		{name: "one token too many", answers: gave(three, second, 4), want: "allowed 4 in 32ms: 1 too many"},
		{name: "one too many, hours apart", answers: slices.Concat(gave(three, second, 3), gave(three, 9000*second, 1)), want: "1 too many"},
		{name: "one too many while a node joins", answers: gave(three, second, 4), faults: []Fault{{Kind: join, Nodes: []string{"c"}, Begin: second, End: second, Healed: 2 * second}}, want: "1 too many"},
		{name: "a refilled token", answers: slices.Concat(gave(steady, second, 2), gave(steady, second+100*ms, 1))},
		{name: "a token before it is refilled", answers: slices.Concat(gave(steady, second, 2), gave(steady, second+90*ms, 1)), want: "1 too many"},
		{name: "too many after a long pause", answers: slices.Concat(gave(steady, second, 2), gave(steady, 60*second, 3)), want: "1 too many"},

		{name: "degraded answers take no tokens", answers: slices.Concat(gave(three, second, 3), but(degraded, gave(three, 3*second, 3)...)), faults: []Fault{silent}},
		{name: "the last decision of a killed node is forgotten", answers: slices.Concat(gave(three, 2*second-5*ms, 1), by("c", gave(three, 2100*ms, 3))), faults: []Fault{fall}},
		{name: "but no older decision", answers: slices.Concat(gave(three, 2*second-50*ms, 1), by("c", gave(three, 2100*ms, 3))), faults: []Fault{fall}, want: "1 too many, of which faults explain 0"},
		{name: "nor a decision of another node", answers: by("c", slices.Concat(gave(three, 2*second-5*ms, 1), gave(three, 2100*ms, 3))), faults: []Fault{fall}, want: "1 too many"},
		{name: "all nodes leave and remember everything", answers: slices.Concat(gave(three, second, 3), but(refused, gave(three, 3*second, 9)...), []Answer{said(three, 6*second, false)}), faults: []Fault{allLeave}},
		{name: "all nodes leave and forget a token", answers: slices.Concat(gave(three, 2*second-5*ms, 1), gave(three, 6*second, 3)), faults: []Fault{allLeave}, want: "1 too many, of which faults explain 0"},
		{name: "a token is lost while no node runs", answers: slices.Concat(gave(three, second, 2), but(refused, gave(three, 3*second, 9)...), []Answer{said(three, 8*second, false)}), faults: []Fault{allLeave}, want: "denied with tokens left"},
		{name: "all nodes are killed and forget what came after their snapshots", answers: slices.Concat(gave(three, 1200*ms, 3), gave(three, 6*second, 3)), faults: []Fault{allFall}},
		{name: "but nothing older", answers: slices.Concat(gave(three, 900*ms, 3), gave(three, 6*second, 3)), faults: []Fault{allFall}, want: "3 too many, of which faults explain 0"},
		{name: "a degraded answer of a node that is not ready yet", answers: but(degraded, said(three, 4900*ms, true)), faults: []Fault{allLeave}},
		{name: "an error once a node is ready again", answers: but(refused, said(three, 6*second, true)), faults: []Fault{allFall}, want: "a caller of a got an error"},
		{name: "a burst for each side of a split", answers: slices.Concat(gave(three, second, 3), gave(three, 5*second, 3)), faults: []Fault{parted}},
		{name: "but no more than a burst for each side", answers: slices.Concat(gave(three, second, 3), gave(three, 5*second, 4)), faults: []Fault{parted}, want: "4 too many, of which faults explain 3"},
		{name: "and none once the split has healed", answers: gave(three, 10*second, 4), faults: []Fault{parted}, want: "1 too many, of which faults explain 0"},

		{name: "denied with a token left", answers: append(gave(three, second, 2), said(three, 2*second, false)), want: "denied with tokens left"},
		{name: "denied while the last token is taken", answers: append(gave(three, second, 3), said(three, second+19*ms, false))},
		{name: "denied though refilled", answers: append(gave(steady, second, 2), said(steady, 2*second, false)), want: "denied with tokens left"},
		{name: "denied after a split, with what was spent before counted twice", answers: slices.Concat(gave(three, second, 2), []Answer{said(three, 12*second, false)}),
			faults: []Fault{parted}, want: "denied with tokens left"},
		{name: "a degraded check may have taken a token", answers: slices.Concat(gave(three, second, 2), but(degraded, said(three, 3*second, true)),
			[]Answer{said(three, 4*second, false)}), faults: []Fault{silent}},

		{name: "an error", answers: but(failed, said(three, second, true)), want: "a caller of a got an error: refused"},
		{name: "an error of a killed node", answers: but(func(a *Answer) { failed(a); a.Asked = "b" }, said(three, 2*second, true)), faults: []Fault{fall}},
		{name: "an error of another node", answers: but(failed, said(three, 2*second, true)), faults: []Fault{fall}, want: "a caller of a got an error"},
		{name: "a late answer", answers: but(func(a *Answer) { a.End += budget + margin }, said(three, second, true)), want: "a answered after"},
		{name: "the Go client asks three nodes during a fault", answers: but(goTakes(3*budget), said(three, 2*second, true)), faults: []Fault{silent}},
		{name: "the Go client asks three nodes without a fault", answers: but(goTakes(3*budget), said(three, 2*second, true)), want: "client answered after"},
		{name: "the Go client exceeds its timeout", answers: but(goTakes(clientTimeout+margin+ms), said(three, 2*second, true)),
			faults: []Fault{silent}, want: "client answered after"},
		{name: "a degraded answer without a fault", answers: but(degraded, said(three, second, true)), want: "no fault explains it"},
		{name: "a degraded answer while a node leaves", answers: but(degraded, said(three, second, true)),
			faults: []Fault{{Kind: leave, Nodes: []string{"c"}, Begin: second, End: second, Healed: second}}, want: "no fault explains it"},
		{name: "a degraded answer while firewalls are lifted", answers: but(degraded, said(three, 8200*ms, true)),
			faults: []Fault{{Kind: split, Sides: 2, Begin: 2 * second, Lift: 8 * second, End: 9 * second, Healed: 10 * second}}},
		{name: "a key that never heals", answers: but(degraded, said(three, 3*second, true), said(three, 12*second, true)), faults: []Fault{silent}, want: "12.000s a check of three got a degraded answer"},
		{name: "a cluster that never heals", faults: []Fault{{Kind: split, Sides: 2, Begin: second, End: 2 * second}}, want: "has not healed"},
		{name: "a cluster that heals late on a busy machine", faults: []Fault{{Kind: split, Sides: 2, Begin: second, End: 2 * second},
			{Kind: stall, Nodes: []string{"b"}, Begin: 8 * second, End: 9 * second, Healed: 10 * second}}},
	})
}

// A verdict is a history, and what Judge must find in it.
type verdict struct {
	name    string
	answers []Answer
	faults  []Fault
	want    string // part of what is wrong, "" if nothing is
}

func judgeAll(t *testing.T, tests []verdict) {
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			wrongs, _ := Judge(History{Answers: test.answers, Faults: test.faults})
			var text []string
			for _, w := range wrongs {
				text = append(text, w.String())
			}
			if test.want == "" && len(wrongs) > 0 || test.want != "" && (len(wrongs) != 1 || !strings.Contains(text[0], test.want)) {
				t.Errorf("got %q, want %q", text, test.want)
			}
		})
	}
}

func TestJudgeZones(t *testing.T) {
	two := Fault{Kind: killTwo, Nodes: []string{"b", "e"}, Begin: 2 * second, End: 3 * second, Healed: 4 * second}
	killed, stopped := two, two
	killed.Kind, stopped.Kind = killZone, stopZone
	reset := slices.Concat(gave(three, second, 3), by("c", gave(three, 2500*ms, 3)))
	judgeAll(t, []verdict{
		{name: "any two nodes may take a bucket with them", answers: reset, faults: []Fault{two}},
		{name: "but a killed zone may not", answers: reset, faults: []Fault{killed}, want: "3 too many, of which faults explain 0"},
		{name: "nor a stopped zone", answers: reset, faults: []Fault{stopped}, want: "3 too many, of which faults explain 0"},
		{name: "the last decision of a zone is forgotten", answers: slices.Concat(gave(three, 2*second-5*ms, 1), by("c", gave(three, 2500*ms, 3))), faults: []Fault{killed}},
		{name: "an error outside the zone", answers: but(failed, said(three, 2500*ms, true)), faults: []Fault{killed}, want: "a caller of a got an error"},
	})
}

func TestTolls(t *testing.T) {
	answers := slices.Concat(gave(three, second, 3), but(degraded, said(three, 3*second, true)), gave(three, 4*second, 2))
	_, tolls := Judge(History{Answers: answers, Faults: []Fault{
		{Kind: split, Sides: 2, Begin: 2 * second, End: 5 * second, Healed: 6 * second},
	}})
	if want := (Toll{Answers: 3, Degraded: 1, Dark: second, Beyond: 2, Slowest: 2 * ms}); tolls[0] != want {
		t.Errorf("got %+v, want %+v", tolls[0], want)
	}
}

// goTakes makes an answer one of the Go client that took so long.
func goTakes(d time.Duration) func(*Answer) {
	return func(a *Answer) { a.Asked, a.End = viaGo, a.Start+d }
}
