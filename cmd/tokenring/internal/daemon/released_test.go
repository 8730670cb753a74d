package daemon

import (
	"testing"

	"github.com/tokenring/tokenring/test/support/released"
)

// Deployments depend on the names of variables and settings, so these must stay.
func TestReleasedSettings(t *testing.T) {
	names := []string{"variable " + TokenVariable, "variable " + CAVariable}
	for name := range unprefixed {
		names = append(names, "variable "+name)
	}
	for _, v := range referenceVariables {
		names = append(names, "variable of ratelimit "+v.name)
	}
	for _, s := range allSettings {
		names = append(names, "variable "+Variable(s.name), "setting "+s.name)
	}
	released.Keep(t, "settings", names)
}
