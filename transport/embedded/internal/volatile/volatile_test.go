package volatile

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/node/limits"
)

func TestLongWindowsAndLockoutsNeedData(t *testing.T) {
	set, err := limits.Parse([]byte(`limits: [{name: sms, window: 3/day}, {name: ban, rate: 1/s, lockout: 7d},
  {name: login, window: 5/15m, lockout: 1h}]`), limits.Allow)
	if err != nil {
		t.Fatal(err)
	}
	var log strings.Builder
	v := New(slog.New(slog.NewTextHandler(&log, nil)))
	v.WarnAbout(LimitsOf(set))
	v.WarnAbout(LimitsOf(set))
	lines := strings.Split(strings.TrimSpace(log.String()), "\n")
	if len(lines) != 2 || !strings.Contains(lines[0], "a lockout of a day") || !strings.HasSuffix(lines[0], "limits=ban") ||
		!strings.Contains(lines[1], "a window of a day") || !strings.HasSuffix(lines[1], "limits=sms") {
		t.Errorf("the log has %q, expected one warning for ban and one for sms", lines)
	}
}
