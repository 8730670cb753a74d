package released

import (
	"slices"
	"testing"
)

func TestChoiceOfReleases(t *testing.T) {
	all := All(t)
	oldest, newest := all[0], all[len(all)-1]
	for choice, want := range map[string]struct{ commits, since, before []string }{
		"":    {[]string{oldest, newest}, []string{newest}, []string{oldest}},
		"all": {all, all[2:], all[:2]},
	} {
		t.Setenv("RELEASES", choice)
		if got := Commits(t); !slices.Equal(got, want.commits) {
			t.Errorf("RELEASES=%s: the releases are %v, expected %v", choice, got, want.commits)
		}
		if got := Since(t, all[2]); !slices.Equal(got, want.since) {
			t.Errorf("RELEASES=%s: those since the third are %v, expected %v", choice, got, want.since)
		}
		if got := Before(t, all[2]); !slices.Equal(got, want.before) {
			t.Errorf("RELEASES=%s: those before the third are %v, expected %v", choice, got, want.before)
		}
	}
}
