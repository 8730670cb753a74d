package probe

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/support/generated"
)

func TestGeneratedFindings(t *testing.T) {
	verbs := regexp.MustCompile(`%[.\d]*[a-z]`)
	table := generated.Head("Code", "Verdict", "Message", "Likely causes")
	for _, k := range kinds {
		table += generated.Row("`"+k.code+"`", fmt.Sprintf("`%v`", k.verdict), verbs.ReplaceAllString(k.format, "…"), strings.Join(k.causes, " • "))
	}
	generated.KeepTable(t, "../../../../docs/reference/findings.md", "Probe", table)
}
