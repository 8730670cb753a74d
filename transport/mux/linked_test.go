package mux

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/tokenring/tokenring/test/support/testseed"
)

// A question whose text ends in "+" is linked with the next one. Calls compete for messages of four questions.
func TestLinkedQuestionsTravelTogether(t *testing.T) {
	random := testseed.Rand(t)
	for _, maxTurn := range []int{1, 2, 3, 16} {
		run(t, func(t *testing.T, m *Mux[*question, *answer], d *dialer) {
			s := <-d.streams
			synctest.Wait()
			m.config.MaxTurn = maxTurn
			var results []<-chan result
			unsent := 0
			for call := range 20 {
				var texts []string
				for series := range 1 + random.IntN(4) {
					name := fmt.Sprint(call, ".", series)
					texts = append(append(texts, slices.Repeat([]string{name + "+"}, random.IntN(4))...), name)
				}
				results, unsent = append(results, ask(t.Context(), m, texts...)), unsent+len(texts)
			}
			for unsent > 0 {
				message := <-s.sent
				for i, q := range message {
					name, linked := strings.CutSuffix(q.text, "+")
					if linked && (i+1 == len(message) || strings.TrimSuffix(message[i+1].text, "+") != name) {
						t.Fatalf("with turns of %d, the series %s is split", maxTurn, name)
					}
				}
				if len(message) > 4 {
					t.Fatalf("a message has %d questions", len(message))
				}
				unsent -= len(message)
				s.answers <- echo(message)
			}
			for _, r := range results {
				if got := <-r; got.err != nil || slices.Contains(got.answered, false) {
					t.Errorf("a call has ended with %+v", got)
				}
			}
		})
	}
}

func TestSeriesThatFitsNoMessageDoesNotBlockTheStream(t *testing.T) {
	run(t, func(t *testing.T, m *Mux[*question, *answer], d *dialer) {
		s := <-d.streams
		synctest.Wait()
		done := ask(t.Context(), m, "a+", "a+", "a+", "a+", "a+", "a+")
		for _, want := range []int{4, 2} {
			message := <-s.sent
			if len(message) != want {
				t.Fatalf("a message has %d questions, want %d", len(message), want)
			}
			s.answers <- echo(message)
		}
		if got := <-done; got.err != nil {
			t.Error(got.err)
		}
	})
}
