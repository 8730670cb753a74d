// Package testneed decides what happens to a test that needs something the machine lacks: it is skipped, and with
// CI=true it fails, so that CI cannot pass without having run it.
//
// In both cases the message is one line, such as "missing: nginx". If TEST_MISSING names a file, each skip appends the
// need, a tab and the test's package and name to it, so that make test can count them.
package testneed

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"
)

// Missing ends a test for lack of what the message names. Use the same text for the same need, so that it is listed
// once, and log details such as errors beforehand.
func Missing(tb testing.TB, format string, args ...any) {
	tb.Helper()
	need := strings.Join(strings.Fields(fmt.Sprintf(format, args...)), " ")
	line := "missing: " + need
	if os.Getenv("CI") == "true" {
		tb.Fatal(line)
	}
	if path := os.Getenv("TEST_MISSING"); path != "" {
		name, _, _ := strings.Cut(tb.Name(), "/")
		pkg := strings.TrimSuffix(filepath.Base(os.Args[0]), ".test")
		if err := appendTo(path, need+"\t"+pkg+"."+name+"\n"); err != nil {
			tb.Errorf("record the skip: %v", err)
		}
	}
	tb.Skip(line)
}

func appendTo(path, text string) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	_, err = f.WriteString(text)
	return errors.Join(err, f.Close())
}

// sbin holds servers and network tools. On Debian, only root has it in PATH.
var sbin = "/usr/sbin"

// Find returns the path of a program, or "" if it is not installed.
func Find(name string) string {
	for _, file := range []string{name, filepath.Join(sbin, name)} {
		if path, err := exec.LookPath(file); err == nil {
			return path
		}
	}
	return ""
}

// Program returns the path of a program, and ends the test if it is not installed.
func Program(tb testing.TB, name string) string {
	tb.Helper()
	path := Find(name)
	if path == "" {
		Missing(tb, "%s", name)
	}
	return path
}

// Namespaces ends the test unless it can create network namespaces with ip.
func Namespaces(tb testing.TB) {
	tb.Helper()
	if runtime.GOOS != "linux" {
		Missing(tb, "Linux, for network namespaces")
	}
	if os.Geteuid() != 0 {
		Missing(tb, "root, for network namespaces")
	}
	Program(tb, "ip")
	if err := tryNamespace(); err != nil {
		tb.Log(err)
		Missing(tb, "the capabilities SYS_ADMIN and NET_ADMIN, for network namespaces")
	}
}

// tryNamespace creates and configures a namespace, which root may not do in a default container.
var tryNamespace = sync.OnceValue(func() error {
	ip := func(args ...string) error {
		if out, err := exec.Command(Find("ip"), args...).CombinedOutput(); err != nil {
			return fmt.Errorf("ip %s: %w: %s", strings.Join(args, " "), err, out)
		}
		return nil
	}
	name := fmt.Sprint("tokenring-probe-", os.Getpid())
	if err := ip("netns", "add", name); err != nil {
		return err
	}
	return errors.Join(ip("-n", name, "link", "set", "lo", "up"), ip("netns", "del", name))
})
