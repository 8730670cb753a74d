package simulation

import (
	"cmp"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/node/datadir"
	"github.com/tokenring/tokenring/node/replication"
)

// A disk is the data directory of a machine while one process uses it. When that ends, its files are copied to the next disk, so
// nothing that it writes while it closes has an effect.
type disk struct {
	*datadir.Dir
	path string

	mu     sync.Mutex       // guards what follows
	synced map[string]int64 // by file, the length that survives a power loss
	full   bool
	hung   chan struct{} // closed when it responds again; nil if it does
}

// An image has the files of a disk by name.
type image map[string][]byte

// mount gives a machine a disk with these files.
func (c *cluster) mount(m *machine, files image) {
	d := &disk{path: c.t.TempDir(), synced: map[string]int64{}}
	for name, data := range files {
		c.must(os.WriteFile(filepath.Join(d.path, name), data, 0o600))
	}
	volume := 1 + m.restores
	var err error
	d.Dir, err = datadir.Open(datadir.Config{
		Path: d.path, Cluster: "simulation", ID: m.id, Sync: d.sync, Clock: func() datadir.Clock { return datadir.Clock{Wall: time.Now()} },
		Identity: func(*os.File) uint64 { return volume },
	})
	c.must(err)
	c.t.Cleanup(func() { c.must(d.Close()) })
	m.disk = d
}

func (d *disk) sync(f *os.File) error {
	d.mu.Lock()
	hung := d.hung
	d.mu.Unlock()
	if hung != nil {
		<-hung
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	info, err := f.Stat()
	if err != nil || d.full {
		return cmp.Or[error](err, syscall.ENOSPC)
	}
	if name := info.Name(); strings.HasPrefix(name, "changes.") { // other files are renamed only after their sync
		d.synced[strings.TrimSuffix(name, ".unfinished")] = info.Size()
	}
	return nil
}

// set makes the disk full, hung or neither.
func (d *disk) set(full, hung bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.hung != nil {
		close(d.hung)
	}
	d.full, d.hung = full, nil
	if hung {
		d.hung = make(chan struct{})
	}
}

// image returns the files. A power loss keeps half of what was not synced.
func (c *cluster) image(d *disk, powerLoss bool) image {
	synctest.Wait()
	names, err := os.ReadDir(d.path)
	c.must(err)
	files := image{}
	for _, f := range names {
		data, err := os.ReadFile(filepath.Join(d.path, f.Name()))
		c.must(err)
		if synced, ok := d.synced[f.Name()]; ok && powerLoss {
			data = data[:(int(synced)+len(data))/2]
		}
		files[f.Name()] = data
	}
	return files
}

// A write is a kind of write that a process repeats.
type write struct {
	began time.Time
	busy  atomic.Bool
}

// repeat begins a write if that is due.
func (c *cluster) repeat(p *process, w *write, every time.Duration, f func() error) {
	if p.disk == nil || time.Since(w.began) < every || w.busy.Swap(true) {
		return
	}
	w.began = time.Now()
	c.background.Go(func() {
		defer w.busy.Store(false)
		if err := f(); !p.diskFailed.Load() {
			c.must(err)
		}
	})
	synctest.Wait()
}

// keepWriting does what package transport/embedded/internal/persist does with its timers.
func (c *cluster) keepWriting(p *process) {
	c.repeat(p, &p.log, replication.SaveEvery, func() error {
		_, err := p.keeper.SaveChanges()
		return err
	})
	c.repeat(p, &p.snapshot, snapshotEvery, func() error { return p.keeper.SaveSnapshot(false) })
}

// saveLast writes the snapshot of a graceful stop.
func (c *cluster) saveLast(p *process) {
	c.repeat(p, new(write), 0, func() error {
		err := p.keeper.SaveSnapshot(true)
		p.saved.Store(err == nil && !p.diskFailed.Load())
		return err
	})
}

// failDisk fills a disk up or lets it hang, until the process ends or the next call repairs it.
func (c *cluster) failDisk() {
	if p := pick(c.rand, c.machines).process; p != nil && p.disk != nil {
		state := pick(c.rand, []string{"full", "hung", "repaired"})
		c.logf("%s: the disk is %s", p.id, state)
		p.diskFailed.Store(true)
		c.diskFaults, p.wiped = true, time.Now()
		p.disk.set(state == "full", state == "hung")
	}
}

// changeDisk kills a node, and replaces its files.
func (c *cluster) changeDisk(m *machine, change func(image) image) {
	c.diskFaults, m.wiped = true, time.Now()
	c.destroy(func() {
		if m.process != nil {
			c.end(m.process, false)
		}
		if m.disk != nil {
			c.mount(m, change(c.image(m.disk, false)))
		}
	})
}

// replaceDisk gives a node an old backup or an empty disk. The present files are the next backup.
func (c *cluster) replaceDisk() {
	if m := pick(c.rand, c.machines[:2]); m.disk != nil {
		c.restore(m)
	}
}

func (c *cluster) restore(m *machine) {
	c.logf("%s: kill, and a backup of %d files", m.id, len(m.backup))
	backup := m.backup
	c.changeDisk(m, func(present image) image { m.backup = present; return nil })
	m.restores++
	c.mount(m, backup)
}

// damageDisk truncates or removes the snapshot, or changes a byte in the middle of any file.
func (c *cluster) damageDisk() {
	m, how := pick(c.rand, c.machines), c.rand.IntN(3)
	c.logf("%s: kill, and damage of kind %d", m.id, how)
	c.changeDisk(m, func(files image) image {
		switch data := files[pick(c.rand, slices.Sorted(maps.Keys(files)))]; {
		case how == 0:
			files["buckets"] = files["buckets"][:len(files["buckets"])/2]
		case how == 1:
			delete(files, "buckets")
		case len(data) > 0:
			data[len(data)/2]++
		}
		return files
	})
}

// replaceNode kills a node of a connected cluster for good. Another one takes its place, under a new id and with an empty disk.
func (c *cluster) replaceNode() {
	i := c.rand.IntN(len(c.machines))
	old := c.machines[i]
	if !c.settled() || !c.net.whole() || c.maxKeys > 0 { // that is sized by the ids
		return
	}
	m := &machine{id: old.id + "r", site: old.site, flags: old.flags}
	c.logf("%s: kill, and %s replaces it", old.id, m.id)
	c.catchCalls()
	c.changeDisk(old, func(image) image { return nil })
	if c.machines[i] = m; old.disk != nil {
		c.mount(m, nil)
	}
}
