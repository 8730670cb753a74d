//go:build long

package repository

import (
	"net/http"
	"testing"
)

// The first run downloads and builds govulncheck.
func TestVulncheck(t *testing.T) {
	harmless := vulnDatabase(t, "2.0.0", nil).URL
	wantVulncheck(t, harmless, 0, "No vulnerabilities found")
	wantVulncheck(t, harmless+"/wrong", 1, "unrecognized vulndb format")
	wantVulncheck(t, vulnDatabase(t, "2.999.0", nil).URL, 3, "GO-0000-0001")
	failsAfterProbe := vulnDatabase(t, "2.0.0", func(r *http.Request) int {
		if r.Method == http.MethodHead {
			return http.StatusOK
		}
		return http.StatusBadGateway
	})
	wantVulncheck(t, failsAfterProbe.URL, 77, "502")
}
