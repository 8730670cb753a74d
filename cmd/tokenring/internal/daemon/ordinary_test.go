package daemon

import "testing"

func TestOrdinarySettingsFiles(t *testing.T) {
	for _, config := range []string{
		"id: 007\njoin:\n  # - 10.0.0.1:7946\ntrusted-callers:\n  # - 10.0.0.0/8\n",
		`{"$schema": "./config.schema.json", "id": "007", "join": null, "trusted-callers": []}`,
	} {
		t.Chdir(t.TempDir())
		file(t, "config.yaml", config)
		s, err := loadFrom(t, []string{"--config", "config.yaml"}, nil)
		if err != nil || s.ID != "007" || len(s.Join) > 0 || len(s.TrustedCallers) > 0 {
			t.Errorf("%s: %+v, %v", config, s, err)
		}
	}
}
