package kubernetes

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	core "k8s.io/api/core/v1"
)

// mount lays the files of the volumes where the container has them.
func (c *cloud) mount(p *pod) {
	c.t.Helper()
	spec := c.objects.pod.Spec
	for _, m := range spec.Containers[0].VolumeMounts {
		at := slices.IndexFunc(spec.Volumes, func(v core.Volume) bool { return v.Name == m.Name })
		var files map[string]string
		mode := os.FileMode(0o644)
		switch {
		case at < 0:
			c.claim(p, m)
			continue
		case spec.Volumes[at].EmptyDir != nil:
			c.directory(filepath.Join(p.root, m.MountPath))
		case spec.Volumes[at].ConfigMap != nil:
			files = c.configMap(spec.Volumes[at].ConfigMap.Name)
		case spec.Volumes[at].Secret != nil:
			secret := spec.Volumes[at].Secret
			files, mode = c.secrets[secret.SecretName], os.FileMode(*secret.DefaultMode)
		}
		if files != nil {
			c.project(p, m.MountPath, files, mode)
		}
	}
}

func (c *cloud) configMap(name string) map[string]string {
	c.t.Helper()
	for _, m := range []*core.ConfigMap{c.objects.limits, c.objects.rules} {
		if m != nil && m.Name == name {
			return m.Data
		}
	}
	c.t.Fatalf("there is no ConfigMap %s", name)
	return nil
}

// project lays files as a kubelet does: behind a link to a directory, which it replaces when one of them
// changes.
func (c *cloud) project(p *pod, path string, files map[string]string, mode os.FileMode) {
	c.t.Helper()
	version := fmt.Sprint("..", time.Now().UnixNano())
	for name, text := range files {
		c.write(p, filepath.Join(path, version, name), text, mode)
		_ = os.Symlink("..data/"+name, filepath.Join(p.root, path, name)) // it stays when the file changes
	}
	data := filepath.Join(p.root, path, "..data")
	if err := errors.Join(os.Symlink(version, data+"_tmp"), os.Rename(data+"_tmp", data)); err != nil {
		c.t.Fatal(err)
	}
}

// claim gives a pod the volume that the pods of its name had before.
func (c *cloud) claim(p *pod, m core.VolumeMount) {
	c.t.Helper()
	claims := c.objects.set.Spec.VolumeClaimTemplates
	if len(claims) != 1 || claims[0].Name != m.Name {
		c.t.Fatalf("the mount %s has no volume", m.Name)
	}
	volume, path := filepath.Join(c.volumes, p.name), filepath.Join(p.root, m.MountPath)
	c.directory(volume)
	c.directory(path)
	if err := syscall.Mount(volume, path, "", syscall.MS_BIND, ""); err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { _ = syscall.Unmount(path, syscall.MNT_DETACH) })
}

// directory makes a directory that belongs to the group of the pods' volumes.
func (c *cloud) directory(path string) {
	c.t.Helper()
	group := int(*c.objects.pod.Spec.SecurityContext.FSGroup)
	if err := os.MkdirAll(path, 0o755); err != nil {
		c.t.Fatal(err)
	}
	if err := os.Chown(path, 0, group); err != nil {
		c.t.Fatal(err)
	}
	if err := os.Chmod(path, 0o775|os.ModeSetgid); err != nil {
		c.t.Fatal(err)
	}
}

// write makes a file that belongs to root and to the group of the pods' volumes.
func (c *cloud) write(p *pod, path, text string, mode os.FileMode) {
	c.t.Helper()
	path = filepath.Join(p.root, path)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		c.t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), mode); err != nil {
		c.t.Fatal(err)
	}
	if err := os.Chown(path, 0, int(*c.objects.pod.Spec.SecurityContext.FSGroup)); err != nil {
		c.t.Fatal(err)
	}
}
