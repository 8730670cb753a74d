package usage

import (
	"maps"
	"os"
	"regexp"
	"slices"
	"testing"

	"github.com/tokenring/tokenring/test/support/generated"
)

const exportAgain = "Export again when all nodes are connected. If a node hangs, end its process."

// onlyInReports explains the reasons that the list of open gaps never has. The command adds the last two.
var onlyInReports = map[Reason]explanation{
	Crash:         {"of the two seconds before a node was killed may be missing", "Nothing: the report stays complete."},
	Unreachable:   {"could not be read", exportAgain},
	PeriodEnded:   {"is of another period, since one ended during the export", "Export again."},
	EarlierPage:   {"is missing from an earlier page of the report", exportAgain},
	OldVersion:    {"is on a node whose release has no usage reports", "[Upgrade](../upgrading.md) the node."},
	"interrupted": {"is on a page that could not be requested", exportAgain},
	"not_counted": {"may be missing, since the records begin after --counted-since", "Check the date. If it is right, use a [backup](../backup.md#restore) or an earlier export."},
}

func TestGeneratedFindings(t *testing.T) {
	all := maps.Clone(explanations)
	maps.Copy(all, onlyInReports)
	source, err := os.ReadFile("gap.go")
	if err != nil {
		t.Fatal(err)
	}
	for _, found := range regexp.MustCompile(`Reason = "(\w+)"`).FindAllSubmatch(source, -1) {
		if _, explained := all[Reason(found[1])]; !explained {
			t.Errorf("nothing explains %s", found[1])
		}
	}
	table := generated.Head("Reason", "Meaning", "What to do")
	for _, reason := range slices.Sorted(maps.Keys(all)) {
		table += generated.Row("`"+string(reason)+"`", "Some usage "+all[reason].doubt, all[reason].remedy)
	}
	generated.KeepTable(t, "../../docs/reference/findings.md", "Gaps", table)
}
