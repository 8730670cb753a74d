package daemon

import (
	"github.com/tokenring/tokenring/cmd/tokenring/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
)

var (
	issueInto  = fixture.IssueInto
	file       = fixture.File
	message    = fixture.Message
	domainFile = fixture.DomainFile
	directory  = fixture.Directory
	link       = fixture.Link
	configMap  = fixture.ConfigMap
	unusedAddr = harness.FreeAddr
)
