package limits

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

func TestSavedFileWithAMissingRecordIsRefused(t *testing.T) {
	var text strings.Builder
	text.WriteString("limits:\n- name: api\n  rate: 1/s\n  overrides:\n")
	for i := range 10_000 {
		fmt.Fprintf(&text, "  - {key: k%0400d, rate: 2/s}\n", i)
	}
	set, err := Parse([]byte(text.String()), Allow)
	if err != nil {
		t.Fatal(err)
	}
	records, keep := set.records(), func(*Rule) error { return nil }
	if _, err := FromRecords(records, Allow, keep); err != nil || len(records) < 2 {
		t.Fatalf("%d records: %v", len(records), err)
	}
	for i := range records {
		_, err := FromRecords(slices.Delete(slices.Clone(records), i, i+1), Allow, keep)
		if !strings.Contains(fmt.Sprint(err), "records are left") {
			t.Errorf("without record %d: %v", i, err)
		}
	}
}
