package addressbook

import (
	"fmt"
	"testing"

	"github.com/tokenring/tokenring/node/datadir"
	"github.com/tokenring/tokenring/node/members"
)

func TestBookRemembersMembers(t *testing.T) {
	dir, err := datadir.Open(datadir.Config{Path: t.TempDir(), Cluster: "c", ID: "a"})
	if err != nil {
		t.Fatal(err)
	}
	defer dir.Close()
	b, err := Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	member := func(id string, boot uint64, host string) members.Member {
		return members.Member{ID: id, Boot: boot, Gossip: host + ":7946", Self: id == "a", State: members.Active}
	}
	for _, step := range []struct {
		name string
		view members.View
		want string
	}{
		{"a lone node saves nothing", members.View{member("a", 1, "x")}, ""},
		{"members join", members.View{member("a", 1, "x"), member("b", 2, "y"), member("c", 3, "z")}, "a1 b2 c3 "},
		{"a lone node keeps its old incarnation", members.View{member("a", 4, "x")}, "a1 b2 c3 "},
		{"a member that has left stays", members.View{member("a", 4, "x"), member("c", 5, "z")}, "a4 c5 b2 "},
		{"another node takes its address", members.View{member("a", 4, "x"), member("d", 6, "y")}, "a4 d6 c5 "},
	} {
		if err := b.update(step.view); err != nil {
			t.Fatal(err)
		}
		b, err = Open(dir)
		if err != nil {
			t.Fatal(err)
		}
		got := ""
		for _, m := range b.Members() {
			got += fmt.Sprint(m.ID, m.Boot, " ")
		}
		if got != step.want {
			t.Errorf("%s: the book has %q, want %q", step.name, got, step.want)
		}
	}
}
