package daemon

import (
	"fmt"
	"os/user"
	"path/filepath"
	"strings"

	"github.com/tokenring/tokenring/node/limits"
)

// The user of the packaged service, and the directory of its settings.
const (
	serviceUser = "tokenring"
	serviceDir  = "/etc/tokenring/"
)

// unreadableByService returns warnings about a settings file of the package, and the files that it names, if the service
// cannot read them. Operators validate as root, and so would not notice.
func (s *Settings) unreadableByService(config string) []*limits.FileError {
	abs, err := filepath.Abs(config)
	if err != nil || !strings.HasPrefix(abs, serviceDir) {
		return nil
	}
	service, err := user.Lookup(serviceUser)
	if err != nil {
		return nil // the package is not installed
	}
	return s.unreadableBy(service, config)
}

func (s *Settings) unreadableBy(u *user.User, config string) (warnings []*limits.FileError) {
	groups, _ := u.GroupIds() // after an error, only the primary group is checked
	groups = append(groups, u.Gid)
	for _, path := range []string{
		config, s.LimitsFile, s.EnvoyConfig, s.TokensFile, s.GossipKeys, s.PeerCert, s.PeerKey, s.PeerCA, s.TLSCert, s.TLSKey, s.TLSClientCA,
	} {
		if path != "" && modeDeniesReading(path, u.Uid, groups) {
			message := fmt.Sprintf("its mode does not let the user %s read it, so the service would not start: "+
				"give it that user's group, and run chmod g+r on it", u.Username)
			warnings = append(warnings, &limits.FileError{File: path, Faults: []limits.Fault{{Message: message}}})
		}
	}
	return warnings
}
