// Package provision writes the files of a secured cluster, for tokenring init: settings, keys and certificates for each
// host, and credentials for callers and operators. It never overwrites or deletes a file.
package provision

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"
)

// A Request has the arguments of tokenring init, as they were typed.
type Request struct {
	Cluster string
	Out     string
	Hosts   []string
	SANs    []string // further names in the certificates for clients
	Renew   bool     // issue new certificates for existing hosts, instead of adding hosts
	Remove  string   // a host to take out; Hosts then replace it

	ProtectUsage bool // write protect-usage for these hosts and all later ones
}

// A plan is what a run writes and prints.
type plan struct {
	files []file
	steps string
	moves []move // precede the files
}

// Run writes the files, and returns the text that says what to do next. After an error, nothing was written.
func Run(ctx context.Context, r Request) (string, error) {
	p, err := r.plan(time.Now())
	if err != nil {
		return "", err
	}
	if err := writeAll(ctx, r.Out, p.files, p.moves...); err != nil {
		return "", fmt.Errorf("--out: %w", err)
	}
	return p.steps, nil
}

func (r Request) plan(now time.Time) (plan, error) {
	if err := checkClusterName(r.Cluster); err != nil {
		return plan{}, err
	}
	if r.Out == "" {
		return plan{}, errors.New("--out is missing: expected the directory to write to")
	}
	if r.Remove != "" && r.Renew {
		return plan{}, errors.New("--remove and --renew exclude each other: expected one run for each")
	}
	if len(r.Hosts) == 0 && !r.Renew && r.Remove == "" {
		return plan{}, errors.New("no host is given: expected the DNS name or IP address of each, such as 10.0.0.1 10.0.0.2 10.0.0.3")
	}
	hosts, err := parseHosts(r.Hosts)
	if err != nil {
		return plan{}, err
	}
	sans, err := parseSANs(r.SANs)
	if err != nil {
		return plan{}, err
	}
	dir := filepath.Clean(r.Out)
	unused, err := isUnused(dir)
	switch {
	case err != nil:
		return plan{}, fmt.Errorf("--out: %w: expected a directory that you can write to", err)
	case unused && r.Renew:
		return plan{}, fmt.Errorf("--renew: %q has no cluster: expected the directory that init has written in --out", dir)
	case unused && r.Remove != "":
		return plan{}, fmt.Errorf("--remove: %q has no cluster: expected the directory that init has written in --out", dir)
	case unused:
		return r.planCluster(dir, hosts, sans, now)
	}
	c, err := openCluster(r.Cluster, dir, now)
	if err != nil {
		return plan{}, fmt.Errorf("--out: %w", err)
	}
	addsHost := !r.Renew && slices.ContainsFunc(hosts, func(h host) bool { return !slices.Contains(c.hosts, h) })
	if r.ProtectUsage && !c.protectsUsage && !addsHost {
		return plan{}, fmt.Errorf("--protect-usage: no host is new, and no file is ever overwritten: set %q in config.yaml of each host, "+
			"and restart them one at a time", protectSetting)
	}
	if r.Renew {
		return c.planRenewal(hosts, sans)
	}
	if r.Remove != "" {
		return c.planRemoval(r.Remove, hosts, sans, r.ProtectUsage)
	}
	return c.planHosts(hosts, sans, r.ProtectUsage)
}

func (r Request) planCluster(dir string, hosts, sans []host, now time.Time) (plan, error) {
	c, files, err := newCluster(r.Cluster, dir, now)
	if err != nil {
		return plan{}, err
	}
	files = slices.Concat(files, c.addSANs(sans), c.addProtection(r.ProtectUsage))
	ofHosts, err := c.hostFiles(hosts)
	return plan{files: append(files, ofHosts...), steps: c.firstSteps(hosts)}, err
}

// planHosts adds those of the hosts that the cluster lacks.
func (c *cluster) planHosts(hosts, sans []host, protectUsage bool) (plan, error) {
	added := slices.DeleteFunc(hosts, func(h host) bool { return slices.Contains(c.hosts, h) })
	if len(added) == 0 {
		return plan{}, fmt.Errorf("%q already has these hosts, and no file is ever overwritten: expected a new host, "+
			"or --renew for new certificates", c.dir)
	}
	files, hasNewSANs, err := c.addHosts(added, sans, protectUsage)
	return plan{files: files, steps: c.additionSteps(added, hasNewSANs)}, err
}

func (c *cluster) addHosts(added, sans []host, protectUsage bool) (_ []file, hasNewSANs bool, _ error) {
	if err := checkTogether(slices.Concat(c.staying(), added)); err != nil {
		return nil, false, fmt.Errorf("with the hosts that %q already has: %w", c.dir, err)
	}
	for _, h := range added {
		if path := filepath.Join(c.dir, string(h)); exists(path) && h != c.removed {
			return nil, false, fmt.Errorf("%q exists, but is not a host that init has completed: move it away, and try again", path)
		}
	}
	if err := c.loadShared(); err != nil {
		return nil, false, fmt.Errorf("--out: %w", err)
	}
	ofSANs := c.addSANs(sans)
	ofProtection := c.addProtection(protectUsage)
	ofHosts, err := c.hostFiles(added)
	return slices.Concat(ofSANs, ofProtection, ofHosts), len(ofSANs) > 0, err
}

// planRenewal issues new certificates for the hosts, or for all if none is given.
func (c *cluster) planRenewal(hosts, sans []host) (plan, error) {
	if len(hosts) == 0 {
		hosts = c.hosts
	}
	if len(hosts) == 0 {
		return plan{}, fmt.Errorf("--renew: %q lists no host: add one without --renew", filepath.Join(c.dir, hostsDir))
	}
	dir := c.unusedDir(filepath.Join(renewedDir, c.now.UTC().Format(time.DateOnly)))
	files := c.addSANs(sans)
	for _, h := range hosts {
		if !slices.Contains(c.hosts, h) {
			return plan{}, fmt.Errorf("--renew: %q is not a host of this cluster: expected one of %s, or none for all", h, words(c.hosts))
		}
		certificates, err := c.certificates(filepath.Join(dir, string(h)), h)
		if err != nil {
			return plan{}, err
		}
		files = append(files, certificates...)
	}
	return plan{files: files, steps: c.renewalSteps(dir, hosts)}, nil
}

// unusedDir returns a path, with a number at its end if it is taken.
func (c *cluster) unusedDir(first string) string {
	dir := first
	for n := 2; exists(filepath.Join(c.dir, dir)); n++ {
		dir = fmt.Sprintf("%s.%d", first, n)
	}
	return dir
}
