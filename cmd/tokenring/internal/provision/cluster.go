package provision

import (
	"bytes"
	"crypto/rand"
	"crypto/x509"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/tokenring/tokenring/input"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/transport/identity"
)

// The directories beside those of the hosts.
const (
	caDir       = "ca"
	callersDir  = "callers"
	operatorDir = "operator"
	renewedDir  = "renewed"
)

var reservedNames = []string{caDir, callersDir, operatorDir, renewedDir}

// These directories record the hosts and the extra certificate names (SANs) as one empty file each, so that a later run only adds
// files. A host is recorded after its own directory is written, and stays known if the operator moves that directory away.
const (
	hostsDir = caDir + "/hosts"
	sansDir  = caDir + "/sans"
)

// nameFile has the name of the cluster. The operator changes it after tokenring rename.
const nameFile = caDir + "/cluster"

// protectFile is a marker: if it exists, new hosts get the setting protect-usage. The choice cannot be read from the settings of
// earlier hosts, whose directories may have been moved away.
const protectFile = caDir + "/protect-usage"

// The names of the CAs' files in caDir, without .crt and .key.
const (
	peerCA = "peer-ca"
	tlsCA  = "tls-ca"
)

// A sharedFile is the same on all hosts. caDir has its original.
type sharedFile struct {
	name  string
	mode  fs.FileMode
	check func(text []byte) error
}

const (
	gossipKeysName = "gossip.keys"
	tokensName     = "tokens.yaml"
	adminTokenName = "admin-token"
	limitsName     = "limits.yaml"
)

var sharedFiles = []sharedFile{
	{gossipKeysName, secretMode, func(text []byte) error { _, err := members.ParseKeyring(text); return err }},
	{tokensName, secretMode, func(text []byte) error { _, err := identity.ParseTokens(text); return err }},
	{limitsName, publicMode, func(text []byte) error { _, err := limits.Parse(text, limits.Allow); return err }},
}

// A cluster is the content of an output directory.
type cluster struct {
	name string
	dir  string
	now  time.Time
	// Any certificate from the peers CA lets its holder join the cluster, so another CA signs those that nodes present to clients.
	peers, clients *authority
	hosts, sans    []host
	removed        host // one of hosts that this run removes, or ""
	protectsUsage  bool
	shared         map[string][]byte // the files that are the same on all hosts, by name; nil until loadShared
	sources        []string          // the paths from which loadShared has read
}

// newCluster returns a cluster without hosts, and its files.
func newCluster(name, dir string, now time.Time) (*cluster, []file, error) {
	peers, err := newAuthority(name, "peers", now)
	if err != nil {
		return nil, nil, err
	}
	clients, err := newAuthority(name, "client ports", now)
	if err != nil {
		return nil, nil, err
	}
	callerToken := hex.EncodeToString(random(24))
	operatorToken := hex.EncodeToString(random(24))
	adminToken := hex.EncodeToString(random(24))
	c := &cluster{name: name, dir: dir, now: now, peers: peers, clients: clients, shared: map[string][]byte{
		gossipKeysName: []byte(base64.StdEncoding.EncodeToString(random(32)) + "\n"),
		tokensName:     fmt.Appendf(nil, tokensTemplate, callerToken, operatorToken, adminToken),
		limitsName:     []byte(starterLimits),
	}}
	files := slices.Concat(peers.files(caDir, peerCA), clients.files(caDir, tlsCA), c.sharedFilesIn(caDir),
		c.credentials(callersDir, callerToken), c.credentials(operatorDir, operatorToken))
	files = append(files, file{filepath.Join(operatorDir, adminTokenName), []byte(adminToken + "\n"), secretMode})
	return c, append(files, file{nameFile, []byte(name + "\n"), publicMode}), nil
}

func random(size int) []byte {
	b := make([]byte, size)
	rand.Read(b) // cannot fail
	return b
}

// isUnused reports whether the directory is missing or empty.
func isUnused(dir string) (bool, error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return true, nil
	}
	return len(entries) == 0, err
}

// openCluster reads what earlier runs have written.
func openCluster(name, dir string, now time.Time) (*cluster, error) {
	if !exists(filepath.Join(dir, caDir)) {
		return nil, fmt.Errorf("%q is not empty, and has no directory %s: expected a new or empty directory, "+
			"or all that init has written", dir, caDir)
	}
	c := &cluster{name: name, dir: dir, now: now, protectsUsage: exists(filepath.Join(dir, protectFile))}
	var err error
	c.peers, err = c.readAuthority(peerCA)
	if err != nil {
		return nil, err
	}
	if err := c.checkName(); err != nil {
		return nil, err
	}
	c.clients, err = c.readAuthority(tlsCA)
	if err != nil {
		return nil, err
	}
	c.sans, err = c.readNames(sansDir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	c.hosts, err = c.readNames(hostsDir)
	return c, c.explainMissing(err)
}

// checkName returns an error if the directory is that of another cluster.
func (c *cluster) checkName() error {
	path := filepath.Join(c.dir, nameFile)
	data, err := os.ReadFile(path)
	if err != nil {
		return c.explainMissing(err)
	}
	text, err := input.Text(data)
	if err != nil {
		return fmt.Errorf("read %s: %w", path, err)
	}
	if name := string(bytes.TrimSpace(text)); name != c.name {
		return fmt.Errorf("%q belongs to the cluster %.80q, not to %q: expected that name in --cluster, or another directory. "+
			"If you have renamed the cluster, write its new name into %s", c.dir, name, c.name, path)
	}
	return nil
}

// explainMissing adds the remedy to an error about a missing file.
func (c *cluster) explainMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%q is incomplete: %w: restore that, or start again in a new directory if no node uses these keys", c.dir, err)
	}
	return err
}

