package limitsfile

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/test/support/golden"
)

func TestFilesThatDifferForAMinute(t *testing.T) {
	var log strings.Builder
	metrics := prometheus.NewRegistry()
	w, begin := NewDriftDetector(metrics, slog.New(slog.NewTextHandler(&log, nil))), time.Now()
	for _, step := range []struct {
		second int
		boot   uint64
		file   uint32
		state  members.State
		logs   string
		differ float64
	}{
		{0, 2, 8, members.Active, "", 0},
		{59, 2, 8, members.Active, "", 0},
		{60, 2, 8, members.Active, " b ", 1},
		{62, 2, 9, members.Active, "", 1},
		{64, 2, 7, members.Active, "level=INFO", 0},
		{66, 2, 8, members.Active, "", 0},
		{200, 3, 8, members.Active, "", 0}, // it has restarted
		{260, 3, 8, members.Dead, "", 0},
		{300, 4, 0, members.Active, "", 0}, // an older release
		{400, 4, 0, members.Active, "", 0},
	} {
		log.Reset()
		self, other := members.Member{Self: true}, members.Member{}
		self.ID, self.Boot, self.LimitsFile, self.State = "a", 1, 7, members.Active
		other.ID, other.Boot, other.LimitsFile, other.State = "b", step.boot, step.file, step.state
		w.Compare(members.View{self, other}, begin.Add(time.Duration(step.second)*time.Second))
		if got := testutil.ToFloat64(metrics); got != step.differ || !strings.Contains(log.String(), step.logs) || step.logs == "" && log.Len() > 0 {
			t.Errorf("%+v: the metric is %v, and the log has %q", step, got, &log)
		}
		if _, message, logged := strings.Cut(log.String(), " msg="); logged {
			golden.Text(t, fmt.Sprint("second ", step.second), message)
		}
	}
}
