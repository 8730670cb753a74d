package harness

import "github.com/tokenring/tokenring/test/internal/overlay"

// Nodes with unsteady clocks are built with a changed standard library. Its time.Now is wrong by Node.Clock.
// If that is not set, it jumps an hour forward or back every few seconds, in each process at other moments.
// The wall clock of the machine cannot do that, since all processes share it. Nor can libfaketime, since Go
// reads the clock without the C library.
const (
	steady   = "sec, nsec, mono := runtimeNow()\n"
	setClock = steady + "\tsec += setBy(mono)\n"
	setBy    = `package time

import "syscall"

var wrong, isWrong = syscall.Getenv("` + clockEnv + `")

func setBy(mono int64) (seconds int64) {
	if !isWrong {
		return 3600 * ((mono/7e9+int64(syscall.Getpid()))%3 - 1)
	}
	for _, c := range []byte(wrong) {
		if c != '-' {
			seconds = 10*seconds + int64(c-'0')
		}
	}
	if wrong[0] == '-' {
		return -seconds
	}
	return seconds
}
`
	clockEnv = "CLOCK_AHEAD" // in seconds
)

// unsteadyClocks writes the changed files into a directory, and returns the build flag that uses them.
func unsteadyClocks(dir string) (flag string, err error) {
	return overlay.Write(dir, []overlay.Patch{{File: "time/time.go", Old: steady, New: setClock}, {File: "time/setby.go", New: setBy}})
}
