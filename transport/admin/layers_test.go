package admin

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/node/limits"
)

func TestBanLastsFromTheTimeOfTheCluster(t *testing.T) {
	corrected := time.Date(2200, 1, 1, 0, 0, 0, 0, time.UTC)
	registry := limits.NewRegistry(limits.RegistryConfig{Node: "a", Now: func() time.Time { return corrected }})
	r, w := httptest.NewRequest(http.MethodPut, here+"/v1/keys/default/ban?key=k&for=1h", nil), httptest.NewRecorder()
	r.RemoteAddr = "127.0.0.1:1"
	Handler(Config{Metrics: prometheus.NewRegistry(), Limits: registry}).ServeHTTP(w, r)
	if !strings.Contains(w.Body.String(), `"expires":"2200-01-01T01:00:00Z"`) {
		t.Errorf("%d %s", w.Code, w.Body)
	}
}