func (c *cluster) readAuthority(name string) (*authority, error) {
	path := filepath.Join(c.dir, caDir, name)
	cert, err := os.ReadFile(path + ".crt")
	if err != nil {
		return nil, c.explainMissing(err)
	}
	key, err := os.ReadFile(path + ".key")
	if err != nil {
		return nil, c.explainMissing(err)
	}
	a, err := parseAuthority(keyPair{cert, key}, c.now)
	if err != nil {
		return nil, fmt.Errorf("read %s.crt and its key: %w", path, err)
	}
	return a, nil
}

// readNames lists hostsDir or sansDir. It skips what is not a name, such as the hidden files of a file manager.
func (c *cluster) readNames(dir string) (names []host, err error) {
	entries, err := os.ReadDir(filepath.Join(c.dir, dir))
	for _, e := range entries {
		if hostProblem(e.Name()) == "" {
			names = append(names, host(e.Name()))
		}
	}
	return names, err
}

// loadShared reads the shared files for a new host.
func (c *cluster) loadShared() error {
	c.shared = map[string][]byte{}
	for _, f := range sharedFiles {
		path, data, err := c.currentCopy(f.name)
		if err != nil {
			return err
		}
		text, err := input.Text(data)
		if err == nil {
			err = f.check(text)
		}
		if err != nil {
			return fmt.Errorf("a new host would get %s, which is invalid: %w", path, err)
		}
		c.shared[f.name] = data
		c.sources = append(c.sources, path)
	}
	return nil
}

// currentCopy returns the first copy of a shared file that was edited in a host's directory, or else the original.
func (c *cluster) currentCopy(name string) (path string, data []byte, err error) {
	originalPath := filepath.Join(c.dir, caDir, name)
	original, err := os.ReadFile(originalPath)
	if err != nil {
		return "", nil, c.explainMissing(err)
	}
	var unedited []string
	for _, h := range c.hosts {
		path := filepath.Join(c.dir, string(h), name)
		data, err := os.ReadFile(path)
		switch {
		case errors.Is(err, fs.ErrNotExist): // the operator has moved this copy to its host
		case err != nil:
			return "", nil, err
		case !bytes.Equal(data, original):
			return path, data, nil
		default:
			unedited = append(unedited, path)
		}
	}
	return append(unedited, originalPath)[0], original, nil
}

func (c *cluster) sharedFilesIn(dir string) (files []file) {
	for _, f := range sharedFiles {
		files = append(files, file{filepath.Join(dir, f.name), c.shared[f.name], f.mode})
	}
	return files
}

// credentials returns what a client needs.
func (c *cluster) credentials(dir, token string) []file {
	return []file{
		{filepath.Join(dir, "ca.crt"), c.clients.cert, publicMode},
		{filepath.Join(dir, "token"), []byte(token + "\n"), secretMode},
	}
}

func (p keyPair) files(dir, name string) []file {
	path := filepath.Join(dir, name)
	return []file{{path + ".key", p.key, secretMode}, {path + ".crt", p.cert, publicMode}}
}

// addSANs adds names to all later certificates, and returns the files that record them.
func (c *cluster) addSANs(names []host) (files []file) {
	for _, name := range distinct(names) {
		if !slices.Contains(c.sans, name) {
			c.sans = append(c.sans, name)
			files = append(files, file{filepath.Join(sansDir, string(name)), nil, publicMode})
		}
	}
	return files
}

// addProtection turns on protect-usage for all hosts added from now on, if isWanted. It returns the marker file to write, if any.
func (c *cluster) addProtection(isWanted bool) []file {
	if !isWanted || c.protectsUsage {
		return nil
	}
	c.protectsUsage = true
	return []file{{protectFile, nil, publicMode}}
}

// certificates issues the two certificates of a host.
func (c *cluster) certificates(dir string, h host) ([]file, error) {
	peer, err := c.peers.issue(h, nil, c.now, x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth)
	if err != nil {
		return nil, err
	}
	server, err := c.clients.issue(h, slices.Concat(commonNames, c.sans), c.now, x509.ExtKeyUsageServerAuth)
	if err != nil {
		return nil, err
	}
	return slices.Concat(peer.files(dir, "peer"), server.files(dir, "tls")), nil
}

// hostFiles returns the directories of new hosts, and then their entries in hostsDir.
func (c *cluster) hostFiles(added []host) ([]file, error) {
	var files, entries []file
	all := sorted(c.staying(), added)
	for _, h := range added {
		dir := string(h)
		certificates, err := c.certificates(dir, h)
		if err != nil {
			return nil, err
		}
		files = append(files, certificates...)
		files = append(files, c.sharedFilesIn(dir)...)
		files = append(files, file{filepath.Join(dir, peerCA+".crt"), c.peers.cert, publicMode},
			file{filepath.Join(dir, "config.yaml"), c.configOf(h, all), publicMode})
		entries = append(entries, file{filepath.Join(hostsDir, dir), nil, publicMode})
	}
	return append(files, entries...), nil
}

// sorted returns the hosts of all lists, in the order in which hostsDir lists them.
func sorted(lists ...[]host) []host {
	all := slices.Concat(lists...)
	slices.Sort(all)
	return all
}

func distinct(names []host) []host { return slices.Compact(sorted(names)) }

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}
